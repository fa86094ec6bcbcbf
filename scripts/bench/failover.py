"""Failover: the time from the failure of an nginx until its address has left DNS, beside gdnsd and PowerDNS Lua.

All systems watch the same servers, so each failure is the same moment for all of them. Every name server is queried
every few milliseconds.
"""

import argparse
import contextlib
import os
import random
import signal
import socket
import statistics
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from itertools import chain
from pathlib import Path
from typing import NamedTuple

from node.certificates.issuing import KeyPair
from scripts.bench.support import failover_systems as systems
from scripts.bench.support.failover_pollers import ADDRESSES, Poller, StatusPoller
from scripts.bench.support.process_usage import processor_s
from scripts.bench.support.progress import counted
from scripts.bench.support.quiet_log import wait_until_quiet

_FIRST_VERDICTS_S = 12.0
"""An endpoint is published before its first verdict, which takes up to this long with few services."""
_RARE_CHECKS = '[health]\ninterval = "30s"\n'
_WEBHOOK = '[[notify]]\nname = "ops"\ntype = "webhook"\nurl = "http://127.0.0.1:{port}/"\n'
FAILURES = {
    "crash": "nginx is killed",
    "stop": "nginx is stopped",
    "application": "the application behind nginx is killed",
    "hang": "nginx accepts connections, but hangs",
}


class Ports(NamedTuple):
    """The ports of each web server, and that of the webhook."""

    application: int
    redirect: int
    tls: int
    plain: int
    webhook: int


class Row(NamedTuple):
    """A system that can be measured."""

    title: str
    create: Callable[[Path, Ports], systems.System]
    program: str = ""
    is_slow: bool = False
    """Whether it runs only on request, as its rounds take long or load the machine."""


def _with_defaults(
    folder: Path, port: int, scheme: str = "http", services: int = 1, health: str = "", tables: str = ""
) -> systems.System:
    return systems.ours(
        folder, list(ADDRESSES), port, tables=tables, health=health, scheme=scheme, services=services
    )


def _of_hoster(services: int) -> Row:
    def create(folder: Path, ports: Ports) -> systems.System:
        webhook = _WEBHOOK.format(port=ports.webhook)
        return _with_defaults(folder, ports.plain, services=services, health=_RARE_CHECKS, tables=webhook)

    return Row(f"our defaults, interval of 30 s, webhook, last of {services:,} services", create, is_slow=True)


ROWS = {
    "ours": Row(
        "ours", lambda folder, ports: _with_defaults(folder, ports.plain, health=systems.COMPARED_CHECKS)
    ),
    "gdnsd": Row("gdnsd", lambda folder, ports: systems.gdnsd(folder, list(ADDRESSES), ports.plain), "gdnsd"),
    "pdns": Row(
        "PowerDNS Lua", lambda folder, ports: systems.pdns(folder, list(ADDRESSES), ports.plain), "pdns_server"
    ),
    "defaults": Row("our defaults", lambda folder, ports: _with_defaults(folder, ports.plain)),
    "https": Row("our defaults, HTTPS", lambda folder, ports: _with_defaults(folder, ports.tls, "https")),
    "redirect": Row(
        "our defaults, redirect to HTTPS", lambda folder, ports: _with_defaults(folder, ports.redirect)
    ),
    "30s": Row(
        "our defaults, interval of 30 s",
        lambda folder, ports: _with_defaults(folder, ports.plain, health=_RARE_CHECKS),
        is_slow=True,
    ),
    "500": Row(
        "our defaults, last of 500 services",
        lambda folder, ports: _with_defaults(folder, ports.plain, services=500),
        is_slow=True,
    ),
    "1000": _of_hoster(1_000),
    "5000": _of_hoster(5_000),
}


def usual_rows() -> list[str]:
    """Return the rows that are measured by default."""
    installed = {
        name: row for name, row in ROWS.items() if not row.program or systems.find_program(row.program)
    }
    return [name for name, row in installed.items() if not row.is_slow]


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--rounds", type=int, default=20, help="of each failure (default %(default)s)")
    parser.add_argument(
        "--failures", nargs="+", choices=FAILURES, default=["crash", "hang"], help="default: crash hang"
    )
    parser.add_argument(
        "--seed", type=int, default=1, help="of the pauses between rounds (default %(default)s)"
    )
    parser.add_argument(
        "--rows",
        nargs="+",
        choices=ROWS,
        default=usual_rows(),
        help="default: all installed ones but 30s, 500, 1000 and 5000",
    )


class WebServer:
    """An nginx and the application behind it."""

    def __init__(self, folder: Path, address: str, ports: Ports, authority: KeyPair) -> None:
        self.address = address
        self._application = systems.Endpoint(address, ports.application)
        self._nginx = systems.nginx(
            folder, [address], ports.application, ports.redirect, ports.tls, authority, plain_port=ports.plain
        )

    def start(self) -> None:
        self._application.start()
        self._nginx.start()

    def stop(self) -> None:
        for process in self._nginx.processes:
            process.kill()
        self._nginx.stop()
        self._application.stop()

    def fail(self, failure: str) -> None:
        """Cause one of the ``FAILURES``."""
        assert self._application.process is not None
        process = self._application.process if failure == "application" else self._nginx.processes[0]
        process.send_signal({"stop": signal.SIGQUIT, "hang": signal.SIGSTOP}.get(failure, signal.SIGKILL))


