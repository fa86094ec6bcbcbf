"""Visitors: failed curl requests through two Unbound caches, while servers crash or operators change them.

Three nodes check the servers with the default settings. The rows run side by side, each with its own names and servers;
only the row that harms a node runs alone, after the others.
A second table shows the harm that checks do to working servers, and the price of their patience. It needs root.
"""

import argparse
import asyncio
import contextlib
import json
import os
import shutil
import signal
import tempfile
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NamedTuple

import requests

from scripts.bench.support import failover_systems as systems
from scripts.bench.support import harm
from scripts.bench.support.commits import build_tree, export_commit
from scripts.bench.support.progress import counted
from scripts.bench.support.visiting import VISIT_PERIOD_S, WARM_UP_S, ZONE, WebServer, fetch, resolve, run_qdns
from tests.support.netns import namespace_problem

SHORT_TTL_S = 5
"""The default TTL of a service."""
_AFTERMATH_S = 5
"""Seconds of visits after both the event and the TTL have ended."""
_OUTAGE_S = 12
"""Seconds for which a service lacks IPv4: long enough for both caches to get the empty answer."""
_BEHIND_S = 25
_TABLES = ("failures", "harm")
_REFUSED = 7
"""The exit code of ``qdns`` for a conflict."""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    numbers = range(len(SCENARIOS))
    parser.add_argument(
        "--rows",
        nargs="+",
        type=int,
        choices=numbers,
        default=numbers,
        help="of the table of failures; default: all",
    )
    parser.add_argument(
        "--ttl", type=int, default=30, help="the long TTL of rows 1 to 3, in seconds (default %(default)s)"
    )
    parser.add_argument("--tables", nargs="+", choices=_TABLES, default=_TABLES, help="default: both")
    parser.add_argument(
        "--seconds",
        type=int,
        default=90,
        help="how long working servers are watched for harm (default %(default)s)",
    )
    parser.add_argument("--commit", help="run the nodes and qdns of this commit, not of the working tree")


class Ports(NamedTuple):
    """The ports of the web servers, and of nginx in front of them."""

    app: int
    http: int
    https: int


@dataclass
class Row:
    """The service, the three web servers and the results of one row."""

    number: int
    cluster: systems.System
    ports: Ports
    long_ttl_s: int
    can_wait_for_caches: bool
    """Whether this version of ``qdns`` has ``--wait expired``."""
    visits: list[tuple[float, bool]] = field(default_factory=list)
    """The start of each request on ``time.monotonic``, and whether it succeeded."""
    event_s: float = 0.0
    remark: str = ""

    def __post_init__(self) -> None:
        self.service = self.visited_name = f"row{self.number}.{ZONE}"
        self.scenario = SCENARIOS[self.number]
        self.addresses = self.scenario.addresses(self.number)
        self.servers = [WebServer(address, self.ports.app) for address in self.addresses]
        self.visited_port = self.ports.http if self.scenario.has_nginx else self.ports.app

    async def call(self, method: str, path: str, body: object = None) -> Any:
        """Send a request to the API, and return its JSON."""
        url = self.cluster.api + path
        response = await asyncio.to_thread(requests.request, method, url, json=body, timeout=30)
        if not response.ok:
            raise RuntimeError(f"row {self.number}: {method} {path}: {response.text}")
        return response.json()

    async def put_record(self, name: str, type_: str, rdatas: list[str], ttl_s: int) -> None:
        await self.call("PUT", f"/v1/zones/{ZONE}/rrsets/{name}/{type_}", {"rdatas": rdatas, "ttl": ttl_s})

    async def put_service(self, endpoints: list[str], ttl_s: int = SHORT_TTL_S, **keys: str) -> None:
        """Create the service, and wait until each endpoint has a verdict."""
        path = f"/v1/services/{self.service}"
        body = {
            "healthcheck": f"http://{{}}:{self.visited_port}/",
            "endpoints": endpoints,
            "ttl": ttl_s,
            **keys,
        }
        await self.call("PUT", path, body)
        async with asyncio.timeout(60):
            while True:
                shown = await self.call("GET", path)
                if all(endpoint["verdict"] != "undecided" for endpoint in shown["endpoints"]):
                    return
                await asyncio.sleep(0.3)

    async def qdns(self, *words: str, may_be_refused: bool = False) -> bool:
        """Run a command, and return whether it was accepted."""
        code, output = await run_qdns(self.cluster, *words)
        if code and not (may_be_refused and code == _REFUSED):
            raise RuntimeError(f"row {self.number}: qdns {' '.join(words)} exited with {code}: {output}")
        return code == 0

    async def drain_and_stop(self, printed_wait_s: int = 0) -> None:
        """Switch the first server off as a careful operator does. An older version only prints a time to wait."""
        wait = "expired" if self.can_wait_for_caches else "all"
        await self.qdns("endpoint", "drain", f"{self.service}/{self.addresses[0]}", "--wait", wait)
        if not self.can_wait_for_caches:
            await asyncio.sleep(printed_wait_s)
        self.servers[0].stop()
        self.remark = f"stopped after {time.monotonic() - self.event_s:.0f} s"


