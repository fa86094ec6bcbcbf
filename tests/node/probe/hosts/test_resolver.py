"""Lookups at resolvers that answer, fail, hang or lie."""

import asyncio
import contextlib

import dns.flags
import dns.message
import dns.rcode
import dns.rrset
import pytest

from node.dns_client import read_system_resolvers
from node.probe.hosts.resolver import CNAMES_MAX, RECORDS_MAX, AddressAnswer, Resolver
from node.zone.name import from_text
from node.zone.rrset import AAAA, A
from tests.support.ports import free_port
from tests.support.probe.datagram_server import DatagramServer, datagram_server

LB = from_text("lb.example.net")
SOA = "example.net. 900 SOA ns. host. 1 1 1 1 120"


def response_to(packet, *answer, authority=(), rcode="NOERROR", flags="RA"):
    response = dns.message.make_response(dns.message.from_wire(packet))
    response.flags |= dns.flags.from_text(flags)
    response.set_rcode(dns.rcode.from_text(rcode))
    for section, lines in ((response.answer, answer), (response.authority, authority)):
        for line in lines:
            name, ttl, type_, data = line.split(maxsplit=3)
            section.append(dns.rrset.from_text(name, int(ttl), "IN", type_, data))
    return response.to_wire(max_size=65_535)


def look_up(respond, type_=A, timeout_s=60.0):
    async def main():
        async with datagram_server(respond) as port:
            return await Resolver([f"127.0.0.1:{port}"]).look_up(LB, type_, timeout_s)

    return asyncio.run(main())


def answered(*answer, type_=A, **options):
    return look_up(lambda packet: [response_to(packet, *answer, **options)], type_)


def test_only_records_of_the_chain_count():
    answer = answered(
        "other.example.net. 1 A 203.0.113.66",
        "edge.cdn.test. 60 A 192.0.2.10",
        "edge.cdn.test. 60 A 192.0.2.9",
        "edge.cdn.test. 1 AAAA 2001:db8::1",
        "LB.example.net. 30 CNAME Edge.CDN.test.",
        "lb.example.net. 1 A 203.0.113.67",
    )
    assert answer == AddressAnswer(("192.0.2.9", "192.0.2.10"), 30, (from_text("edge.cdn.test"),))


def test_unfinished_chain_is_followed():
    def respond(packet):
        if b"edge" in packet:
            return [response_to(packet, "edge.cdn.test. 20 A 192.0.2.1")]
        return [response_to(packet, "lb.example.net. 30 CNAME edge.cdn.test.", flags="AA")]

    assert look_up(respond) == AddressAnswer(("192.0.2.1",), 20, (from_text("edge.cdn.test"),))


def test_loop_and_long_chain_have_no_address():
    loop = answered("lb.example.net. 30 CNAME a.test.", "a.test. 30 CNAME lb.example.net.")
    links = [f"{number}.test. 30 CNAME {number + 1}.test." for number in range(CNAMES_MAX)]
    chain = answered("lb.example.net. 30 CNAME 0.test.", *links, f"{CNAMES_MAX}.test. 30 A 192.0.2.1")
    assert [(answer.addresses, answer.is_loop, answer.error) for answer in (loop, chain)] == [
        ((), True, "")
    ] * 2


def test_missing_records_are_a_result_with_the_negative_ttl():
    assert answered(authority=[SOA], type_=AAAA) == AddressAnswer((), 120)
    assert answered(authority=[SOA], rcode="NXDOMAIN") == AddressAnswer((), 120, is_nxdomain=True)


def test_ipv4_address_in_ipv6_form_is_dropped():
    records = ("lb.example.net. 5 AAAA ::ffff:127.0.0.1", "lb.example.net. 5 AAAA 2001:db8::1")
    assert answered(*records, type_=AAAA).addresses == ("2001:db8::1",)


