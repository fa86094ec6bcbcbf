"""Whole nodes beside BIND, NSD and etcd: updates, writes, TCP and TLS, restart, idle nodes, and growth.

The systems take turns on the same cores and the same disk, and all wait for the disk before they confirm.
The tables show medians. Needs named, nsd, etcd and dnsperf.
"""

import argparse
import asyncio
import contextlib
import os
import shutil
import socket
import ssl
import sys
import tempfile
import threading
import time
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from statistics import median

import dns.asyncquery
import dns.message

from raft.storage.compaction import QUIET_S
from scripts.bench.raft import number_text, show_environment
from scripts.bench.support import dns_load, dns_servers
from scripts.bench.support.process_usage import memory_mb, processor_s
from scripts.bench.support.progress import counted
from scripts.bench.support.raft_cluster import READY_S, BenchmarkCluster
from scripts.bench.support.raft_etcd import Etcd
from scripts.bench.support.raft_quorumdns import OursHttp

ROWS = ("updates", "dnssec", "writes", "streams", "idle", "names", "zones")
_TITLES = {"bind": "BIND", "nsd": "NSD"}
_ASK_EVERY_S = 0.005


class Bench:
    """One run. Each word of ``ROWS`` is a method that gets an empty folder."""

    def __init__(self, arguments: argparse.Namespace) -> None:
        self._rounds: int = arguments.rounds
        self._seconds: float = arguments.seconds
        self._scale: float = arguments.scale
        self._pairs: dict[str, dict[str, list[tuple[float, ...]]]] = defaultdict(lambda: defaultdict(list))
        """The figures of each round, by row and system. A rate is followed by p99 in ms and processor time in us."""
        self._growth: list[str] = []
        self._waits: list[str] = []

    def _turns[T](self, *systems: T) -> Iterator[T]:
        for number in counted(range(self._rounds), "round"):
            yield from reversed(systems) if number % 2 else systems

    def _scaled(self, count: int) -> int:
        return max(min(count, 2), round(count * self._scale))

    async def updates(self, home: Path) -> None:
        await self._compare_updates(home, ((1, 1), (16, 1), (16, 16)), is_signed=False)

    async def dnssec(self, home: Path) -> None:
        """Both sign the zone as by default: with one key of P-256, and NSEC."""
        await self._compare_updates(home, ((16, 1),), is_signed=True)

    async def _compare_updates(
        self, home: Path, loads: tuple[tuple[int, int], ...], *, is_signed: bool
    ) -> None:
        """``loads`` has numbers of clients, each with the number of their keys."""
        cores = os.sched_getaffinity(0)
        dns_load.write_zone(home / "zone", 1_000)
        async with OursHttp(home / "ours", 1) as ours:
            await ours.import_zone((home / "zone").read_bytes())
            await ours.lift_write_quota()
            with _name_server("bind", home, cores, "dnssec-policy default;" * is_signed) as bind:
                if is_signed:
                    await ours.sign_zone()
                    await _until_signed(bind.port)
                for name, port, pid in self._turns(
                    ("ours", ours.port, ours.pids[0]), ("bind", bind.port, bind.process.pid)
                ):
                    for clients, keys in loads:
                        before_s = processor_s(pid)
                        load = dns_load.send_updates(port, clients, self._seconds, keys)
                        row = f"signed updates per second, {_clients(clients)}"
                        row += f", {keys} keys" * (keys > 1) + ", with DNSSEC" * is_signed
                        self._add_load(row, name, load, processor_s(pid) - before_s)

    def _add_load(self, row: str, name: str, load: dns_load.Load, used_s: float) -> None:
        self._pairs[row][name].append((load.rate, load.p99_us / 1000, used_s / load.rate / self._seconds * 1e6))

    async def writes(self, home: Path) -> None:
        async with OursHttp(home / "ours") as ours, Etcd(home / "etcd") as etcd:
            systems: list[OursHttp | Etcd] = [ours, etcd]
            for system in self._turns(*systems):
                for clients in (1, 64):
                    load = await system.write_http(clients, self._seconds)
                    row = f"HTTP writes per second, three nodes, {_clients(clients)}"
                    self._pairs[row][system.name].append((load.rate, load.p99_ms, load.processor_us))

    async def streams(self, home: Path) -> None:
        """The servers share one core, dnsperf has another one."""
        core = min(os.sched_getaffinity(0))
        generator = max(os.sched_getaffinity(0))
        dns_load.write_zone(home / "zone", self._scaled(10_000))
        dns_load.write_queries(home / "queries", self._scaled(10_000), "mixed")
        async with OursHttp(home / "ours", 1, {core}) as ours:
            await ours.import_zone((home / "zone").read_bytes())
            with _name_server("bind", home, {core}) as bind, _name_server("nsd", home, {core}) as nsd:
                systems: list[tuple[OursHttp | dns_servers.Server, int]] = [(ours, ours.pids[0])]
                for server, pid in self._turns(*systems, (bind, bind.process.pid), (nsd, nsd.process.pid)):
                    for over, port, opt in (
                        ("tcp", server.port, dns_load.PLAIN),
                        ("tls", server.tls_port, dns_load.PLAIN),
                        ("tls", server.tls_port, dns_load.COOKIE),
                    ):
                        before_s = processor_s(pid)
                        load = dns_load.saturate(
                            port,
                            home / "queries",
                            self._seconds,
                            opt=opt,
                            core=generator,
                            over=over,
                            is_timed=True,
                        )
                        row = f"responses per second over {over.upper()}{', with cookies' * bool(opt)}"
                        self._add_load(row, server.name, load, processor_s(pid) - before_s)

    async def idle(self, home: Path) -> None:
        async with OursHttp(home / "ours") as ours, Etcd(home / "etcd") as etcd:
            await asyncio.sleep(2 * self._seconds)
            for system in self._turns(ours, etcd):
                shares = await system.idle_percents(self._seconds)
                self._pairs["idle leader, % of a core"][system.name].append(
                    (shares.pop(await system.leader()),)
                )
                self._pairs["idle follower, % of a core"][system.name].append((median(shares),))
                self._pairs["idle node, MB (PSS)"][system.name].append((median(map(memory_mb, system.pids)),))

    async def names(self, home: Path) -> None:
        """Let one node grow by imports while it gets queries, then restart it."""
        *smaller, largest = map(self._scaled, (1_000, 100_000, 1_000_000))
        async with OursHttp(home / "ours", 1) as ours, Etcd(home / "etcd", 1) as etcd:
            for count in smaller:
                await _import(ours, home, count)
                await self._add_memory(count, ours, home)
                await self._add_growth(f"{count:,} names", ours)
            ended = threading.Event()
            asking = [asyncio.to_thread(_time_answers, ours, over, ended) for over in dns_load.MODES]
            waits = asyncio.gather(*asking)
            try:
                await _import(ours, home, largest)
                await asyncio.sleep(QUIET_S * min(1.0, self._scale))
                await _until_idle(ours, self._seconds)  # it writes a snapshot
            finally:
                ended.set()
            self._waits = await waits
            await etcd.fill(max(largest, 1_000))
            for system in self._turns(ours, etcd):
                row = f"restart with {largest:,} records, seconds"
                self._pairs[row][system.name].append((await system.restart_s(),))
                system.stop()
            await ours.restart_s()
            await self._add_memory(largest, ours, home)
            await self._add_growth(f"{largest:,} names", ours)

    async def _add_memory(self, count: int, ours: OursHttp, home: Path) -> None:
        """Compare with a BIND that loads the zone file which was imported last. Both have one worker."""
        row = self._pairs[f"memory with {count:,} names, MB (PSS)"]
        await _until_idle(ours, self._seconds)
        row["ours"].append((memory_mb(ours.pids[0]),))
        with _name_server("bind", home, {min(os.sched_getaffinity(0))}) as bind:
            row["bind"].append((memory_mb(bind.process.pid),))
        shutil.rmtree(bind.home)

    async def zones(self, home: Path) -> None:
        async with OursHttp(home / "ours", 1) as ours:
            present = 1
            for count in map(self._scaled, (1, 100, 10_000)):
                await ours.add_zones(range(present, count))
                present = count
                await self._add_growth(f"{count:,} zone{'s' * (count > 1)}", ours)

    async def _add_growth(self, title: str, ours: OursHttp) -> None:
        await _until_idle(ours, self._seconds)
        memory = memory_mb(ours.pids[0])
        loads = [await ours.write_http(16, self._seconds / 4) for _ in range(self._rounds)]
        figures = _medians([(load.rate, load.p99_ms, load.processor_us) for load in loads])
        self._growth.append(f"| {title} | {_cell(figures)} | {memory:,.0f} MB |")

    def show(self) -> None:
        pairs = []
        for title, systems in self._pairs.items():
            ours = _medians(systems["ours"])
            for name, rounds in systems.items():
                if name == "ours":
                    continue
                other = _medians(rounds)
                peer = f"{_TITLES.get(name, name)}: {_cell(other)}"
                pairs.append(f"| {title} | {_cell(ours)} | {peer} | {ours[0] / other[0]:.2f} |")
        print("In brackets: 99th percentile of the latency, and processor time of the servers for one request.")
        _show_table("| | quorumdns | other system | ratio |", pairs)
        _show_table("| one node with | HTTP writes per second, 16 clients | memory |", self._growth)
        _show_table("| queries during an import and a snapshot | median | p99 | longest |", self._waits)


