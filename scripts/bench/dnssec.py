"""What signing costs: a signed zone beside an unsigned one on three nodes, and in the answer table."""

import argparse
import asyncio
import itertools
import os
import resource
import shutil
import socket
import statistics
import subprocess
import tempfile
import time
import tomllib
import tracemalloc
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import requests

from node.dns.table.writer import TableWriter
from node.state.state import Changed
from node.zone.name import from_text
from node.zone.rrset import NSEC3PARAM, SOA, A, RRset
from node.zone.zone import Replacement, Zone, new_zone, with_changes
from scripts.bench.support import dns_load
from scripts.bench.support import failover_systems as systems
from scripts.bench.support.dns_servers import ORIGIN
from scripts.bench.support.http_client import HttpConnection
from scripts.bench.support.load_loops import closed_loop
from scripts.bench.support.process_usage import process_tree, unless_ended
from tests.live.interop.signing import signed
from tests.node.dns.signed_zones import signer
from tests.support.dns.answer_table import packet, refusal

ZONES = ("plain.test", "signed.test")
ENDPOINTS = ("127.0.1.1", "127.0.1.2")
APEX = from_text(ORIGIN)
WRITERS = 64
CHANGED_NAMES = 1000


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--names", type=int, default=100_000, help="in the large zone (default %(default)s)")
    parser.add_argument("--nsec3", action="store_true", help="instead of NSEC")
    parser.add_argument("--nodes", type=int, default=3, help="on this machine (default %(default)s)")
    parser.add_argument(
        "--pin", action="store_true", help="give UDP workers and the client a core of their own"
    )
    parser.add_argument("--parts", default="writes,signing,waits,table,memory", help="default: %(default)s")


def run(arguments: argparse.Namespace) -> int:
    parts = arguments.parts.split(",")
    print("| | unsigned | signed | ratio |\n|---|---|---|---|")
    if {"writes", "signing", "waits"}.intersection(parts):
        with tempfile.TemporaryDirectory(prefix="bench-dnssec-") as home:
            nodes = Nodes(Path(home) / "nodes", arguments.nodes)
            try:
                nodes.start(is_hashed=arguments.nsec3)
                if arguments.pin:
                    nodes.pin()
                if "writes" in parts:
                    show("removal of an endpoint on all nodes, ms", *in_turns(100, nodes.remove_endpoint_ms))
                    measure_writes(nodes)
                if "signing" in parts:
                    measure_first_signing(nodes, Path(home), arguments)
                if "waits" in parts:
                    measure_waits(nodes, Path(home), arguments)
            finally:
                nodes.system.stop()
    if "table" in parts:
        measure_table(arguments.names, is_hashed=arguments.nsec3)
    if "memory" in parts:
        measure_zone_memory(arguments.names, is_hashed=arguments.nsec3)
    return 0


def show(title: str, unsigned: float, signed_: float) -> None:
    print(f"| {title} | {unsigned:,.2f} | {signed_:,.2f} | {signed_ / unsigned:.2f} |", flush=True)


def in_turns(rounds: int, measure: Callable[[str], float]) -> Iterator[float]:
    """Return the medians for the unsigned and the signed zone."""
    return map(statistics.median, zip(*(map(measure, ZONES) for _ in range(rounds)), strict=True))


