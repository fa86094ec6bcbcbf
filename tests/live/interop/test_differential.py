"""Responses compared with BIND, Knot and NSD, for plain and signed zones."""

import struct
from collections.abc import Iterator, Mapping
from contextlib import ExitStack
from itertools import product
from pathlib import Path

import pytest

from tests.live.interop.comparison import ITEMS, Query, Response, send_packet, send_query
from tests.live.interop.questions import MAIN, ROOT
from tests.live.interop.quorumdns_server import ServerThread, load_zones
from tests.live.interop.references import PROGRAMS, ReferenceServer, missing_programs
from tests.live.interop.signing import signed

pytestmark = [pytest.mark.live, pytest.mark.timeout(900), pytest.mark.xdist_group("differential")]

ZONES = Path(__file__).parent / "zones"

EXCEPTIONS: dict[tuple[str, str], str] = {
    ("www.example.test. ANY A", "rcode"): (
        "RFC 1035 section 6.2: a response to QCLASS=* can never be authoritative, and we answer nothing else; "
        "BIND says FORMERR, the others answer as for IN."
    ),
    ("x.grow.example.test. A", "answer"): (
        "RFC 6672 section 3.1 and RFC 1034 section 3.6.2: a chain of aliases is followed up to a limit; "
        "each server has another one, ours is 16 steps."
    ),
    ("q.wild.dname.test. MX", "additional"): (
        "RFC 1034 section 4.3.2 step 6: what may be useful is added from local data; NSD adds the addresses of the "
        "name servers too, which it put into the authority section."
    ),
}

Ports = Mapping[str, int]


def zone_sets(folder: Path) -> dict[str, tuple[dict[str, Path], list[Query]]]:
    unsigned = ZONES / "unsigned.zone"
    plain = {path.stem: path for path in ZONES.glob("*.zone") if path.stem not in ("root", "unsigned")}
    signed_zones = {
        "nsec.test": signed(unsigned, "nsec.test", folder / "nsec"),
        "nsec3.test": signed(unsigned, "nsec3.test", folder / "nsec3", "-3", "-", "-H", "0"),
        "optout.test": signed(unsigned, "optout.test", folder / "optout", "-3", "ab", "-H", "3", "-A"),
    }
    return {"main": (plain | signed_zones, MAIN), "root": ({".": ZONES / "root.zone"}, ROOT)}


@pytest.fixture(name="world", scope="module", params=["main", "root"])
def _world(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[tuple[Ports, int, list[Query]]]:
    missing = missing_programs(*PROGRAMS, "dnssec-signzone")
    if missing:
        pytest.skip(f"not installed: {', '.join(missing)}")
    folder = tmp_path_factory.mktemp("differential")
    zones, asks = zone_sets(folder)[request.param]
    with ExitStack() as stack:
        ports = {
            program: stack.enter_context(ReferenceServer(program, folder / program, zones)).port
            for program in PROGRAMS
        }
        ours = stack.enter_context(ServerThread(load_zones(zones))).port
        yield ports, ours, asks


@pytest.fixture(name="responses", scope="module")
def _responses(world: tuple[Ports, int, list[Query]]) -> list[tuple[Query, dict[str, Response], Response]]:
    ports, ours, asks = world
    return [
        (ask, {name: send_query(ask, port) for name, port in ports.items()}, send_query(ask, ours))
        for ask in asks
    ]


def is_exception(ask: Query, item: str) -> bool:
    return any(str(ask).startswith(question) and item == each for question, each in EXCEPTIONS)


@pytest.mark.safety
def test_same_response_where_all_references_agree(
    responses: list[tuple[Query, dict[str, Response], Response]],
) -> None:
    different = [
        f"{ask}: {item}\n  they say {getattr(theirs['named'], item)}\n  we say   {getattr(ours, item)}"
        for ask, theirs, ours in responses
        for item in ITEMS
        if len({getattr(each, item) for each in theirs.values()}) == 1
        and getattr(ours, item) != getattr(theirs["named"], item)
    ]
    assert not different, "\n".join(different[:20])


@pytest.mark.safety
def test_same_response_as_one_reference_where_they_differ(
    responses: list[tuple[Query, dict[str, Response], Response]],
) -> None:
    alone = [
        f"{ask}: {item}\n"
        + "\n".join(f"  {name} {getattr(each, item)}" for name, each in {**theirs, "ours": ours}.items())
        for ask, theirs, ours in responses
        for item in ITEMS
        if getattr(ours, item) not in {getattr(each, item) for each in theirs.values()}
        and not is_exception(ask, item)
    ]
    assert not alone, "\n".join(alone[:20])


@pytest.mark.parametrize("world", ["main"], indirect=True)
@pytest.mark.parametrize("label", ["over", "overgone", "overalias", "host.faraway"])
def test_alias_to_another_zone_ends_the_response_as_in_bind_and_knot(
    world: tuple[Ports, int, list[Query]], label: str
) -> None:
    ports, ours, _ = world
    query = Query(f"{label}.example.test.", "A")
    responses = [send_query(query, port) for port in (ours, ports["named"], ports["knotd"])]
    assert len({(response.rcode, response.answer) for response in responses}) == 1


def record(owner: bytes, type_: int, rdata: bytes) -> bytes:
    return owner + struct.pack("!HHIH", type_, 1, 0, len(rdata)) + rdata


BROKEN_RECORDS = {
    "short address": record(b"\0", 1, b"123"),
    "no address": record(b"\0", 1, b""),
    "pointer beyond the end": record(b"\xc0\xff", 1, b"1234"),
    "pointer to itself": record(b"\xc0\x22", 1, b"1234"),
    "long owner": record((b"\x3f" + b"a" * 63) * 5 + b"\0", 1, b"1234"),
    "name without an end": record(b"\0", 2, b"\x05a"),
}


def test_broken_record_is_formerr(world: tuple[Ports, int, list[Query]]) -> None:
    ports, ours, _ = world
    query = Query("www.example.test.", "A").packet()
    for (fault, broken), counts in product(BROKEN_RECORDS.items(), ((1, 0, 0), (0, 1, 0), (0, 0, 1))):
        packet = query[:6] + struct.pack("!3H", *counts) + query[12:] + broken
        rcodes = [send_packet(packet, port, tcp=False)[3] & 15 for port in (*ports.values(), ours)]
        assert rcodes == [1, 1, 1, 1], (fault, counts)


def test_unknown_opcode_has_the_flags_of_bind(world: tuple[Ports, int, list[Query]]) -> None:
    """Knot copies RD, and NSD also CD; ISC's compliance test counts both as faults."""
    ports, ours, _ = world
    for opcode in (1, 2, 3, 15):
        packet = struct.pack("!6H", 1, opcode << 11 | 0x0130, 0, 0, 0, 0)
        assert send_packet(packet, ports["named"], tcp=False)[2:4] == send_packet(packet, ours, tcp=False)[2:4]
