"""Zone transfers (AXFR, IXFR), received by dnspython."""

import asyncio
import ipaddress
import time

import dns.message
import dns.query
import dns.rcode
import dns.rdatatype
import dns.rrset
import dns.xfr
import dns.zone
import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.dns.access import Access
from node.dns.query import parse
from node.dns.query_types import QueryClient, Send, Stream
from node.dns.respond import respond
from node.dns.server.dns_server import DnsServer, DnsSettings
from node.dns.server.tcp import StreamSettings
from node.dns.transfer import ixfr
from node.zone.name import Name, from_text, to_text
from node.zone.rdata_text import rdata_from_text, rdata_to_text
from node.zone.rrset import RRSIG, SOA, TXT, A, make_rrset, type_to_text
from node.zone.zone import Replacement, Zone, new_zone, with_changes
from tests.support.dns.log import KEYS, ZONE, Log
from tests.support.dns.server import read_frame, serve
from tests.support.dns.tsig import dnspython_key
from tests.support.dns.zone_transfers import secondary_records, transfer_in_memory
from tests.support.dns.zones import UDP, query

OPEN = Access(transfer_keys=frozenset({from_text("xfr")}), transfer_networks=Access().transfer_networks)
SOA_RRSET = make_rrset(ZONE, SOA, 5, [b"\x00\x00" + bytes(20)])
NAMES = [from_text(f"n{number}.example") for number in range(6)]


def address(number: int) -> bytes:
    return number.to_bytes(4, "big")


def zone_records(zone: Zone) -> set[tuple[str, str, int, str]]:
    return {
        (to_text(rrset.name), type_to_text(rrset.type), rrset.ttl, rdata_to_text(rrset.type, rdata))
        for rrset in zone.iter_rrsets()
        if not rrset.disabled
        for rdata in rrset.rdatas
    }


CHANGES = st.lists(
    st.lists(
        st.tuples(st.sampled_from(NAMES), st.integers(0, 3), st.booleans(), st.sampled_from([5, 60])),
        min_size=1,
        max_size=4,
    ),
    min_size=1,
    max_size=8,
)


def changed(zone: Zone, changes: list[tuple[Name, int, bool, int]], index: int) -> Zone:
    replacements = {}
    for name, count, disabled, ttl in changes:
        rrset = make_rrset(name, A, ttl, [address(number) for number in range(count)]) if count else None
        if rrset is not None and disabled:
            rrset = msgspec.structs.replace(rrset, disabled=True)
        replacements[name] = Replacement(name, A, rrset)
    return with_changes(zone, replacements.values(), index)


@given(CHANGES, st.integers(0, 7))
def test_ixfr_and_axfr_give_same_zone(steps: list[list[tuple[Name, int, bool, int]]], first: int) -> None:
    """RFC 1995 section 4, RFC 5936 section 2.2."""
    versions = [
        new_zone(
            ZONE,
            [SOA_RRSET, make_rrset(from_text("keep.example"), A, 5, [address(number) for number in range(30)])],
            1,
            7,
        )
    ]
    for number, changes in enumerate(steps):
        versions.append(changed(versions[-1], changes, number + 2))
    secondary = dns.zone.Zone("example.", relativize=False)
    first_version = versions[min(first, len(versions) - 1)]
    transfer_in_memory(first_version, secondary, None)
    assert zone_records(first_version) == secondary_records(secondary)
    transfer_in_memory(versions[-1], secondary, first_version.serial)
    assert zone_records(versions[-1]) == secondary_records(secondary)


def test_ixfr_from_unknown_serial_sends_whole_zone() -> None:
    """RFC 1995 section 4."""
    zone = new_zone(ZONE, [SOA_RRSET, make_rrset(NAMES[0], A, 5, [address(1)])], 1, 100)
    secondary = dns.zone.Zone("example.", relativize=False)
    transfer_in_memory(new_zone(ZONE, [SOA_RRSET], 1, 3), secondary, None)
    transfer_in_memory(zone, secondary, 3)
    assert zone_records(zone) == secondary_records(secondary)


def test_ixfr_larger_than_zone_sends_whole_zone() -> None:
    """RFC 1995 section 5."""
    zone = new_zone(ZONE, [SOA_RRSET], 1, 1)
    for number in range(20):
        zone = changed(zone, [(NAMES[0], 1 + number % 2, False, 5)], number)
    parsed = parse(query("example. IXFR"))
    assert parsed is not None
    soa = zone.get(ZONE, SOA)
    assert soa is not None
    (only,) = ixfr(parsed, zone, soa, 1)
    assert int.from_bytes(only[6:8], "big") == 3 + 1


