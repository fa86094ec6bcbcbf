"""What the README's check does to working servers, and how long visitors fail when one breaks.

Three nodes with default settings run on one machine of a lab, with two Unbound caches and a BIND. Each web server is a
machine of its own: nginx with gzip and a redirect to HTTPS, in front of an application with a page of 60 KB.
"""

import asyncio
import contextlib
import json
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import dns.query
import dns.zone
import requests

from node.certificates.issuing import KeyPair
from scripts.bench.support import failover_systems as systems
from scripts.bench.support.visiting import VISIT_PERIOD_S, WARM_UP_S, ZONE, WebServer, fetch, resolve, run_qdns
from tests.support.links import Link, Links
from tests.support.netns import Lab

CHECK = "http://{}:80/"
SITES = 50
NAMES = 300
_NODES = 1
"""The machine of the nodes, the caches and the visitors."""
_SERVERS = (
    *("slow", "far", "lossy", "limited", "restarted", "crowded", "measured"),
    *("crash", "502", "power", "hang", "pushed"),
    "spare",
)
"""The names of the web servers. Each service also has ``spare``, so that fail-open hides nothing."""
_RATE_LIMIT = (
    "limit_req_zone $binary_remote_addr zone=all:1m rate=6r/m; limit_req zone=all; limit_req_status 429;"
)
_RESTART_S = 0.5
_RESTART_EVERY_S = 4.3
"""Not a multiple of the interval, so that the restarts meet the probes at each phase."""
_VISITED_S = 28
_MONTH_S = 30 * 86_400
_PAGE_BYTES = 60_000

Result = tuple[str, str]
"""What happens, and what was measured."""


class Machine:
    """A web server: nginx and its application."""

    def __init__(self, lab: Lab, number: int, folder: Path, authority: KeyPair, settings: str) -> None:
        self.number = number
        self.address = lab.address(number)
        self._lab = lab
        self.nginx = systems.nginx(folder, [self.address], 8000, 80, 443, authority, settings)
        self.nginx.words = [lab.command(number, *words) for words in self.nginx.words]
        with lab.entered(lab.namespace(number)):
            self.application = WebServer(self.address, 8000)
        # Real text compresses as a real page does.
        pages = sorted((systems.ROOT / "docs/reference").glob("*.md"))
        self.application.page = b"".join(page.read_bytes() for page in pages)[:_PAGE_BYTES]

    def traffic_bytes(self) -> int:
        """Return the bytes that the machine has sent and received, with the headers of all layers."""
        words = ["ip", "-n", self._lab.router, "-json", "-statistics", "link", "show", f"r{self.number}"]
        (link,) = json.loads(subprocess.run(words, check=True, capture_output=True).stdout)
        return int(link["stats64"]["rx"]["bytes"] + link["stats64"]["tx"]["bytes"])

    def crash(self) -> None:
        """Kill nginx, so that the machine refuses connections."""
        for process in self.nginx.processes:
            process.kill()
        self.nginx.stop()

    def cut_power(self) -> None:
        self._lab.drop(_NODES, self.number)

    def hang(self) -> None:
        self.application.delay_s = 3600