async def _prepare_standby(row: Row) -> None:
    await row.put_service(row.addresses[:2], mode="active-standby")


async def _prepare_long_ttl(row: Row) -> None:
    await row.put_service(row.addresses[:2], row.long_ttl_s, mode="active-standby")


async def _prepare_alias(row: Row) -> None:
    await _prepare_standby(row)
    row.visited_name = f"alias.{row.service}"
    await row.put_record(row.visited_name, "ALIAS", [row.service], row.long_ttl_s)


async def _prepare_one_down(row: Row) -> None:
    row.servers[1].status = 503
    await row.put_service(row.addresses[:2])


async def _prepare_single(row: Row) -> None:
    await row.put_service(row.addresses[:1])


async def _prepare_host_name(row: Row) -> None:
    await row.put_record(f"pool.{row.service}", "A", row.addresses[:2], SHORT_TTL_S)
    await row.put_service([f"pool.{row.service}"])


async def _crash(row: Row) -> None:
    row.servers[0].stop()


async def _drain_behind_alias(row: Row) -> None:
    await row.drain_and_stop(SHORT_TTL_S)


async def _lower_ttl_and_drain(row: Row) -> None:
    await row.qdns("service", "set", row.service, "--ttl", str(SHORT_TTL_S))
    await row.drain_and_stop(SHORT_TTL_S)


async def _drain_last_healthy(row: Row) -> None:
    is_accepted = await row.qdns("endpoint", "drain", f"{row.service}/{row.addresses[0]}", may_be_refused=True)
    row.remark = "accepted" if is_accepted else "refused"


async def _add_unready_servers(row: Row) -> None:
    for server in row.servers[1:]:
        server.status = 503
        await row.qdns("endpoint", "create", f"{row.service}/{server.address}")


async def _fail_one_address(row: Row) -> None:
    row.servers[0].status = 503


async def _prepare_two(row: Row) -> None:
    await row.put_service(row.addresses[:2])


async def _prepare_three(row: Row) -> None:
    await row.put_service(row.addresses)


async def _prepare_both_families(row: Row) -> None:
    await row.qdns("zone", "set", ZONE, "--negative-ttl", "3600")  # usual in imported zones
    await row.put_service([row.addresses[0], row.addresses[2]])


async def _crash_two(row: Row) -> None:
    for server in row.servers[:2]:
        server.stop()


async def _interrupt_ipv4(row: Row) -> None:
    row.servers[0].status = 503
    await asyncio.sleep(_OUTAGE_S)
    row.servers[0].status = 200
    row.event_s = time.monotonic()
    row.remark = "counted from the recovery"
    await asyncio.sleep(SHORT_TTL_S + _AFTERMATH_S)


async def _leave_node_behind(row: Row) -> None:
    """Kill the main process of a node, so that its UDP workers miss the failover."""
    workers = json.loads((row.cluster.folder / "data/ns3/udp_workers/workers.json").read_text())["udp_workers"]
    row.cluster.processes[2].kill()
    try:
        row.servers[0].stop()
        await asyncio.sleep(_BEHIND_S)
    finally:
        for worker in workers:
            os.kill(worker["pid"], signal.SIGTERM)


@dataclass(frozen=True)
class Scenario:
    """What a row sets up, and what then happens to it."""

    title: str
    prepare: Callable[[Row], Awaitable[None]]
    event: Callable[[Row], Awaitable[None]]
    has_nginx: bool = False
    """Each web server is an application behind nginx, which redirects HTTP to HTTPS."""
    has_ipv6: bool = False

    def addresses(self, number: int) -> list[str]:
        """Return the addresses of the three web servers of the row with this number."""
        return [f"127.45.{number}.1", f"127.45.{number}.2", "::1" if self.has_ipv6 else f"127.45.{number}.3"]


SCENARIOS = (
    Scenario("the active server crashes", _prepare_standby, _crash),
    Scenario("a server with the long TTL is drained and stopped", _prepare_long_ttl, Row.drain_and_stop),
    Scenario("the same behind an ALIAS with the long TTL", _prepare_alias, _drain_behind_alias),
    Scenario("the same just after the TTL was lowered to 5 s", _prepare_long_ttl, _lower_ttl_and_drain),
    Scenario("the healthy one of two endpoints is drained", _prepare_one_down, _drain_last_healthy),
    Scenario("two servers that still answer 503 are added", _prepare_single, _add_unready_servers),
    Scenario("one of two addresses of a host name answers 503", _prepare_host_name, _fail_one_address),
    Scenario("the application behind a redirect to HTTPS crashes", _prepare_two, _crash, has_nginx=True),
    Scenario("two of three applications crash", _prepare_three, _crash_two, has_nginx=True),
    Scenario(
        "IPv4 fails for 12 s, and the negative TTL is an hour",
        _prepare_both_families,
        _interrupt_ipv4,
        has_nginx=True,
        has_ipv6=True,
    ),
    Scenario(
        "an application crashes while one node is behind", _prepare_two, _leave_node_behind, has_nginx=True
    ),
)