def test_ixfr_has_only_changed_records_of_rrset() -> None:
    many = [make_rrset(from_text(f"x{number}.example"), A, 5, [address(1)]) for number in range(20)]
    first = make_rrset(NAMES[0], A, 5, [address(number) for number in range(100)])
    second = make_rrset(NAMES[0], A, 5, [address(number) for number in range(1, 101)])
    zone = new_zone(ZONE, [SOA_RRSET, first, *many], 1, 1)
    after = with_changes(zone, [Replacement(NAMES[0], A, second)], 2)
    parsed = parse(query("example. IXFR"))
    assert parsed is not None
    soa = after.get(ZONE, SOA)
    assert soa is not None
    answers = dns.message.from_wire(
        next(iter(ixfr(parsed, after, soa, 1))), xfr=True, one_rr_per_rrset=True
    ).answer
    addresses = [str(rrset[0]) for rrset in answers if rrset.rdtype == A and str(rrset.name) == "n0.example."]
    assert addresses == ["0.0.0.0", "0.0.0.100"]


def read_ixfr(zone: Zone, serial: int) -> list[dns.rrset.RRset]:
    """Return the records of a transfer that fits into one message."""
    (message,) = ixfr(parse(query("example. IXFR")), zone, zone.get(ZONE, SOA), serial)
    return dns.message.from_wire(message, xfr=True, one_rr_per_rrset=True).answer


@pytest.mark.parametrize("serial", [7, 8])
def test_secondary_that_is_not_behind_gets_only_the_soa(serial: int) -> None:
    """RFC 1995 section 2. It may have its version from a node that is ahead of this one."""
    zone = new_zone(ZONE, [SOA_RRSET, make_rrset(NAMES[0], A, 5, [address(1)])], 1, 7)
    assert [rrset.rdtype for rrset in read_ixfr(zone, serial)] == [SOA]


def test_ixfr_has_all_changes_of_a_log_entry_in_one_step() -> None:
    """RFC 1995 section 5. The version between the two changes has no address."""
    many = [make_rrset(from_text(f"x{number}.example"), A, 5, [address(1)]) for number in range(20)]
    zone = new_zone(ZONE, [SOA_RRSET, make_rrset(NAMES[0], A, 5, [address(1)]), *many], 1, 1)
    for rrset in (None, make_rrset(NAMES[0], A, 5, [address(2)])):
        zone = with_changes(zone, [Replacement(NAMES[0], A, rrset)], 2)
    records = [rrset[0].serial if rrset.rdtype == SOA else rrset[0].address for rrset in read_ixfr(zone, 1)]
    assert records == [3, 1, "0.0.0.1", 3, "0.0.0.2", 3]


def test_signature_is_transferred_with_the_ttl_of_its_rrset() -> None:
    """RFC 4034 section 3."""
    ttls = {"A": 60, "TXT": 3600}
    texts = [f"{type_} 13 2 {ttl} 20300101000000 20200101000000 1 example. AAAA" for type_, ttl in ttls.items()]
    signatures = make_rrset(NAMES[0], RRSIG, 60, [rdata_from_text(RRSIG, text, ZONE) for text in texts])
    records = read_ixfr(new_zone(ZONE, [SOA_RRSET, signatures], 1, 7), 1)
    assert {rrset.covers.name: rrset.ttl for rrset in records if rrset.rdtype == RRSIG} == ttls


@pytest.mark.parametrize(
    ("transport", "question", "rcode"),
    [
        ("udp", "example. AXFR", "REFUSED"),
        ("tcp", "www.example. AXFR", "NOTAUTH"),
        ("tcp", "example. IXFR", "FORMERR"),
    ],
)
def test_invalid_transfer_request_gets_rcode(transport: str, question: str, rcode: str) -> None:
    outcome = respond(query(question), QueryClient("127.0.0.1", transport), Log(access=OPEN).view())
    assert isinstance(outcome, Send)
    assert dns.rcode.to_text(dns.message.from_wire(outcome.packet).rcode()) == rcode


def test_ixfr_over_udp_gets_soa_only() -> None:
    """RFC 1995 section 2: the secondary retries over TCP."""
    log = Log(access=Access(transfer_networks=(ipaddress.ip_network("192.0.2.0/24"),)))
    request = dns.message.make_query("example.", "IXFR")
    request.authority.append(dns.rrset.from_text("example.", 0, "IN", "SOA", "a. b. 0 1 1 1 1"))
    outcome = respond(request.to_wire(), UDP, log.view())
    assert isinstance(outcome, Send)
    answer = dns.message.from_wire(outcome.packet)
    assert [rrset[0].serial for rrset in answer.answer] == [1]


