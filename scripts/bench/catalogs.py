"""Three nodes with a catalog: time to a new zone on real secondaries, many zones, many secondaries. Needs root."""

import argparse
import asyncio
import base64
import contextlib
import struct
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from statistics import median

from node.dns.message import read_name
from node.dns.server.requester import Requester
from node.dns.sockets import ListenAddress
from node.dns.tsig import SharedKey, sign_request
from node.zone.name import Name, from_text
from scripts.bench.support.process_usage import processor_s
from scripts.bench.support.progress import counted
from tests.support.catalog_secondaries import ALLOW_KEY, CATALOG, CatalogSecondary, qdns, running
from tests.support.netns import Lab
from tests.support.nodes import Nodes, three_nodes
from tests.support.servers import TSIG_NAME, TSIG_SECRET
from tests.support.wait import wait_until
from tests.support.writers import Client

KINDS = ("bind", "knot", "powerdns")
KEY = SharedKey(from_text(TSIG_NAME), from_text("hmac-sha256"), base64.b64decode(TSIG_SECRET))
HOST = Lab.extra(2)
FIRST_PORT = 5_300
POLL_S = 0.1
"""Seconds between two queries to a real secondary. Its lag appears longer by up to this time."""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--only", choices=("zones", "secondaries"), help="one of the two measurements")
    for option, default, text in (
        ("--zones", 1_000, "zones to create, at 1,000 per minute"),
        ("--real", 20, "BIND and Knot DNS processes among the secondaries"),
        ("--simulated", 80, "other secondaries, which answer NOTIFY with a signed IXFR"),
        ("--changed-zones", 1, "zones that share the ten changes per second"),
        ("--seconds", 20, "duration of the changes"),
    ):
        parser.add_argument(option, type=int, default=default, help=f"{text} (default %(default)s)")


def _paced(count: int, per_s: float) -> Iterator[int]:
    start_s = time.monotonic()
    for number in range(count):
        time.sleep(max(0.0, start_s + number / per_s - time.monotonic()))
        yield number


def _put(leader: str, path: str, body: object) -> int:
    """Return the new serial."""
    with contextlib.closing(Client(leader)) as client:
        code, answer = client.request("PUT", f"/v1/zones/{path}", body)
    assert code == "ok", answer
    return int(answer["serial"])


def _create(leader: str, zone: str) -> None:
    _put(leader, zone, {"nameservers": ["ns.invalid"]})


def _create_catalog(nodes: Nodes, secondaries: int) -> None:
    qdns(
        nodes,
        f"catalog create {CATALOG} "
        + " ".join(f"--secondary {HOST}:{FIRST_PORT + number}" for number in range(secondaries)),
    )


def _served_after_s(servers: list[CatalogSecondary], zones: list[str], start_s: float) -> list[float]:
    """Return the seconds that each server took until it answered for all zones."""

    def wait(server: CatalogSecondary) -> float:
        for zone in zones:
            wait_until(lambda zone=zone: server.serial(zone), f"{server.kind} has {zone}", 180, 0.05)
        return time.monotonic() - start_s

    with ThreadPoolExecutor(len(servers)) as pool:
        return list(pool.map(wait, servers))


def measure_zones(nodes: Nodes, leader: str, arguments: argparse.Namespace) -> None:
    _create_catalog(nodes, len(KINDS))
    servers = [CatalogSecondary(nodes, kind, HOST, port) for port, kind in enumerate(KINDS, FIRST_PORT)]
    with running(servers):
        _served_after_s(servers, ["example.org"], 0)
        rounds = []
        for number in counted(range(5), "round"):
            start_s = time.monotonic()
            _create(leader, f"single{number}.test")
            rounds.append(_served_after_s(servers, [f"single{number}.test"], start_s))
        zones = [f"z{number}.test" for number in range(arguments.zones)]
        start_s = time.monotonic()
        with ThreadPoolExecutor(16) as pool:  # the rate does not depend on how long one write takes
            served = pool.submit(_served_after_s, servers, zones, start_s)
            list(pool.map(lambda number: _create(leader, zones[number]), _paced(len(zones), 1_000 / 60)))
            created_s = time.monotonic() - start_s
        print(f"| secondary | one zone | {len(zones)} zones, created in {created_s:.0f} s |\n|---|---|---|")
        for kind, all_s, *single_s in zip(KINDS, served.result(), *rounds, strict=True):
            print(f"| {kind} | {median(single_s):.1f} s (at most {max(single_s):.1f} s) | {all_s:.0f} s |")


def _first_serial(packet: bytes) -> int:
    """Return the serial of a message whose first record is an SOA."""
    end = read_name(packet, read_name(packet, 12)[1] + 4)[1] + 10
    end += int.from_bytes(packet[end - 2 : end], "big")
    return int.from_bytes(packet[end - 20 : end - 16], "big")