def run(arguments: argparse.Namespace) -> int:
    """Measure and print."""
    chance = random.Random(arguments.seed)
    pollers: dict[str, list[Poller]] = {}
    with tempfile.TemporaryDirectory(prefix="bench-failover-") as name, contextlib.ExitStack() as stack:
        home = Path(name)
        ports = Ports(*(systems.free_port() for _ in Ports._fields))
        authority = systems.trust_new_authority(home)
        servers = [WebServer(home / address, address, ports, authority) for address in ADDRESSES]
        for server in servers:
            stack.callback(server.stop)
            server.start()
        webhook = systems.Endpoint("127.0.0.1", ports.webhook)
        stack.callback(webhook.stop)
        webhook.start()
        large: dict[str, systems.System] = {}
        for row in arguments.rows:
            system = ROWS[row].create(home / row, ports)
            stack.callback(system.stop)
            system.start()
            pollers[ROWS[row].title] = [Poller(server, system.names) for server in system.servers]
            if len(system.names) > 1:
                large[ROWS[row].title] = system
        for poller in chain.from_iterable(pollers.values()):
            stack.callback(poller.stop)
        wait_all_present(pollers, 120)
        time.sleep(_FIRST_VERDICTS_S)
        for system in large.values():
            wait_until_quiet(system.api)

        for failure in counted(arguments.failures, "failure"):
            took: dict[str, list[list[float]]] = {title: [] for title in pollers}
            with _measure_load(large) as loads:
                for number in counted(range(arguments.rounds), "round"):
                    time.sleep(chance.uniform(2.0, 4.0))
                    server = servers[number % len(servers)]
                    measure_round(server, partial(server.fail, failure), pollers, took)
                    for system in large.values():
                        wait_until_quiet(system.api)
            print(f"\n{FAILURES[failure]}\n")
            show(took)
            _show_loads(loads, arguments.rounds)
    print(f"\nload of the machine: {os.getloadavg()[0]:.1f} on {os.cpu_count()} processors")
    return 0


class Load(NamedTuple):
    """What the rounds of one failure have cost a cluster, including the recoveries."""

    status_times_s: list[float]
    processor_s: float


@contextlib.contextmanager
def _measure_load(clusters: dict[str, systems.System]) -> Iterator[dict[str, Load]]:
    """Yield a dictionary that has the load of each cluster after the block."""

    def used_s(title: str) -> float:
        return sum(processor_s(process.pid) for process in clusters[title].processes)

    loads: dict[str, Load] = {}
    before_s = {title: used_s(title) for title in clusters}
    pollers = {title: StatusPoller(cluster.api) for title, cluster in clusters.items()}
    try:
        yield loads
    finally:
        for poller in pollers.values():
            poller.stop()
    for title, poller in pollers.items():
        loads[title] = Load(poller.times_s, used_s(title) - before_s[title])


def _show_loads(loads: dict[str, Load], rounds: int) -> None:
    for title, (times_s, used_s) in loads.items():
        print(
            f"\n{title}: the slowest of {len(times_s)} requests for the status took {max(times_s):.2f} s, "
            f"the median {statistics.median(times_s):.2f} s; "
            f"the nodes took {used_s / rounds:.1f} s of processor time a round, with the recovery"
        )


def measure_round(
    endpoint: systems.Endpoint | WebServer,
    fail: Callable[[], object],
    pollers: dict[str, list[Poller]],
    took: dict[str, list[list[float]]],
) -> None:
    """Let one endpoint fail, note when each server stops answering with it, and start it again."""
    packed = socket.inet_aton(endpoint.address)
    killed_s = time.monotonic()
    fail()
    seen: dict[str, list[float]] = {}

    def all_gone() -> bool:
        for title, group in pollers.items():
            times = [poller.gone_since_s(packed, killed_s) for poller in group]
            gone_times = [gone_s for gone_s in times if gone_s is not None]
            if title not in seen and len(gone_times) == len(group):
                seen[title] = [gone_s - killed_s for gone_s in gone_times]
        return len(seen) == len(pollers)

    systems.wait_until(all_gone, f"{endpoint.address} gone everywhere, so far {sorted(seen)}", 120)
    for title, times in seen.items():
        took[title].append(times)
    endpoint.stop()
    endpoint.start()
    wait_all_present(pollers, 120)


def wait_all_present(pollers: dict[str, list[Poller]], timeout_s: float) -> None:
    everything = {socket.inet_aton(address) for address in ADDRESSES}
    all_pollers = list(chain.from_iterable(pollers.values()))
    systems.wait_until(
        lambda: all(poller.present == everything for poller in all_pollers), "all endpoints", timeout_s
    )


def show(took: dict[str, list[list[float]]]) -> None:
    """Print a row for each system: the last of its servers counts."""
    print("| | rounds | min s | median s | max s | median to ours | spread between nodes: median, max ms |")
    print("|---|---|---|---|---|---|---|")
    ours = statistics.median(max(times) for times in took["ours"]) if "ours" in took else None
    for title, rounds in took.items():
        last = [max(times) for times in rounds]
        spreads = [1000 * (max(times) - min(times)) for times in rounds]
        ratio = f"{statistics.median(last) / ours:.2f}" if ours else "-"
        cells = [
            f"{len(last)}",
            *(f"{time_s:.3f}" for time_s in (min(last), statistics.median(last), max(last))),
        ]
        print(f"| {' | '.join([title, *cells, ratio])} | {_spread(spreads) if len(rounds[0]) > 1 else '-'} |")


def _spread(spreads: Sequence[float]) -> str:
    return f"{statistics.median(spreads):.0f}, {max(spreads):.0f}"