class Nodes:
    """Nodes with a service in each of the two zones."""

    def __init__(self, folder: Path, size: int) -> None:
        self.system = systems.ours(folder, list(ENDPOINTS), systems.free_port(), size=size)
        config = folder / "cluster.toml"
        config.write_text(f'{config.read_text()}[encryption]\nsecret = "file:{folder}/secret"\n')
        self._url = tomllib.loads(config.read_text())["nodes"][0]["api"]
        self._session = requests.Session()
        self._session.trust_env = False
        self._numbers = itertools.count()

    def start(self, *, is_hashed: bool) -> None:
        self.system.start()
        systems.wait_until(self._are_ready, "the nodes")
        for zone in ZONES:
            self.call("PUT", f"zones/{zone}", json={"nameservers": ["ns.example.net."]})
            self.call("PUT", f"services/www.{zone}", json={"healthcheck": "push://1h", "endpoints": ENDPOINTS})
            for address in ENDPOINTS:
                self._force(zone, address, "up")
        self.call("PUT", f"zones/{ZONES[1]}/dnssec", json={"nsec3": is_hashed})

    def pin(self) -> None:
        """Keep the main processes off the last core, or a query waits until the kernel interrupts a signing thread."""
        *others, last = sorted(os.sched_getaffinity(0))
        os.sched_setaffinity(0, {last})
        for process in self.system.processes:
            for thread in Path(f"/proc/{process.pid}/task").iterdir():
                with unless_ended():
                    os.sched_setaffinity(int(thread.name), others)
            for worker in process_tree(process.pid)[1:]:
                with unless_ended():
                    os.sched_setaffinity(worker, {last})

    def _are_ready(self) -> bool:
        try:
            return not any(ask(server, systems.NAME)[3] & 15 for server in self.system.servers)
        except OSError:
            return False

    def call(self, method: str, path: str, **arguments: Any) -> Any:
        response = self._session.request(method, f"{self._url}/v1/{path}", timeout=600, **arguments)
        if not response.ok:
            raise SystemExit(f"{method} {path}: {response.text}")
        return response.json()

    def _force(self, zone: str, address: str, verdict: str) -> None:
        """Set a verdict, and wait until all nodes answer accordingly."""
        self.call("PUT", f"services/www.{zone}/endpoints/{address}/force", json={"verdict": verdict})
        end_s = time.monotonic() + 10
        for server in self.system.servers:
            while (socket.inet_aton(address) in ask(server, f"www.{zone}")) != (verdict == "up"):
                if time.monotonic() > end_s:
                    raise SystemExit(f"{address} is not {verdict} on {server}")
                time.sleep(0.0002)

    def remove_endpoint_ms(self, zone: str) -> float:
        self._force(zone, ENDPOINTS[0], "up")
        return duration_ms(self._force, zone, ENDPOINTS[0], "down")

    def write_rate(self, zone: str, names: int = 2**32) -> float:
        """Return the rate of writes that cycle through ``names`` names; by default each name is new."""
        place = urlsplit(self._url)
        free = [HttpConnection(str(place.hostname), int(place.port or 0)) for _ in range(WRITERS)]

        async def write() -> None:
            connection = free.pop()
            number = next(self._numbers)
            body = f'{{"rdatas": ["{socket.inet_ntoa(number.to_bytes(4))}"]}}'.encode()
            await connection.request("PUT", f"/v1/zones/{zone}/rrsets/n{number % names}.{zone}/A", body)
            free.append(connection)

        async def measure() -> float:
            done = await closed_loop(WRITERS, 2.0, write)
            for connection in free:
                connection.close()
            return done["count"] / done["seconds"]

        return asyncio.run(measure())

    def latencies_ms(self, is_done: Callable[[int], bool]) -> tuple[float, float]:
        """Return the 99th percentile of queries and of writes, at a rate that takes little processor time."""
        queries = []
        writes = []
        while not is_done(len(writes)):
            body = {"rdatas": [f'"{next(self._numbers)}"']}
            writes.append(duration_ms(self.call, "PUT", f"zones/{ZONES[0]}/rrsets/x.{ZONES[0]}/TXT", json=body))
            for server in itertools.islice(itertools.cycle(self.system.servers), 15):
                queries.append(duration_ms(ask, server, f"h{len(queries) % 1000}.{ORIGIN}"))
                time.sleep(0.005)
        return sorted(queries)[len(queries) * 99 // 100], sorted(writes)[len(writes) * 99 // 100]

    def import_zone(self, file: Path, names: int) -> None:
        """Write the large zone into a file, and load it without signatures."""
        dns_load.write_zone(file, names)
        file.write_text("".join(f"{line}\n" for line in file.read_text().splitlines() if "CNAME" not in line))
        self._session.delete(f"{self._url}/v1/zones/{ORIGIN}", timeout=600)
        self.call("PUT", f"zones/{ORIGIN}/file", data=file.read_bytes(), headers={"Content-Type": "text/dns"})
        self.wait_idle()

    def wait_idle(self) -> None:
        """Wait for answer tables and snapshots."""
        before_s = 0.0
        while (used_s := self.cpu_s()) - before_s > 0.25:
            before_s = used_s
            time.sleep(5)

    def is_signed(self) -> bool:
        return bool(self.call("GET", f"zones/{ORIGIN}/dnssec")["step"] == "signed")

    def cpu_s(self) -> float:
        """Return the mean processor time of the main processes."""
        rows = [Path(f"/proc/{process.pid}/stat").read_text().split() for process in self.system.processes]
        return statistics.mean(int(row[13]) + int(row[14]) for row in rows) / os.sysconf("SC_CLK_TCK")


def ask(server: tuple[str, int], name: str) -> bytes:
    with socket.socket(type=socket.SOCK_DGRAM) as client:
        client.settimeout(5)
        client.connect(server)
        client.send(packet(from_text(name), A, edns=1232, dnssec=True))
        return client.recv(4096)


def duration_ms(function: Callable[..., object], *arguments: Any, **keywords: Any) -> float:
    begun_s = time.perf_counter()
    function(*arguments, **keywords)
    return (time.perf_counter() - begun_s) * 1000


def measure_writes(nodes: Nodes) -> None:
    """A change needs two signatures. A new name needs four, as it also changes the chain."""
    for zone in ZONES:
        for number in range(CHANGED_NAMES):
            nodes.call("PUT", f"zones/{zone}/rrsets/n{number}.{zone}/A", json={"rdatas": ["192.0.2.1"]})
    changes = in_turns(9, lambda zone: nodes.write_rate(zone, CHANGED_NAMES))
    show(f"changed addresses per second, {WRITERS} writers", *changes)
    show(f"new names per second, {WRITERS} writers", *in_turns(9, nodes.write_rate))


def measure_first_signing(nodes: Nodes, home: Path, arguments: argparse.Namespace) -> None:
    """Sign a zone while nobody else writes. The other signers keep all cores busy, too."""
    nodes.import_zone(home / "zone", arguments.names)
    before_s = nodes.cpu_s()
    begun_s = time.monotonic()
    nodes.call("PUT", f"zones/{ORIGIN}/dnssec", json={"nsec3": arguments.nsec3})
    while not nodes.is_signed():
        time.sleep(1)
    used_s = nodes.cpu_s() - before_s
    print(f"| first signing, seconds | | {time.monotonic() - begun_s:.0f} | |")
    print(f"| first signing, processor seconds of a node | | {used_s:.1f} | |")
    nodes.wait_idle()
    for program, sign in (("dnssec-signzone", sign_with_bind), ("kzonesign", sign_with_knot)):
        if shutil.which(program):
            before_s = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
            sign(home, is_hashed=arguments.nsec3)
            other_s = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - before_s
            print(f"| the same for `{program}` | | {other_s:.1f} | {used_s / other_s:.2f} |", flush=True)


def sign_with_bind(home: Path, *, is_hashed: bool) -> None:
    signed(home / "zone", ORIGIN.rstrip("."), home / "bind", "-P", *(("-3", "-", "-H", "0") * is_hashed))


def sign_with_knot(home: Path, *, is_hashed: bool) -> None:
    denial = "    nsec3: on\n    nsec3-salt-length: 0\n    nsec3-iterations: 0\n" * is_hashed
    (home / "knot.conf").write_text(
        f'database:\n  storage: "{home}"\n'
        f"policy:\n  - id: one\n    single-type-signing: on\n    signing-threads: {os.cpu_count()}\n{denial}"
        f'zone:\n  - domain: {ORIGIN}\n    storage: "{home}"\n    file: zone\n'
        "    dnssec-signing: on\n    dnssec-policy: one\n"
    )
    words = ["kzonesign", "-c", home / "knot.conf", "-o", home / "knot", ORIGIN]
    subprocess.run(words, check=True, capture_output=True)


def measure_waits(nodes: Nodes, home: Path, arguments: argparse.Namespace) -> None:
    """Sign a zone while a client queries it and writes to another one."""
    nodes.import_zone(home / "zone", arguments.names)
    quiet = nodes.latencies_ms(lambda writes: writes == 300)
    before_s = nodes.cpu_s()
    begun_s = time.monotonic()
    nodes.call("PUT", f"zones/{ORIGIN}/dnssec", json={"nsec3": arguments.nsec3})
    busy = nodes.latencies_ms(lambda writes: writes % 10 == 1 and nodes.is_signed())
    print(f"| first signing beside writes, seconds | | {time.monotonic() - begun_s:.0f} | |")
    print(f"| the same, processor seconds of a node with these writes | | {nodes.cpu_s() - before_s:.1f} | |")
    for number, what in enumerate(("queries", "writes")):
        show(f"p99 of {what} before and during the first signing, ms", quiet[number], busy[number])


def large_zones(names: int, *, is_hashed: bool) -> Iterator[Zone]:
    """Yield a zone, and then the same with hashes in place of signatures."""
    rrsets = [RRset(APEX, SOA, 300, (APEX + APEX + bytes(20),))]
    rrsets += [RRset(from_text(f"h{number}", APEX), A, 300, (number.to_bytes(4),)) for number in range(names)]
    zone = new_zone(APEX, rrsets, 1)
    sign = signer(APEX, is_hashed=is_hashed)
    yield zone
    if is_hashed:
        zone = with_changes(
            zone, [Replacement(APEX, NSEC3PARAM, RRset(APEX, NSEC3PARAM, 0, (b"\1\0\0\0\0",)))], 1
        )
    ordered = sign.in_order(zone)
    while part := list(itertools.islice(ordered, 100)):
        zone = sign.with_changes(zone, [], 1, renewed=part)
    yield zone


def measure_zone_memory(names: int, *, is_hashed: bool) -> None:
    """History and caches count too, although they do not grow with a zone."""
    tracemalloc.start()
    sizes = [tracemalloc.get_traced_memory()[0] / names for _ in large_zones(names, is_hashed=is_hashed)]
    tracemalloc.stop()
    show("zone, bytes per name", *sizes)


def measure_table(names: int, *, is_hashed: bool) -> None:
    sizes = []
    medians = []
    for first in large_zones(names, is_hashed=is_hashed):
        zone = first
        writer = TableWriter(1232, refusal)
        took_ms = []
        writer.publish({APEX: zone}, None)
        sizes.append(writer.heap.end / names)
        change = signer(APEX, is_hashed=is_hashed).with_changes if zone.is_signed else with_changes
        for number in range(0, names, max(1, names // 500)):
            name = from_text(f"h{number}-new", APEX)
            zone = change(zone, [Replacement(name, A, RRset(name, A, 300, (bytes(4),)))], 2)
            touched = tuple({(APEX, rrset.name): None for rrset in zone.history[-1].added})
            took_ms.append(duration_ms(writer.publish, {APEX: zone}, Changed(names=touched, zones=(APEX,))))
        medians.append(statistics.median(took_ms))
        writer.close()
    show("answer table, bytes per name", *sizes)
    show("from applying a new name until UDP workers have it, ms", *medians)