class Observed:
    """The times at which a secondary reached each serial."""

    def __init__(self) -> None:
        self.serials: dict[Name, int] = {}
        self.seen_s: dict[tuple[Name, int], float] = {}

    def note(self, zone: Name, serial: int) -> None:
        for reached in range(self.serials.get(zone, 1) + 1, serial + 1):
            self.serials[zone], self.seen_s[zone, reached] = reached, time.monotonic()

    async def poll(self, port: int, written: "Observed") -> None:
        requester = Requester(has_one_server=True)
        server = ListenAddress(HOST, port)
        while True:
            for zone in [
                zone for zone, serial in list(written.serials.items()) if serial > self.serials.get(zone, 1)
            ]:
                response = await requester.ask(
                    server, struct.pack("!4xH6x", 1) + zone + b"\0\x06\0\x01", None, 1
                )
                if response and response[7]:
                    self.note(zone, _first_serial(response))
            await asyncio.sleep(POLL_S)


class Simulated(Observed, asyncio.DatagramProtocol):
    """A secondary that works like NSD: it connects and asks for IXFR, and tries the next node if one is behind."""

    def __init__(self, number: int) -> None:
        super().__init__()
        self.number = number
        self.tasks: set[asyncio.Task[None]] = set()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = transport

    def datagram_received(self, data: bytes, addr: object) -> None:
        self.transport.sendto(data[:2] + bytes((data[2] | 0x80,)) + data[3:], addr)
        if not data[7]:  # the leader's query for the serial
            return
        task = asyncio.create_task(self._transfer(read_name(data, 12)[0], _first_serial(data)))
        self.tasks.add(task)
        task.add_done_callback(self.tasks.discard)

    async def _transfer(self, zone: Name, announced: int) -> None:
        for turn in range(3):
            serial = self.serials.get(zone, 1)
            if serial >= announced or zone == from_text(CATALOG):
                return
            soa = zone + struct.pack("!HHIH2xI16x", 6, 1, 0, 22, serial)
            query = sign_request(
                struct.pack("!4x4H", 1, 0, 1, 0) + zone + b"\0\xfb\0\x01" + soa, KEY, int(time.time())
            )
            reader, writer = await asyncio.open_connection(Lab.address(1 + (self.number + turn) % 3), 53)
            writer.write(len(query).to_bytes(2, "big") + query)
            self.note(
                zone,
                _first_serial(await reader.readexactly(int.from_bytes(await reader.readexactly(2), "big"))),
            )
            writer.close()


async def _change(leader: str, zones: list[str], pid: int, arguments: argparse.Namespace) -> None:
    written = Observed()
    real = [Observed() for _ in range(arguments.real)]
    simulated = [Simulated(number) for number in range(arguments.simulated)]
    polls = [
        asyncio.create_task(secondary.poll(port, written)) for port, secondary in enumerate(real, FIRST_PORT)
    ]
    for port, secondary in enumerate(simulated, FIRST_PORT + len(real)):
        await asyncio.get_running_loop().create_datagram_endpoint(
            lambda secondary=secondary: secondary, (HOST, port)
        )

    def write() -> None:
        cpu_s = processor_s(pid)
        start_s = time.monotonic()
        for number in _paced(10 * arguments.seconds, 10):
            zone = zones[number % len(zones)]
            written.note(
                from_text(zone), _put(leader, f"{zone}/rrsets/n{number}.{zone}/A", {"rdatas": ["192.0.2.1"]})
            )
        share = (processor_s(pid) - cpu_s) / arguments.seconds
        took_s = time.monotonic() - start_s
        print(f"leader: {100 * share:.0f} % of a core at ten changes per second; they took {took_s:.0f} s")
        wait_until(
            lambda: all(secondary.seen_s.keys() >= written.seen_s.keys() for secondary in (*real, *simulated)),
            "all have all",
        )

    await asyncio.to_thread(write)
    for name, group in (("bind", real[::2]), ("knot", real[1::2]), ("simulated", simulated)):
        lags = []
        for secondary in group:
            lags += [secondary.seen_s[key] - at_s for key, at_s in written.seen_s.items()]
        if lags:
            print(f"{len(group)} {name}: {median(lags):.2f} s behind, at most {max(lags):.2f} s")
    for task in polls:
        task.cancel()


def measure_secondaries(nodes: Nodes, leader: str, arguments: argparse.Namespace) -> None:
    zones = [f"z{number}.test" for number in range(arguments.changed_zones)]
    for zone in zones:
        _create(leader, zone)
    _create_catalog(nodes, arguments.real + arguments.simulated)
    servers = [
        CatalogSecondary(nodes, KINDS[number % 2], HOST, FIRST_PORT + number)
        for number in range(arguments.real)
    ]
    with running(servers):
        _served_after_s(servers, zones, 0)
        asyncio.run(_change(leader, zones, nodes.pid(nodes.leader()), arguments))


def run(arguments: argparse.Namespace) -> int:
    for name, measure in (("zones", measure_zones), ("secondaries", measure_secondaries)):
        if arguments.only in (None, name):
            with tempfile.TemporaryDirectory() as folder, three_nodes(Path(folder), dns=ALLOW_KEY) as nodes:
                measure(nodes, Lab.address(nodes.leader()), arguments)
    return 0