class Bench:
    """The measurements, on systems that run."""

    def __init__(
        self,
        cluster: systems.System,
        caches: list[systems.System],
        bind: systems.System,
        machines: dict[str, Machine],
    ) -> None:
        self._cluster = cluster
        self._caches = [cache.servers[0] for cache in caches]
        self._bind = bind.servers[0]
        self._machines = machines

    async def run(self, seconds: int) -> list[Result]:
        """Measure all rows; working servers are watched for ``seconds``."""
        for machine in self._machines.values():
            await machine.application.start()
        return [*await self._watch_working(seconds), *await self._break_servers(), *await self._push_names()]

    async def _call(self, method: str, path: str, body: object = None) -> Any:
        response = await asyncio.to_thread(
            requests.request, method, self._cluster.api + path, json=body, timeout=60
        )
        if not response.ok:
            raise RuntimeError(f"{method} {path}: {response.text}")
        return response.json()

    async def _create(self, label: str, server: str) -> str:
        """Create a service as the README does, and return its name."""
        name = f"{label}.{ZONE}"
        endpoints = [self._machines[server].address, self._machines["spare"].address]
        await self._call("PUT", f"/v1/services/{name}", {"healthcheck": CHECK, "endpoints": endpoints})
        return name

    async def _verdicts(self, name: str) -> list[tuple[str, str]]:
        """Wait until each endpoint of a service has a verdict, and return the verdicts with their times."""
        async with asyncio.timeout(120):
            while True:
                endpoints = (await self._call("GET", f"/v1/services/{name}"))["endpoints"]
                if all(endpoint["verdict"] != "undecided" for endpoint in endpoints):
                    return [(endpoint["verdict"], endpoint["since_at"]) for endpoint in endpoints]
                await asyncio.sleep(0.3)

    # --- working servers ---------------------------------------------------------------------------

    async def _watch_working(self, seconds: int) -> list[Result]:
        self._machines["slow"].application.delay_s = 3.0
        services = {
            "a page takes 3 s": [await self._create("slow", "slow")],
            "a round trip takes 220 ms": [await self._create("far", "far")],
            "10% of the packets are lost, each way": [await self._create("lossy", "lossy")],
            "nginx allows six requests a minute": [await self._create("limited", "limited")],
            "nginx restarts for half a second, again and again": [await self._create("restarted", "restarted")],
            f"{SITES} sites are each a service": [
                await self._create(f"site{number}", "crowded") for number in range(SITES)
            ],
        }
        names = [await self._create("measured", "measured")]
        for row_names in services.values():
            names += row_names
        before = {name: await self._verdicts(name) for name in names}

        load, _ = await asyncio.gather(self._measure_load(seconds), self._keep_restarting(seconds))

        results = []
        for title, row_names in services.items():
            harmed = 0
            for name in row_names:
                for first, last in zip(before[name], await self._verdicts(name), strict=True):
                    harmed += last != first or last[0] != "up"
            results.append((title, f"{harmed} of {2 * len(row_names)} endpoints were called down"))
        for name in names:
            await self._call("DELETE", f"/v1/services/{name}")
        return [*results, load]

    async def _measure_load(self, seconds: int) -> Result:
        machine = self._machines["measured"]
        await asyncio.sleep(WARM_UP_S)  # the first probes of the nodes come sooner
        started_s = time.monotonic()
        requests_before = machine.application.requests
        bytes_before = machine.traffic_bytes()
        await asyncio.sleep(seconds)
        took_s = time.monotonic() - started_s
        rate = (machine.application.requests - requests_before) / took_s
        monthly_gb = (machine.traffic_bytes() - bytes_before) / took_s * _MONTH_S / 1e9
        return "load from one site", f"{rate:.2f} probes a second, {monthly_gb:.0f} GB a month"

    async def _keep_restarting(self, seconds: int) -> None:
        machine = self._machines["restarted"]
        for _ in range(int(seconds / _RESTART_EVERY_S)):
            machine.crash()
            await asyncio.sleep(_RESTART_S)
            machine.nginx.start()
            await asyncio.sleep(_RESTART_EVERY_S - _RESTART_S)

    # --- broken servers ----------------------------------------------------------------------------

    async def _break_servers(self) -> list[Result]:
        machines = self._machines
        return list(
            await asyncio.gather(
                self._visit_during("nginx crashes", "crash", machines["crash"].crash),
                self._visit_during(
                    "the application crashes, and nginx answers 502", "502", machines["502"].application.stop
                ),
                self._visit_during("the machine loses power", "power", machines["power"].cut_power),
                self._visit_during("the application hangs", "hang", machines["hang"].hang),
            )
        )

    async def _visit_during(self, title: str, server: str, event: Callable[[], None]) -> Result:
        """Break a server while it has visitors. They try only the first address, so no retry hides a failure."""
        name = await self._create(f"broken-{server}", server)
        await self._verdicts(name)
        failures_s: list[float] = []

        async def visit(cache: tuple[str, int]) -> None:
            started_s = time.monotonic()
            addresses = await resolve(name, cache)
            if not await fetch(name, addresses[:1], 80, [443]):
                failures_s.append(started_s)

        async def keep_visiting(cache: tuple[str, int], seconds: float) -> None:
            for _ in range(int(seconds / VISIT_PERIOD_S)):
                visits.create_task(visit(cache))
                await asyncio.sleep(VISIT_PERIOD_S)

        async with asyncio.TaskGroup() as visits:
            for number, cache in enumerate(self._caches):
                visits.create_task(keep_visiting(cache, (len(self._caches) - number) * WARM_UP_S + _VISITED_S))
                await asyncio.sleep(WARM_UP_S)
            event_s = time.monotonic()
            event()
        if not failures_s:
            return title, "no request failed"
        return title, f"last failed request after {max(failures_s) - event_s:.1f} s"

    # --- many names --------------------------------------------------------------------------------

    async def _push_names(self) -> list[Result]:
        server = f"{self._bind[0]}:{self._bind[1]}"
        code, output = await run_qdns(
            self._cluster, "push", "create", "bind", "rfc2136", "--server", server, "--zone", ZONE
        )
        if code:
            raise RuntimeError(f"qdns push create exited with {code}: {output}")
        name = await self._create("pushed", "pushed")
        results = [("one name, pushed to BIND", await self._fail_over(name, 1))]
        for number in range(1, NAMES):
            await self._call(
                "PUT", f"/v1/zones/{ZONE}/rrsets/alias{number}.{ZONE}/ALIAS", {"rdatas": [name], "ttl": 5}
            )
        return [*results, (f"{NAMES} names on one service, pushed to BIND", await self._fail_over(name, NAMES))]

    async def _fail_over(self, name: str, name_count: int) -> str:
        """Crash the server of a pushed service, and wait until it has left the nodes and all names at BIND."""
        machine = self._machines["pushed"]
        await self._wait_for_bind(machine.address, name_count)
        await self._verdicts(name)
        await asyncio.sleep(WARM_UP_S)

        crashed_s = time.monotonic()
        machine.crash()
        async with asyncio.timeout(60):
            while machine.address in await resolve(name, self._cluster.servers[0]):  # noqa: ASYNC110 - DNS has no event
                await asyncio.sleep(0.02)
        withdrawn_s = time.monotonic()
        await self._wait_for_bind(machine.address, 0)
        pushed_s = time.monotonic()

        machine.nginx.start()
        return (
            f"gone from the nodes after {withdrawn_s - crashed_s:.1f} s, "
            f"and from BIND {pushed_s - withdrawn_s:.1f} s later"
        )

    async def _wait_for_bind(self, address: str, name_count: int) -> None:
        """Wait until this number of names at BIND has the address."""

        def has_count() -> bool:
            zone = dns.zone.from_xfr(dns.query.xfr(self._bind[0], ZONE, port=self._bind[1], lifetime=30))
            return sum(rdata.to_text() == address for _, _, rdata in zone.iterate_rdatas("A")) == name_count

        await asyncio.to_thread(systems.wait_until, has_count, f"{name_count} names with {address} at BIND")