async def _visit(row: Row, cache: tuple[str, int]) -> bool:
    """Return whether one request succeeds. curl tries the next address if one refuses, but not after a 503."""
    return await fetch(row.visited_name, await resolve(row.visited_name, cache), row.visited_port, row.ports)


async def _keep_visiting(row: Row, cache: tuple[str, int], ended: asyncio.Event) -> None:
    while not ended.is_set():
        started_s = time.monotonic()
        row.visits.append((started_s, await _visit(row, cache)))
        await asyncio.sleep(started_s + VISIT_PERIOD_S - time.monotonic())


async def _play(row: Row, caches: list[tuple[str, int]]) -> None:
    """Let the row's event happen while there is a visitor behind each cache."""
    ended = asyncio.Event()
    async with asyncio.TaskGroup() as visitors:
        for cache in caches:
            visitors.create_task(_keep_visiting(row, cache, ended))
            await asyncio.sleep(WARM_UP_S)
        row.event_s = time.monotonic()
        await asyncio.gather(row.scenario.event(row), asyncio.sleep(max(row.long_ttl_s, SHORT_TTL_S)))
        await asyncio.sleep(_AFTERMATH_S)
        ended.set()


async def _measure(
    cluster: systems.System, caches: list[tuple[str, int]], ports: Ports, arguments: argparse.Namespace
) -> list[Row]:
    code, _ = await run_qdns(cluster, "wait", "--help")
    rows = [Row(number, cluster, ports, arguments.ttl, code == 0) for number in sorted(set(arguments.rows))]
    servers = [server for row in rows for server in row.servers]
    try:
        await asyncio.gather(*(server.start() for server in servers))
        await asyncio.gather(*(row.scenario.prepare(row) for row in rows))
        alone = [row for row in rows if row.scenario.event is _leave_node_behind]
        await asyncio.gather(*(_play(row, caches) for row in rows if row not in alone))
        for row in counted(alone, "row"):
            await _play(row, caches)
    finally:
        for server in servers:
            server.stop()
    return rows


def run(arguments: argparse.Namespace) -> int:
    """Measure and print."""
    has_harm = "harm" in arguments.tables
    for program in ("curl", "unbound", "nginx", *(["named"] if has_harm else [])):
        if not shutil.which(program, path=f"{os.environ.get('PATH', '')}:/usr/sbin"):
            raise SystemExit(f"this benchmark needs {program}; install it")
    if has_harm and (problem := namespace_problem()):
        raise SystemExit(f"{problem}; without them, use --tables failures")

    with tempfile.TemporaryDirectory(prefix="bench-visitors-") as folder:
        home = Path(folder)
        tree = systems.ROOT
        if arguments.commit:
            tree = home / "tree"
            export_commit(arguments.commit, tree)
            build_tree(tree)
        if "failures" in arguments.tables:
            show(_measure_failures(home, tree, arguments))
        if has_harm:
            print("\n| what happens | result |\n|---|---|")
            for title, result in harm.measure(home / "harm", tree, arguments.seconds):
                print(f"| {title} | {result} |")
    print(f"\nload of the machine: {os.getloadavg()[0]:.1f} on {os.cpu_count()} processors")
    return 0


def _measure_failures(home: Path, tree: Path, arguments: argparse.Namespace) -> list[Row]:
    cluster = systems.ours(home / "ours", [], 80, health="")
    cluster.tree = tree
    caches = [systems.unbound(home / f"unbound{number}", cluster.servers) for number in (1, 2)]
    ports = Ports(*(systems.free_port() for _ in Ports._fields))
    numbers = [number for number, scenario in enumerate(SCENARIOS) if scenario.has_nginx]
    addresses = [address for number in numbers for address in SCENARIOS[number].addresses(number)]
    nginx = systems.nginx(home / "nginx", addresses, *ports, systems.trust_new_authority(home))

    with contextlib.ExitStack() as stack:
        for system in (nginx, cluster, *caches):
            stack.callback(system.stop)
            system.start()
        systems.wait_until(lambda: systems.is_serving(cluster), "the cluster")
        return asyncio.run(_measure(cluster, [cache.servers[0] for cache in caches], ports, arguments))


def show(rows: list[Row]) -> None:
    """Print the table. Times count from the start of each row's event."""
    print("| | what happens | failed requests | last failure | watched for | remark |")
    print("|---|---|---|---|---|---|")
    for row in rows:
        failures_s = [started_s - row.event_s for started_s, succeeded in row.visits if not succeeded]
        cells = (
            str(row.number),
            row.scenario.title,
            f"{len(failures_s)} of {len(row.visits)}",
            f"{max(failures_s):.1f} s" if failures_s else "-",
            f"{max(row.visits)[0] - row.event_s:.0f} s",
            row.remark,
        )
        print(f"| {' | '.join(cells)} |")