def test_queries_are_answered_during_signed_transfer() -> None:
    rrsets = [
        make_rrset(from_text(f"host{number}.example"), A, 60, [address(number)]) for number in range(5000)
    ]
    log = Log(*rrsets, access=OPEN)

    async def test(server: DnsServer, host: str, port: int) -> None:
        request = dns.message.make_query("example.", "AXFR")
        request.use_tsig(dnspython_key(KEYS[from_text("xfr")]))
        reader, writer = await asyncio.open_connection(host, port)
        packet = request.to_wire()
        writer.write(len(packet).to_bytes(2, "big") + packet)
        others, other = await asyncio.open_connection(host, port)
        plain = query("host7.example. A")
        other.write(len(plain).to_bytes(2, "big") + plain)
        assert dns.message.from_wire(await read_frame(others)).answer
        other.close()
        records = 0
        context = None
        soas = 0
        while soas < 2:
            answer = dns.message.from_wire(
                await read_frame(reader),
                keyring=dnspython_key(KEYS[from_text("xfr")]),
                request_mac=request.mac,
                multi=True,
                tsig_ctx=context,
                xfr=True,
                one_rr_per_rrset=True,
            )
            assert answer.had_tsig
            context = answer.tsig_ctx
            records += len(answer.answer)
            soas += sum(rrset.rdtype == SOA for rrset in answer.answer)
        assert records == len(rrsets) + 1 + 2
        writer.close()

    serve(test, DnsSettings(("127.0.0.1:0",)), log.view)


def test_transfer_to_client_that_does_not_read_is_closed() -> None:
    long_text = (b"\xff" + b"x" * 255) * 32  # fills the kernel's buffers with little work
    rrsets = [make_rrset(from_text(f"host{number}.example"), TXT, 60, [long_text]) for number in range(100)]
    log = Log(*rrsets, access=OPEN)
    quick = StreamSettings(idle_s=0.3)

    async def test(server: DnsServer, host: str, port: int) -> None:
        _, writer = await asyncio.open_connection(host, port, limit=1024)
        packet = query("example. AXFR")
        writer.write((len(packet).to_bytes(2, "big") + packet) * 200)
        writer.transport.pause_reading()  # type: ignore[attr-defined]
        while server.counters.connections_closed == 0:  # noqa: ASYNC110 - counters have no event
            await asyncio.sleep(0.01)

    serve(test, DnsSettings(("127.0.0.1:0",), stream=quick), log.view)


def test_too_many_transfers_get_servfail() -> None:
    log = Log(
        *(make_rrset(from_text(f"host{number}.example"), A, 60, [address(number)]) for number in range(4000)),
        access=OPEN,
    )

    async def test(_: DnsServer, host: str, port: int) -> None:
        packet = query("example. AXFR")
        first, writer = await asyncio.open_connection(host, port)
        writer.write((len(packet).to_bytes(2, "big") + packet) * 3)
        rcodes = {(await read_frame(first))[3] & 15 for _ in range(3)}
        assert rcodes == {dns.rcode.NOERROR, dns.rcode.SERVFAIL}
        writer.close()

    serve(test, DnsSettings(("127.0.0.1:0",), transfers_max=1), log.view)


def test_transfers_of_one_client() -> None:
    """A secondary that does not read leaves half of the transfers to others."""
    log = Log(
        *(make_rrset(from_text(f"host{number}.example"), A, 60, [address(number)]) for number in range(4000)),
        access=OPEN,
    )
    server = DnsServer(DnsSettings(("127.0.0.1:0",), transfers_max=2), log.view)
    packet = query("example. AXFR")
    transfers = []
    for source in ("127.0.0.1", "127.0.0.1", "127.0.0.2"):
        client = QueryClient(source, "tcp")
        transfers.append(server._start_transfer(packet, client, respond(packet, client, log.view())))
    rcodes = [next(transfer)[3] & 15 for transfer in transfers]
    assert rcodes == [dns.rcode.NOERROR, dns.rcode.SERVFAIL, dns.rcode.NOERROR]


def test_signed_transfer_ends_with_an_error_at_a_stored_record_that_is_too_large() -> None:
    log = Log(
        make_rrset(from_text("t.example"), TXT, 60, [(b"\xfe" + bytes(254)) * 256 + bytes(200)]), access=OPEN
    )
    key = dnspython_key(KEYS[from_text("xfr")])
    request = dns.message.make_query("example.", "AXFR")
    request.use_tsig(key)
    stream = respond(request.to_wire(), QueryClient("127.0.0.1", "tcp"), log.view(), 0, int(time.time()))
    assert isinstance(stream, Stream)
    context = None
    for packet in stream.messages:
        response = dns.message.from_wire(packet, key, request.mac, multi=True, tsig_ctx=context)
        context = response.tsig_ctx
    assert response.rcode() == dns.rcode.SERVFAIL