@pytest.mark.parametrize(
    ("respond", "reason"),
    [
        (lambda packet: response_to(packet, rcode="SERVFAIL"), "SERVFAIL"),
        (lambda packet: response_to(packet, rcode="REFUSED"), "REFUSED"),
        (lambda packet: response_to(packet, authority=["net. 60 NS a.test."]), "does not resolve names"),
        (lambda packet: response_to(packet, flags=""), "does not resolve names"),
        (lambda packet: packet[:2] + b"\x81\x83" + bytes(8), "incomplete"),
        (lambda packet: response_to(packet, "lb.example.net. 5 A 192.0.2.1")[:-14], "ends within a record"),
        (lambda packet: response_to(packet.replace(b"example", b"elpmaxe")), "does not belong"),
        (lambda packet: response_to(packet, *["lb.example.net. 5 A 192.0.2.1"] * RECORDS_MAX), "more than"),
    ],
)
def test_bad_response_is_no_result(respond, reason):
    answer = look_up(lambda packet: [respond(packet)])
    assert reason in answer.error
    assert answer.addresses == ()
    assert answer.is_nxdomain is False


def test_silent_resolver():
    assert look_up(lambda _: [], timeout_s=0.02).error.endswith(": no response")


def test_response_with_another_id_is_ignored():
    def respond(packet):
        forged = response_to(bytes([packet[0] ^ 1]) + packet[1:], "lb.example.net. 5 A 203.0.113.66")
        return [forged, response_to(packet, "lb.example.net. 5 A 192.0.2.1")]

    assert look_up(respond).addresses == ("192.0.2.1",)


def test_truncated_response_is_fetched_over_tcp():
    async def serve(reader, writer):
        packet = await reader.readexactly(int.from_bytes(await reader.readexactly(2)))
        response = response_to(packet, "lb.example.net. 5 A 192.0.2.1")
        writer.write(len(response).to_bytes(2) + response)
        writer.close()

    async def main():
        address = "127.0.0.1", free_port()
        server = DatagramServer(lambda packet: [response_to(packet, flags="RA TC")])
        transport, _ = await asyncio.get_running_loop().create_datagram_endpoint(lambda: server, address)
        with contextlib.closing(transport):
            async with await asyncio.start_server(serve, *address):
                return await Resolver([f"127.0.0.1:{address[1]}"]).look_up(LB, A, 60)

    assert asyncio.run(main()).addresses == ("192.0.2.1",)


def test_resolver_that_answered_is_asked_first():
    refused = []

    def refuse(packet):
        refused.append(packet)
        return [response_to(packet, rcode="REFUSED")]

    async def main():
        async with (
            datagram_server(refuse) as bad,
            datagram_server(lambda packet: [response_to(packet, "lb.example.net. 5 A 192.0.2.1")]) as good,
        ):
            resolver = Resolver([f"127.0.0.1:{bad}", f"127.0.0.1:{good}"])
            return [(await resolver.look_up(LB, A, 60)).addresses for _ in range(3)]

    assert asyncio.run(main()) == [("192.0.2.1",)] * 3
    assert len(refused) == 1


def test_localhost_needs_no_resolver():
    answer = asyncio.run(Resolver(["127.0.0.1:1"]).look_up(from_text("localhost"), A, 60))
    assert answer.addresses == ("127.0.0.1",)


def test_resolvers_of_the_system(tmp_path):
    path = tmp_path / "resolv.conf"
    assert read_system_resolvers(str(path)) == []
    path.write_text("# comment\nsearch corp.test\nnameserver 192.0.2.53\nnameserver 2001:db8::53\n")
    assert read_system_resolvers(str(path)) == [("192.0.2.53", 53), ("2001:db8::53", 53)]


@pytest.mark.parametrize(
    "address", ["0.0.0.0", "224.0.0.1", "169.254.0.1", "255.255.255.255", "::", "ff02::1", "fe80::1"]
)
def test_address_that_no_server_has_is_a_failed_lookup(address):
    type_, word, usable = (AAAA, "AAAA", "2001:db8::1") if ":" in address else (A, "A", "192.0.2.1")
    line = f"lb.example.net. 60 {word} "
    assert f"{address} is not the address of a server" in answered(line + address, type_=type_).error
    assert answered(line + address, type_=type_).is_link_local == (address in ("169.254.0.1", "fe80::1"))
    assert answered(line + address, line + usable, type_=type_) == AddressAnswer((usable,), 60)
