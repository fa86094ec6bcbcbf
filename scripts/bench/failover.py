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
import struct
import tempfile
import threading
import time
from collections.abc import Callable, Sequence
from functools import partial
from itertools import chain
from pathlib import Path
from typing import NamedTuple

from node.certificates.issuing import KeyPair
from node.zone.name import from_text
from scripts.bench.support import failover_systems as systems
from scripts.bench.support.progress import counted

ADDRESSES = ("127.0.1.1", "127.0.1.2", "127.0.1.3")
POLL_S = 0.005
NAME_POLL_S = 0.000_2
"""The pause between two rounds of queries grows by this for each name, so that they leave the nodes a processor."""
_FIRST_VERDICTS_S = 12.0
"""An endpoint is published before its first verdict, which takes up to this long."""
FAILURES = {
    "crash": "nginx is killed",
    "stop": "nginx is stopped",
    "application": "the application behind nginx is killed",
    "hang": "nginx accepts connections, but hangs",
}


class Ports(NamedTuple):
    """The ports of each web server."""

    application: int
    redirect: int
    tls: int
    plain: int


class Row(NamedTuple):
    """A system that can be measured."""

    title: str
    create: Callable[[Path, Ports], systems.System]
    program: str = ""
    is_slow: bool = False
    """Whether it runs only on request, as its rounds take long or load the machine."""


def _with_defaults(
    folder: Path, port: int, scheme: str = "http", services: int = 1, health: str = ""
) -> systems.System:
    return systems.ours(folder, list(ADDRESSES), port, health=health, scheme=scheme, services=services)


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
        lambda folder, ports: _with_defaults(folder, ports.plain, health='[health]\ninterval = "30s"\n'),
        is_slow=True,
    ),
    "500": Row(
        "our defaults, last of 500 services",
        lambda folder, ports: _with_defaults(folder, ports.plain, services=500),
        is_slow=True,
    ),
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
        help="default: all installed ones but 30s and 500",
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


class Poller:
    """Queries one server continuously, and notes when each address has left its answers for all names."""

    def __init__(self, server: tuple[str, int], names: Sequence[str] = (systems.NAME,)) -> None:
        self._server = server
        self._questions = [
            struct.pack(">5H", 0, 1, 0, 0, 0) + from_text(name) + struct.pack(">2H", 1, 1) for name in names
        ]
        """Without their IDs."""
        self._ended = threading.Event()
        self._gone_s: dict[bytes, float] = {}
        self._in_any: set[bytes] = set()
        self.present: set[bytes] = set()
        """The addresses that all names have."""
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()

    def stop(self) -> None:
        """Stop querying."""
        self._ended.set()
        self._thread.join(10)

    def gone_since_s(self, address: bytes, after_s: float) -> float | None:
        """Return when the address was first missing after a time, on ``time.monotonic``; None while it is there."""
        gone_s = self._gone_s.get(address)
        return gone_s if gone_s is not None and gone_s > after_s else None

    def _run(self) -> None:
        packed = [socket.inet_aton(address) for address in ADDRESSES]
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
            sock.connect(self._server)
            sock.settimeout(0.2)
            number = 0
            while not self._ended.wait(max(POLL_S, NAME_POLL_S * len(self._questions))):
                with contextlib.suppress(OSError):
                    answers = []
                    for question in self._questions:
                        number = (number + 1) % 65_536
                        answers.append(_ask(sock, struct.pack(">H", number) + question))
                    if not any(answer[3] & 15 for answer in answers):
                        self._note([{address for address in packed if address in answer} for answer in answers])

    def _note(self, by_name: list[set[bytes]]) -> None:
        in_any = set.union(*by_name)
        for address in self._in_any - in_any:
            self._gone_s[address] = time.monotonic()
        for address in in_any:
            self._gone_s.pop(address, None)
        self._in_any = in_any
        self.present = set.intersection(*by_name)


def _ask(sock: socket.socket, query: bytes) -> bytes:
    """Send a query and return its response, skipping those to earlier ones. Raises ``OSError`` after a timeout."""
    sock.send(query)
    while (answer := sock.recv(4096))[:2] != query[:2]:
        pass
    return answer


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
        for row in arguments.rows:
            system = ROWS[row].create(home / row, ports)
            stack.callback(system.stop)
            system.start()
            pollers[ROWS[row].title] = [Poller(server, system.names) for server in system.servers]
        for poller in chain.from_iterable(pollers.values()):
            stack.callback(poller.stop)
        wait_all_present(pollers, 120)
        time.sleep(_FIRST_VERDICTS_S)

        for failure in counted(arguments.failures, "failure"):
            took: dict[str, list[list[float]]] = {title: [] for title in pollers}
            for number in counted(range(arguments.rounds), "round"):
                time.sleep(chance.uniform(2.0, 4.0))
                server = servers[number % len(servers)]
                measure_round(server, partial(server.fail, failure), pollers, took)
            print(f"\n{FAILURES[failure]}\n")
            show(took)
    print(f"\nload of the machine: {os.getloadavg()[0]:.1f} on {os.cpu_count()} processors")
    return 0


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
