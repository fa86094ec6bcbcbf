"""Forwarding of queries for names outside the zones."""

import asyncio
import struct
from collections.abc import Awaitable, Callable

import dns.asyncquery
import dns.edns
import dns.flags
import dns.message
import dns.rcode
import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.dns.access import LOOPBACK
from node.dns.forward import is_answer_to
from node.dns.query_types import Forward, QueryClient, RespondSettings
from node.dns.rate_limit import LimiterSettings
from node.dns.respond import respond
from node.dns.server.dns_server import DnsServer, DnsSettings
from node.dns.server.forwarder import Forwarder, ForwardSettings
from node.dns.sockets import read_address
from node.util.addresses import Network
from tests.support.config_tables import dns_table
from tests.support.dns.server import until
from tests.support.dns.zones import exchange, flags, query, view, zones
from tests.support.ports import free_port
from tests.support.probe.virtual_time import run_virtually

ZONES = zones({"example.": "www A 192.0.2.1\nout CNAME www.elsewhere.\n"})
SETTINGS = RespondSettings(dns_table(forward_for=LOOPBACK), cookie_secrets=(bytes(16),))
VIEW = view(ZONES, SETTINGS)
LOCAL = QueryClient("127.0.0.1", "udp")
REMOTE = QueryClient("192.0.2.99", "udp")


class Upstream(asyncio.DatagramProtocol):
    """A resolver; ``make`` returns the packets to send back for a query."""

    def __init__(self, make: Callable[[bytes], list[bytes]]) -> None:
        self.make = make
        self.packets: list[bytes] = []
        self.ports: set[int] = set()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = transport

    def datagram_received(self, data: bytes, addr: tuple[str, int]) -> None:
        self.packets.append(data)
        self.ports.add(addr[1])
        for packet in self.make(data):
            self.transport.sendto(packet, addr)  # type: ignore[attr-defined]


def resolved(packet: bytes) -> list[bytes]:
    """Answer with one address."""
    answer = dns.message.make_response(dns.message.from_wire(packet), recursion_available=True)
    answer.flags |= dns.flags.AA
    answer.answer.append(dns.rrset.from_text(answer.question[0].name, 60, "IN", "A", "198.51.100.7"))
    return [answer.to_wire()]


def run_forwarder(
    test: Callable[[DnsServer, int, Upstream], Awaitable[None]],
    make: Callable[[bytes], list[bytes]] = resolved,
    *more: str,
    networks: tuple[Network, ...] = LOOPBACK,
    **times: float,
) -> None:
    """Run a test with a DNS server that forwards to ``Upstream``."""

    async def run() -> None:
        upstream = Upstream(make)
        transport, _ = await asyncio.get_running_loop().create_datagram_endpoint(
            lambda: upstream, local_addr=("127.0.0.1", 0)
        )
        address = f"127.0.0.1:{transport.get_extra_info('sockname')[1]}"
        forwarder = Forwarder(ForwardSettings((*more, address), **{"try_s": 15, "total_s": 30, **times}))  # type: ignore[arg-type]
        view_ = view(ZONES, RespondSettings(dns_table(forward_for=networks)))
        server = DnsServer(DnsSettings(("127.0.0.1:0",)), lambda: view_, None, forwarder.ask)
        await server.start()
        try:
            async with asyncio.timeout(30):
                await test(server, read_address(server.addresses[0]).port, upstream)
            await until(lambda: forwarder.pending == 0)
        finally:
            await server.stop()
            transport.close()

    asyncio.run(run())


async def ask(port: int, question: str = "WWW.elsewhere. A", **options: object) -> dns.message.Message:
    name, type_ = question.split()
    request = dns.message.make_query(name, type_, **options)  # type: ignore[arg-type]
    return await dns.asyncquery.udp(request, "127.0.0.1", port=port, timeout=30)


def test_query_outside_zones_is_forwarded() -> None:
    """The response has RA, not AA, and the query's spelling."""

    async def test(server: DnsServer, port: int, upstream: Upstream) -> None:
        answer = await ask(port)
        assert answer.answer[0][0].address == "198.51.100.7"
        assert flags(answer) == "QR RD RA"
        assert b"\x03WWW" in answer.question[0].name.to_wire()
        assert flags(await ask(port, "www.example. A")) == "QR AA RD RA"
        assert (await ask(port, "no.example. A")).rcode() == dns.rcode.NXDOMAIN
        assert len(upstream.packets) == 1

    run_forwarder(test)