@contextlib.contextmanager
def _running_lab() -> Iterator[Lab]:
    lab = Lab(1 + len(_SERVERS))
    try:
        lab.start()
        yield lab
    finally:
        lab.stop()


def measure(home: Path, tree: Path, seconds: int) -> list[Result]:
    """Return the rows of the table. The nodes run from ``tree``, and working servers are watched for ``seconds``."""
    home.mkdir()
    authority = systems.trust_new_authority(home)
    with _running_lab() as lab, contextlib.ExitStack() as stack:
        machines = {
            name: Machine(lab, number, home / name, authority, _RATE_LIMIT if name == "limited" else "")
            for number, name in enumerate(_SERVERS, _NODES + 1)
        }
        links = {
            (_NODES, machines["far"].number): Link(0.220),
            (_NODES, machines["lossy"].number): Link(0.020, loss=0.1),
        }
        stack.enter_context(Links(lab, links))
        stack.enter_context(lab.entered(lab.namespace(_NODES)))

        cluster = systems.ours(home / "ours", [], 80, health="")
        cluster.tree = tree
        caches = [systems.unbound(home / f"unbound{number}", cluster.servers) for number in (1, 2)]
        bind = systems.bind(home / "bind")
        for system in (*(machine.nginx for machine in machines.values()), cluster, *caches, bind):
            stack.callback(system.stop)
            system.start()
        systems.wait_until(lambda: systems.is_serving(cluster), "the cluster")
        return asyncio.run(Bench(cluster, caches, bind, machines).run(seconds))
