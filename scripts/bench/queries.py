"""Search for the most expensive query: zones that a client may create, with the worst queries for them.

Each ``Shape`` is a zone. The search changes one of its numbers at a time, and keeps the change if a query gets more
expensive. All figures are processor time. Those of a worker include its system calls, over loopback.
"""

import argparse
import random
import socket
import struct
import time
from collections.abc import Callable, Iterator
from dataclasses import asdict, dataclass, replace

from node.dns import zone_chain
from node.dns.message import opt_record
from node.dns.query_types import QueryClient
from node.dns.respond import respond
from node.dns.worker.batch import SocketBatch
from node.zone.dnssec.name_hash import hash_label
from node.zone.name import NAME_BYTES_MAX, Name, from_text, iter_ancestors
from node.zone.rrset import (
    AAAA,
    ANY,
    CNAME,
    DNAME,
    MX,
    NS,
    NSEC3,
    NSEC3_ITERATIONS_MAX,
    NSEC3_SALT_BYTES_MAX,
    NSEC3PARAM,
    RDATAS_MAX,
    RRSIG,
    SOA,
    A,
    RRset,
    make_rrset,
    rrset_problem,
)
from node.zone.zone import Zone, new_zone
from scripts.bench.support.progress import counted
from tests.support.dns.answer_table import AnswerTable, packet
from tests.support.dns.zones import view, zones

APEX = from_text("t.")
PLAIN_ZONES = zones({"example.": "www A 192.0.2.1\n"})
PLAIN_QUERY = packet(from_text("www.example."), A, edns=1232)
_RRSET_BYTES_MAX = 65_000
_BATCH = 32
_ROUNDS = 3


@dataclass(frozen=True)
class Shape:
    """The numbers of a zone; ``CHOICES`` has their ranges."""

    labels: int = 0
    """Depth of the name that all others are below."""
    iterations: int = 0
    salt_bytes: int = 0
    hashed_labels: int = 0
    """The names down to this depth have an NSEC3 record."""
    aliases: int = 1
    """Length of a chain of wildcard CNAMEs."""
    targets: int = 1
    """Number of MX records at the end of the chain, and of the NS records of two delegations."""
    addresses: int = 1
    """Number of addresses of the first targets."""
    signatures: int = 1
    """Number of RRSIG records of a name."""
    types: int = 0
    """Number of further types at the end of the chain."""
    target_labels: int = 0
    """Number of labels that each target shares with no other target.

    Such labels cannot be compressed. The maximum length of a name limits their number.
    """


CHOICES: dict[str, tuple[int, ...]] = {
    "labels": (0, 10, 30, 60, 90, 118),
    "iterations": (0, 10, NSEC3_ITERATIONS_MAX),
    "salt_bytes": (0, NSEC3_SALT_BYTES_MAX),
    "hashed_labels": (0, 1, 50, 127),
    "aliases": (1, 8, 16, 40),
    "targets": (1, 32, 250, RDATAS_MAX),
    "addresses": (1, 70, 120, RDATAS_MAX),
    "signatures": (1, 10, 100, RDATAS_MAX),
    "types": (0, 95),
    "target_labels": (0, 10, 30, 118),
}
LARGEST = replace(Shape(**{name: values[-1] for name, values in CHOICES.items()}), hashed_labels=0, aliases=16)


def _below(label: str, shape: Shape) -> Name:
    return from_text(f"{label}.{'a.' * shape.labels}t.")