def test_port_and_id_are_random() -> None:
    """RFC 5452 section 9."""

    async def test(server: DnsServer, port: int, upstream: Upstream) -> None:
        await asyncio.gather(*(ask(port, f"n{number}.elsewhere. A") for number in range(20)))
        assert len(upstream.packets) == 20
        assert len(upstream.ports) > 15  # by chance, the kernel may choose a port again
        assert len({packet[:2] for packet in upstream.packets}) > 15

    run_forwarder(test)


def test_client_options_are_not_forwarded() -> None:
    """RD, CD and DO are."""
    packet = query(
        "www.elsewhere. A", use_edns=0, want_dnssec=True, options=[dns.edns.CookieOption(bytes(8), b"")]
    )
    outcome = respond(packet, LOCAL, VIEW)
    assert isinstance(outcome, Forward)
    sent = dns.message.from_wire(outcome.packet)
    assert sent.id == 0
    assert sent.options == ()
    assert sent.payload == 1168
    assert dns.flags.to_text(sent.flags) == "RD"
    assert sent.ednsflags == dns.flags.DO


def test_upstream_options_are_not_relayed() -> None:
    """Except the extended error."""
    packet = query("www.elsewhere. A", use_edns=0, options=[dns.edns.CookieOption(b"8octets!", b"")])
    outcome = respond(packet, LOCAL, VIEW)
    assert isinstance(outcome, Forward)
    upstream = dns.message.make_response(dns.message.from_wire(outcome.packet))
    upstream.use_edns(0, options=[dns.edns.GenericOption(3, b"theirs"), dns.edns.EDEOption(6, "bogus")])
    answer = dns.message.from_wire(outcome.finish(upstream.to_wire()).packet)
    assert {int(option.otype) for option in answer.options} == {10, 15}
    assert answer.payload == 1232


def test_query_of_other_network_is_refused() -> None:
    """No open resolver. The extended error names the list."""
    packet = query("www.elsewhere. A", use_edns=0)
    refused = exchange(packet, VIEW, REMOTE)
    assert refused.rcode() == dns.rcode.REFUSED
    assert flags(refused) == "QR RD"
    assert refused.options[0].text == "forward_for does not list the address 192.0.2.99"
    iterative = query("www.elsewhere. A", use_edns=0, flags=0)
    assert exchange(iterative, VIEW, LOCAL).rcode() == dns.rcode.REFUSED
    assert exchange(packet, view(ZONES), LOCAL).rcode() == dns.rcode.REFUSED
    for question in ("elsewhere. AXFR", "elsewhere. IXFR", "elsewhere. TYPE253"):
        outcome = respond(query(question, use_edns=0), LOCAL, VIEW)
        assert not isinstance(outcome, Forward)


@pytest.mark.parametrize(
    "corrupt",
    [
        lambda packet: bytes((packet[0] ^ 1,)) + packet[1:],
        lambda packet: packet.replace(b"elsewhere", b"everywhere"[:9]),
        lambda packet: packet[:2] + bytes((packet[2] & 0x7F,)) + packet[3:],
        lambda packet: packet[:-1],
        lambda packet: packet[:5],
    ],
    ids=["another-id", "another-question", "a-query", "cut-short", "no-header"],
)
def test_mismatched_response_is_ignored(corrupt: Callable[[bytes], bytes]) -> None:
    async def test(server: DnsServer, port: int, upstream: Upstream) -> None:
        answer = await ask(port)
        assert answer.answer[0][0].address == "198.51.100.7"
        assert len(upstream.packets) == 1

    run_forwarder(test, lambda packet: [corrupt(resolved(packet)[0]), *resolved(packet)])


def test_many_mismatched_responses_end_the_attempt() -> None:
    """Each attempt has its own port (RFC 5452 section 9)."""

    async def test(server: DnsServer, port: int, upstream: Upstream) -> None:
        answer = await ask(port, use_edns=0)
        assert answer.rcode() == dns.rcode.SERVFAIL
        assert [option.code for option in answer.options] == [22]
        assert len(upstream.packets) == 2

    run_forwarder(test, lambda packet: [b"\xff\xff" + resolved(packet)[0][2:]] * 20)


