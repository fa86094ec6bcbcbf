"""The DNS server on real sockets: UDP, TCP, connection limits and errors."""

import asyncio
import contextlib
import socket

import dns.asyncquery
import dns.message
import dns.rcode
import pytest

from node.dns.query_types import View
from node.dns.server.dns_server import DnsServer, DnsSettings
from node.dns.server.tcp import StreamSettings
from tests.support.dns.server import ZONES, framed, read_frame, serve, start_error, until
from tests.support.dns.zones import query, view
from tests.support.ports import needs_ipv6

QUICK = StreamSettings(connections_max=3, idle_s=0.2, lifetime_s=60)


@pytest.mark.parametrize(
    "listen",
    ["127.0.0.1:0", "0.0.0.0:0", *(pytest.param(each, marks=needs_ipv6) for each in ("[::1]:0", "[::]:0"))],
)
def test_udp_and_tcp_share_port(listen: str) -> None:
    """RFC 7766 section 5. On a wildcard address, the response comes from the queried address."""
    host = {"0.0.0.0:0": "127.0.0.2", "[::]:0": "::1"}.get(listen)

    async def test(server: DnsServer, own: str, port: int) -> None:
        request = dns.message.make_query("www.example.", "A")
        for ask in (dns.asyncquery.udp, dns.asyncquery.tcp):
            answer = await ask(request, host or own, port=port, timeout=30)
            assert answer.answer[0][0].address == "192.0.2.1"
        assert dict(server.counters.queries) == {("udp", "A"): 1, ("tcp", "A"): 1}
        assert dict(server.counters.responses) == {"NOERROR": 2}

    serve(test, DnsSettings((listen,)))


def test_truncated_response_is_complete_over_tcp() -> None:
    """RFC 7766 section 5."""

    async def test(_: DnsServer, host: str, port: int) -> None:
        request = dns.message.make_query("big.example.", "TXT")
        answer, over_tcp = await dns.asyncquery.udp_with_fallback(request, host, port=port, timeout=30)
        assert over_tcp is True
        assert len(answer.answer[0]) == 100

    serve(test)


def test_pipelined_queries_are_all_answered() -> None:
    """RFC 7766 section 6.2.1.1. The client also closes its sending side."""

    async def test(_: DnsServer, host: str, port: int) -> None:
        reader, writer = await asyncio.open_connection(host, port)
        packets = [number.to_bytes(2, "big") + query("www.example. A")[2:] for number in range(300)]
        data = b"".join(map(framed, packets))
        writer.write(data[:7])
        await writer.drain()
        writer.write(data[7:])
        writer.write_eof()
        ids = [int.from_bytes((await read_frame(reader))[:2], "big") for _ in packets]
        assert sorted(ids) == list(range(300))
        assert await reader.read() == b""

    serve(test)


def test_idle_connection_is_closed() -> None:
    """RFC 7766 section 6.2.3. An incomplete message does not keep a connection open."""

    async def test(server: DnsServer, host: str, port: int) -> None:
        _, silent = await asyncio.open_connection(host, port)
        reader, dripping = await asyncio.open_connection(host, port)
        dripping.write(b"\x00")
        await until(lambda: server.counters.connections_closed == 2)
        assert await reader.read() == b""
        silent.close()

    serve(test, DnsSettings(("127.0.0.1:0",), stream=QUICK))


def test_new_connection_closes_longest_idle_one() -> None:
    settings = StreamSettings(connections_max=3, idle_s=30)

    async def test(server: DnsServer, host: str, port: int) -> None:
        idle = [await asyncio.open_connection(host, port) for _ in range(20)]
        await until(lambda: server.counters.connections_opened == 20)
        answer = await dns.asyncquery.tcp(
            dns.message.make_query("www.example.", "A"), host, port=port, timeout=30
        )
        assert answer.rcode() == dns.rcode.NOERROR
        assert server.counters.connections_opened - server.counters.connections_closed <= 3
        for _, writer in idle:
            writer.close()

    serve(test, DnsSettings(("127.0.0.1:0",), stream=settings))


def test_client_that_does_not_read_is_closed() -> None:
    async def test(server: DnsServer, host: str, port: int) -> None:
        client = socket.create_connection((host, port))
        client.setblocking(False)
        request = framed(query("big.example. TXT")) * 100
        with contextlib.suppress(ConnectionError, BlockingIOError):
            while True:
                client.send(request)
                await asyncio.sleep(0)
        await until(lambda: server.counters.connections_closed == 1)
        client.close()
        assert server.counters.queries["tcp", "TXT"] < 10_000

    serve(test, DnsSettings(("127.0.0.1:0",), stream=QUICK))


def test_frame_without_dns_header_closes_connection() -> None:
    async def test(server: DnsServer, host: str, port: int) -> None:
        reader, writer = await asyncio.open_connection(host, port)
        writer.write(framed(b""))
        assert await reader.read() == b""
        assert server.counters.dropped["short"] == 1

    serve(test)


def test_exception_gives_servfail() -> None:
    views = [None, view(ZONES)]

    def broken() -> View:
        next_view = views.pop(0)
        if next_view is None:
            raise RuntimeError("a defect")
        return next_view

    async def test(server: DnsServer, host: str, port: int) -> None:
        request = dns.message.make_query("www.example.", "A")
        reader, writer = await asyncio.open_connection(host, port)
        writer.write(framed(request.to_wire()))
        assert (await read_frame(reader))[3] & 15 == dns.rcode.SERVFAIL
        writer.write(framed(request.to_wire()))
        assert (await read_frame(reader))[3] & 15 == dns.rcode.NOERROR
        assert server.counters.failures == 1
        writer.close()

    serve(test, get_view=broken)


def test_start_error_names_address_in_use() -> None:
    """A failed start leaves no socket open."""
    with socket.create_server(("127.0.0.1", 0)) as other:
        port = other.getsockname()[1]
        said = start_error(DnsSettings(("127.0.0.1:0", f"127.0.0.1:{port}")))
        assert (
            f"cannot listen for DNS on 127.0.0.1:{port} (TCP): address already in use; another program" in said
        )
        with socket.socket(type=socket.SOCK_DGRAM) as free:
            free.bind(("127.0.0.1", port))


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("localhost:53", "write ip:port"),
        ("127.0.0.1:x", "write ip:port"),
        ("127.0.0.1:70000", "between 0 and 65535"),
    ],
)
def test_start_error_explains_invalid_address(text: str, said: str) -> None:
    assert said in start_error(DnsSettings((text,)))