async def _import(ours: OursHttp, home: Path, records: int) -> None:
    """Import a zone with about this number of records."""
    await asyncio.to_thread(dns_load.write_zone, home / "zone", max(2, records * 10 // 11))
    await ours.import_zone((home / "zone").read_bytes())


async def _until_signed(port: int) -> None:
    """Wait until a server has signed the last name of the zone."""
    query = dns.message.make_query(f"ns1.{dns_servers.ORIGIN}", "NSEC", want_dnssec=True)
    until_s = time.monotonic() + READY_S
    while len((await dns.asyncquery.udp(query, "127.0.0.1", READY_S, port)).answer) < 2:
        if time.monotonic() > until_s:
            raise TimeoutError("the zone is not signed")
        await asyncio.sleep(0.05)


async def _until_idle(cluster: BenchmarkCluster, window_s: float) -> None:
    before_s = -1.0
    while (used_s := processor_s(cluster.pids[0], with_children=False)) - before_s > 0.03 * window_s:
        before_s = used_s
        await asyncio.sleep(window_s)


def _time_answers(ours: OursHttp, over: str, ended: threading.Event) -> str:
    """Query at a steady rate; return a row of latencies. A pause also delays the queries that were due during it."""
    query = dns_servers.QUERY if over == "udp" else len(dns_servers.QUERY).to_bytes(2) + dns_servers.QUERY
    client = socket.socket(type=socket.SOCK_DGRAM if over == "udp" else socket.SOCK_STREAM)
    if over == "tls":
        context = ssl.create_default_context()
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
        client = context.wrap_socket(client)
    waits_s: list[float] = []
    with client:
        client.settimeout(30)
        client.connect(("127.0.0.1", ours.tls_port if over == "tls" else ours.port))
        client.send(query)  # the first connection starts the TCP worker
        client.recv(4096)
        while not waits_s or not ended.wait(_ASK_EVERY_S):
            began_s = time.perf_counter()
            client.send(query)
            if not client.recv(4096):
                break
            took_s = time.perf_counter() - began_s
            waits_s += [took_s - late * _ASK_EVERY_S for late in range(int(took_s / _ASK_EVERY_S) + 1)]
    waits_s.sort()
    cells = (f"{number_text(1000 * waits_s[(len(waits_s) - 1) * share // 100])} ms" for share in (50, 99, 100))
    return f"| {over.upper()} | {' | '.join(cells)} |"


@contextlib.contextmanager
def _name_server(name: str, home: Path, cores: set[int], more: str = "") -> Iterator[dns_servers.Server]:
    server = dns_servers.start(name, home / "zone", home / name, len(cores), cores, more)
    try:
        yield server
    finally:
        server.stop()


def _clients(count: int) -> str:
    return f"{count} client{'s' * (count > 1)}"


def _medians(rounds: list[tuple[float, ...]]) -> list[float]:
    return [median(column) for column in zip(*rounds, strict=True)]


def _cell(figures: list[float]) -> str:
    first, *rest = map(number_text, figures)
    return f"{first} ({rest[0]} ms, {rest[1]} µs)" if rest else first


def _show_table(head: str, rows: list[str]) -> None:
    if rows:
        print("", head, "|---" * (head.count("|") - 1) + "|", *rows, sep="\n")


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--rows", nargs="+", choices=ROWS, default=ROWS, help="default: all; names includes the restart"
    )
    parser.add_argument("--rounds", type=int, default=5, help="runs of each system (default %(default)s)")
    parser.add_argument("--seconds", type=float, default=2.0, help="length of one run (default %(default)s)")
    parser.add_argument("--scale", type=float, default=1.0, help="factor for the numbers of names and zones")
    parser.add_argument(
        "--folder", type=Path, help="where the servers keep their files (default: a temporary one)"
    )


def run(arguments: argparse.Namespace) -> int:
    if not (
        {"bind", "nsd"} <= set(dns_servers.installed()) and shutil.which("etcd") and dns_load.has_dnsperf()
    ):
        raise SystemExit("install named, nsd, etcd and dnsperf")
    bench = Bench(arguments)
    try:
        for row in counted(arguments.rows, "row"):
            began_s = time.monotonic()
            with tempfile.TemporaryDirectory(prefix="bench-peers-", dir=arguments.folder) as home:
                asyncio.run(getattr(bench, row)(Path(home)))
            print(f"measured {row} in {time.monotonic() - began_s:.0f} s", file=sys.stderr)
    finally:
        show_environment()
        bench.show()
    return 0