def test_next_forwarder_is_tried_after_timeout() -> None:
    closed = f"127.0.0.1:{free_port()}"

    async def test_refused_port(server: DnsServer, port: int, upstream: Upstream) -> None:
        assert (await ask(port)).answer[0][0].address == "198.51.100.7"

    async def test_timeout(server: DnsServer, port: int, upstream: Upstream) -> None:
        assert (await ask(port)).rcode() == dns.rcode.SERVFAIL
        assert (await ask(port, "www.example. A")).answer[0][0].address == "192.0.2.1"

    run_forwarder(test_refused_port, resolved, closed)
    run_forwarder(test_timeout, lambda packet: [], try_s=0.2, total_s=1.0)


def test_next_forwarder_is_tried_after_servfail() -> None:
    servfail = lambda packet: [struct.pack("!HH", *struct.unpack("!H", packet[:2]), 0x8182) + packet[4:]]  # noqa: E731

    async def test(server: DnsServer, port: int, upstream: Upstream) -> None:
        answer = await ask(port)
        assert answer.rcode() == dns.rcode.SERVFAIL
        assert len(upstream.packets) == 2

    run_forwarder(test, servfail)


def test_long_response_is_truncated_over_udp() -> None:
    big = zones({"big.": "".join(f"@ TXT {'z' * 200}{number}\n" for number in range(20))})

    async def run() -> None:
        upstream = DnsServer(DnsSettings(("127.0.0.1:0",)), lambda: view(big))
        await upstream.start()
        forwarder = Forwarder(ForwardSettings((upstream.addresses[0],)))
        server = DnsServer(DnsSettings(("127.0.0.1:0",)), lambda: VIEW, None, forwarder.ask)
        await server.start()
        port = read_address(server.addresses[0]).port
        request = dns.message.make_query("big.", "TXT", use_edns=0)
        truncated = await dns.asyncquery.udp(request, "127.0.0.1", port=port, timeout=30)
        assert len(truncated.answer) == 0
        assert bool(truncated.flags & dns.flags.TC)
        complete = await dns.asyncquery.tcp(request, "127.0.0.1", port=port, timeout=30)
        assert len(complete.answer[0]) == 20
        await server.stop()
        await upstream.stop()

    asyncio.run(run())


def test_pending_queries_are_limited() -> None:
    async def run() -> None:
        test_timeout = Upstream(lambda packet: [])
        transport, _ = await asyncio.get_running_loop().create_datagram_endpoint(
            lambda: test_timeout, local_addr=("127.0.0.1", 0)
        )
        address = f"127.0.0.1:{transport.get_extra_info('sockname')[1]}"
        forwarder = Forwarder(ForwardSettings((address,), try_s=0.3, total_s=0.3, pending_max=3))
        packet = query("www.elsewhere. A")
        answers = await asyncio.gather(*(forwarder.ask(packet, is_stream=False) for _ in range(10)))
        assert answers == [None] * 10
        assert len(test_timeout.packets) == 3
        assert forwarder.pending == 0
        transport.close()

    run_virtually(run)


@given(st.binary(max_size=200))
def test_response_check_accepts_any_bytes(data: bytes) -> None:
    packet = query("www.elsewhere. A")
    assert not is_answer_to(packet, data, 1) or data[:2] == b"\x00\x01"


@given(st.data())
def test_relayed_response_fits_client_limit(data: st.DataObject) -> None:
    packet = query(
        "www.elsewhere. A", use_edns=0, options=[dns.edns.CookieOption(b"8octets!", b"")], payload=512
    )
    outcome = respond(packet, LOCAL, VIEW)
    assert isinstance(outcome, Forward)
    answer = bytearray(resolved(outcome.packet)[0] + bytes(0))
    for _ in range(data.draw(st.integers(0, 4))):
        answer[data.draw(st.integers(2, len(answer) - 1))] = data.draw(st.integers(0, 255))
    if is_answer_to(outcome.packet, bytes(answer), 0):
        assert len(outcome.finish(bytes(answer)).packet) <= 512


def test_forwarded_responses_are_rate_limited() -> None:
    async def test(server: DnsServer, port: int, _upstream: Upstream) -> None:
        server.limit(LimiterSettings(responses_per_s=1, slip=1))
        answers = [await ask(port) for _ in range(4)]
        assert not answers[0].flags & dns.flags.TC
        assert any(answer.flags & dns.flags.TC for answer in answers[1:])
        assert server.counters.cut > 0

    run_forwarder(test)