def _rrset(name: Name, type_: int, rdatas: list[bytes]) -> RRset:
    """Return an RRset with as many of these records as a zone accepts."""
    rrset = make_rrset(name, type_, 60, rdatas[: _RRSET_BYTES_MAX // (12 + len(rdatas[-1]))])
    assert rrset_problem(rrset) is None, rrset_problem(rrset)
    return rrset


def _iter_records(shape: Shape) -> Iterator[RRset]:
    yield _rrset(APEX, SOA, [APEX + APEX + bytes(20)])
    yield _rrset(APEX, NS, [APEX])
    for number in range(shape.aliases):
        yield _rrset(_below(f"*.c{number}", shape), CNAME, [_below(f"x.c{number + 1}", shape)])
    end = _below(f"*.c{shape.aliases}", shape)
    own_labels = "b." * min(shape.target_labels, LARGEST.labels - shape.labels)
    targets = [_below(f"{own_labels}{number:03}.d", shape) for number in range(shape.targets)]
    yield _rrset(end, MX, [bytes(2) + target for target in targets])
    yield from (_rrset(end, 1000 + number, [b"x"]) for number in range(shape.types))
    yield _rrset(_below("d", shape), NS, list(targets))
    yield _rrset(_below("e", shape), NS, list(targets))
    yield _rrset(_below("l", shape), DNAME, [_below("x.l", shape)])
    for number, target in enumerate(targets):
        count = shape.addresses if number < 40 else 1
        yield _rrset(target, A, [address.to_bytes(4) for address in range(count)])
        yield _rrset(target, AAAA, [address.to_bytes(16) for address in range(count)])


def make_zone(shape: Shape) -> Zone:
    """Return a zone that looks signed with NSEC3. Servers do not verify signatures, so these are not real."""
    salt = bytes(shape.salt_bytes)
    parameters = struct.pack("!BBHB", 1, 0, shape.iterations, len(salt)) + salt
    rrsets = [*_iter_records(shape), _rrset(APEX, NSEC3PARAM, [parameters])]
    path = list(iter_ancestors(_below("x", shape)))[-2:0:-1]
    for name in path[: 1 + shape.hashed_labels]:
        owner = Name(b"\x20" + hash_label(name, shape.iterations, salt) + APEX)
        next_hash = owner[1:21]  # as in a real chain, each differs: workers find duplicate proofs by their data
        rrsets.append(_rrset(owner, NSEC3, [parameters + b"\x14" + next_hash]))
    for rrset in [rrset for rrset in rrsets if rrset.type in (SOA, CNAME, MX, NSEC3)]:
        head = rrset.type.to_bytes(2) + b"\x0d\1"
        # Each has another original TTL, and so is an RRset of its own in a response.
        rdatas = [head + ttl.to_bytes(4) + bytes(10) + APEX + b"x" for ttl in range(shape.signatures)]
        rrsets.append(_rrset(rrset.name, RRSIG, rdatas))
    return new_zone(APEX, rrsets, 1)


def make_queries(shape: Shape) -> dict[str, bytes]:
    """Return the queries for a zone, by description."""
    end = f"x.c{shape.aliases}"
    missing = _below("x", shape)
    questions = {
        "missing name": (missing, A),
        "longest missing name": (Name(b"\1x" * ((NAME_BYTES_MAX - len(missing)) // 2) + missing), A),
        "aliases": (_below("x.c0", shape), MX),
        "aliases to a missing type": (_below("x.c0", shape), A),
        "MX": (_below(end, shape), MX),
        "missing type": (_below(end, shape), A),
        "ANY": (_below(end, shape), ANY),
        "RRSIG": (_below(end, shape), RRSIG),
        "referral with glue": (_below("x.d", shape), A),
        "referral": (_below("x.e", shape), A),
        "loop of DNAMEs": (_below("x.l", shape), A),
    }
    queries = {text: packet(name, type_, edns=1232, dnssec=True) for text, (name, type_) in questions.items()}
    bare = packet(missing, A)
    soa = b"\xc0\x0c" + struct.pack("!HHIH", SOA, 1, 0, 24) + b"\xc0\x0c" * 2 + bytes(20)
    queries["records in the query"] = bare[:8] + b"\0\x08\0\0" + bare[12:] + soa * 8
    options = opt_record(((65_001, b""),) * 128, 0, 1232, dnssec_ok=True)
    queries["options in the query"] = bare[:10] + b"\0\1" + bare[12:] + options
    return queries


def _time_worker(table: AnswerTable, query: bytes) -> float | None:
    """Return the seconds that a UDP worker takes for a query, or None if it forwards it."""
    if table.answer(query) is None:
        return None
    with socket.socket(type=socket.SOCK_DGRAM) as server, socket.socket(type=socket.SOCK_DGRAM) as client:
        server.bind(("127.0.0.1", 0))
        client.connect(server.getsockname())
        batch = SocketBatch(0, server, lambda *_: None)
        times = []
        for _ in range(_ROUNDS):
            for _ in range(_BATCH):
                client.send(query)
            began = time.thread_time()
            count = batch.serve(table.native)
            times.append((time.thread_time() - began) / count)
            for _ in range(count):
                client.recv(4096)
    return min(times)


def _time_main_process(zone_map: dict[Name, Zone], query: bytes, client: QueryClient) -> float:
    seen = view(zone_map)
    times = []
    for _ in range(_ROUNDS):
        zone_chain.cached_owner.cache_clear()  # an attacker would ask for other names
        began = time.thread_time()
        respond(query, client, seen)
        times.append(time.thread_time() - began)
    return min(times)


Timer = Callable[[dict[Name, Zone], dict[str, bytes]], tuple[float, str]]
"""Returns the seconds and the description of the most expensive of the queries."""


def _worker_timer(zone_map: dict[Name, Zone], queries: dict[str, bytes]) -> tuple[float, str]:
    table = AnswerTable(zone_map)
    return max((_time_worker(table, query) or 0.0, text) for text, query in queries.items())


def _main_timer(client: QueryClient) -> Timer:
    return lambda zone_map, queries: max(
        (_time_main_process(zone_map, query, client), text) for text, query in queries.items()
    )


def _search(timer: Timer, seconds: float, chance: random.Random) -> tuple[float, str, Shape]:
    def measure(shape: Shape) -> tuple[float, str, Shape]:
        return *timer({APEX: make_zone(shape)}, make_queries(shape)), shape

    deadline = time.process_time() + seconds
    deep = Shape(LARGEST.labels, LARGEST.iterations, LARGEST.salt_bytes, aliases=LARGEST.aliases)
    wide = replace(LARGEST, addresses=120)
    starts = (deep, wide, replace(wide, labels=0), replace(wide, labels=10, target_labels=0))
    worst = max(map(measure, starts), key=lambda result: result[0])
    while time.process_time() < deadline:
        name = chance.choice(list(CHOICES))
        candidate = measure(replace(worst[2], **{name: chance.choice(CHOICES[name])}))
        worst = max(worst, candidate, key=lambda result: result[0])
    return worst


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--seconds", type=float, default=60, help="processor time for each of the three searches"
    )
    parser.add_argument("--seed", type=int, default=1)


def run(arguments: argparse.Namespace) -> int:
    timers = {
        "UDP worker": _worker_timer,
        "main process, UDP": _main_timer(QueryClient("192.0.2.1", "udp")),
        "main process, TCP": _main_timer(QueryClient("192.0.2.1", "tcp")),
    }
    for place, timer in counted(timers.items(), "search"):
        worst_s, text, shape = _search(timer, arguments.seconds, random.Random(arguments.seed))
        plain_s = min(timer(PLAIN_ZONES, {"plain": PLAIN_QUERY})[0] for _ in range(20))
        print(
            f"{place}: plain {plain_s * 1e6:.1f} µs, worst {worst_s * 1e6:,.0f} µs, {worst_s / plain_s:.0f} times"
        )
        print(f"    {text}: {asdict(shape)}", flush=True)
    return 0
