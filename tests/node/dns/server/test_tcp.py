"""Limits of TCP and TLS connections: which connection is closed when there are too many."""

import asyncio
import gc
import itertools
import random
from contextlib import suppress
from itertools import islice
from pathlib import Path

import dns.asyncquery
import dns.message
import pytest
import trustme

from node.dns.server.dns_server import DnsServer, DnsSettings
from node.dns.server.tcp import Messages, StreamListeners, StreamSettings
from node.dns.sockets import open_stream, read_address
from node.dns.worker.native import StreamReader
from node.util.tls import TlsProtocol
from tests.support.dns.answer_table import AnswerTable
from tests.support.dns.server import framed, read_frame, serve, until
from tests.support.dns.tls import ZONES, client_context, server_context
from tests.support.dns.zones import query, view

CONNECTIONS_MAX = 5


async def is_closed(reader: asyncio.StreamReader) -> bool:
    """Return whether the server closes the connection without sending more."""
    try:
        return await asyncio.wait_for(reader.read(), 60) == b""
    except TimeoutError:
        return False
    except ConnectionError:
        return True


def tls_settings(folder: Path, authority: trustme.CA, handshake_s: float = 5.0) -> DnsSettings:
    stream = StreamSettings(connections_max=CONNECTIONS_MAX, handshake_s=handshake_s)
    return DnsSettings(
        ("127.0.0.1:0",), ("127.0.0.1:0",), server_context(folder, authority, "ns.example"), stream
    )


def test_connections_before_tls_handshake_are_limited(tmp_path: Path) -> None:
    authority = trustme.CA()

    async def test(server: DnsServer, *_addresses: object) -> None:
        port = read_address(server.tls_addresses[0]).port
        silent = [await asyncio.open_connection("127.0.0.1", port) for _ in range(30)]
        closings = [asyncio.create_task(is_closed(reader)) for reader, _writer in silent]
        for closing in islice(asyncio.as_completed(closings), len(silent) - CONNECTIONS_MAX):
            assert await closing
        assert sum(not closing.done() for closing in closings) == CONNECTIONS_MAX
        answer = await dns.asyncquery.tls(
            dns.message.make_query("www.example.", "A"),
            "127.0.0.1",
            port=port,
            timeout=30,
            ssl_context=client_context(authority),
            server_hostname="ns.example",
        )
        assert answer.answer[0][0].address == "192.0.2.1"
        for _, writer_ in silent:
            writer_.close()

    serve(test, tls_settings(tmp_path, authority, handshake_s=120), lambda: view(ZONES))


def test_incomplete_tls_handshake_times_out(tmp_path: Path) -> None:
    """Nothing is logged as an internal error."""
    authority = trustme.CA()
    errors: list[object] = []

    async def test(server: DnsServer, *_addresses: object) -> None:
        asyncio.get_running_loop().set_exception_handler(lambda _, error: errors.append(error))
        port = read_address(server.tls_addresses[0]).port
        for data in (b"", b"\x16\x03\x01", b"GET / HTTP/1.1\r\n\r\n", b"\0\x1d" + bytes(29)):
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            writer.write(data)
            with suppress(ConnectionError):
                async with asyncio.timeout(30):
                    await reader.read()
            writer.close()
        assert errors == []

    serve(test, tls_settings(tmp_path, authority, handshake_s=0.3), lambda: view(ZONES))


def test_connection_with_transfer_is_not_idle() -> None:
    """RFC 7766 section 6.2.3."""

    def zone() -> Messages:
        while True:
            yield bytes(1000)

    async def run() -> None:
        listeners = StreamListeners(
            StreamSettings(connections_max=2),
            lambda frame, *_client: zone() if frame == b"zone" else frame,
            lambda _change: None,
        )
        bound = open_stream(read_address("127.0.0.1:0"))
        port = bound.getsockname()[1]
        await listeners.listen(bound, None)
        transfer, transfer_writer = await asyncio.open_connection("127.0.0.1", port)
        transfer_writer.write(framed(b"zone"))
        await transfer.readexactly(10_000)
        other, other_writer = await asyncio.open_connection("127.0.0.1", port)
        other_writer.write(framed(bytes(20)))
        await other.readexactly(22)
        await transfer.readexactly(1_000_000)
        _, third = await asyncio.open_connection("127.0.0.1", port)
        assert await is_closed(other)
        await transfer.readexactly(1_000_000)
        for writer in (transfer_writer, other_writer, third):
            writer.close()
        await listeners.stop()

    asyncio.run(run())


def use_table(server: DnsServer) -> AnswerTable:
    """Let the server answer TCP queries from an answer table, which the caller must keep alive."""
    table = AnswerTable(server.view().zones)
    reader = StreamReader()
    reader.use_table(table.writer.heap.buffer)
    server.streams.answer_prepared = reader.answer_stream
    return table


def test_each_query_gets_its_response_from_table_or_zones() -> None:
    """RFC 7766 section 7: responses may have another order."""

    async def test(server: DnsServer, host: str, port: int) -> None:
        table = use_table(server)
        reader, writer = await asyncio.open_connection(host, port)
        kinds = [query("www.example. A"), query("big.example. TXT"), query("no.example. A", use_edns=0)]
        choice = random.Random(5)
        packets = [number.to_bytes(2, "big") + choice.choice(kinds)[2:] for number in range(3000)]
        data = b"".join(map(framed, packets))
        places = sorted(choice.randrange(len(data)) for _ in range(20))
        for start, end in itertools.pairwise((0, *places, len(data))):
            writer.write(data[start:end])
            await asyncio.sleep(0)
        writer.write_eof()
        for _ in packets:
            response = await read_frame(reader)
            asked = packets[int.from_bytes(response[:2], "big")]
            packets[int.from_bytes(response[:2], "big")] = b""
            assert asked[12:20] == response[12:20]
            assert len(response) > 20_000 or b"big" not in asked
        assert await reader.read() == b""
        assert 0 < server.counters.queries["tcp", "TXT"] == sum(server.counters.queries.values())
        del table

    serve(test)


def test_nothing_is_written_to_closed_connection(caplog: pytest.LogCaptureFixture) -> None:
    """Asyncio would log it, so clients could fill the disk."""

    async def test(server: DnsServer, host: str, port: int) -> None:
        _, writer = await asyncio.open_connection(host, port)
        writer.write(framed(b"") + framed(query("www.example. A")) * 100)
        await until(lambda: server.counters.connections_closed == 1)
        writer.close()

    serve(test)
    assert caplog.records == []


def test_client_that_does_not_read_gets_no_more_from_table() -> None:
    async def test(server: DnsServer, host: str, port: int) -> None:
        table = use_table(server)
        _, writer = await asyncio.open_connection(host, port)
        writer.write(framed(query("www.example. A")) * 500_000)
        with suppress(ConnectionError):
            await writer.drain()
        await until(lambda: server.counters.connections_closed == 1)
        del table

    serve(test, DnsSettings(("127.0.0.1:0",), stream=StreamSettings(idle_s=0.5)))


def test_address_with_most_connections_loses_one_first() -> None:
    async def test(server: DnsServer, host: str, port: int) -> None:
        reader, other_writer = await asyncio.open_connection(host, port, local_addr=("127.0.0.3", 0))
        half_sent = []
        for _ in range(4 * CONNECTIONS_MAX):
            half_sent.append(await asyncio.open_connection(host, port, local_addr=("127.0.0.2", 0)))
            half_sent[-1][1].write(b"\0\x20half")
        await until(lambda: server.counters.connections_closed == 3 * CONNECTIONS_MAX + 1)
        other_writer.write(framed(query("www.example. A")))
        assert await read_frame(reader)
        for writer in (other_writer, *(each for _, each in half_sent)):
            writer.close()

    serve(test, DnsSettings(("127.0.0.1:0",), stream=StreamSettings(connections_max=CONNECTIONS_MAX)))


def test_failed_tls_handshake_frees_buffers(tmp_path: Path) -> None:
    """Without the garbage collector, which may run much later."""

    async def test(server: DnsServer, *_: object) -> None:
        port = read_address(server.tls_addresses[0]).port
        for data in (b"", b"GET / HTTP/1.1\r\n\r\n"):
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            writer.write(data)
            writer.write_eof()
            with suppress(ConnectionError):
                await reader.read()
            writer.close()
        await until(lambda: not any(isinstance(each, TlsProtocol) for each in gc.get_objects()))

    gc.collect()
    gc.disable()
    try:
        serve(test, tls_settings(tmp_path, trustme.CA()), lambda: view(ZONES))
    finally:
        gc.enable()


def test_tls_transport_is_usable_after_the_client_has_hung_up(tmp_path: Path) -> None:
    """The HTTP server closes the transport of a client that is gone, and then asks what is left to send."""
    authority = trustme.CA()
    context = server_context(tmp_path, authority, "ns1.example")

    async def count_unsent_bytes() -> int:
        loop = asyncio.get_running_loop()
        hung_up = loop.create_future()

        class Server(asyncio.Protocol):
            def open(self, _transport: asyncio.Transport) -> bool:
                return True

            def forget(self) -> None:
                pass

            def connection_made(self, transport: asyncio.BaseTransport) -> None:
                self.transport = transport

            def connection_lost(self, _exc: Exception | None) -> None:
                hung_up.set_result(self.transport)

        async with await loop.create_server(
            lambda: TlsProtocol(Server(), context, 30), "127.0.0.1", 0
        ) as server:
            address = server.sockets[0].getsockname()
            _, writer = await asyncio.open_connection(
                *address, ssl=client_context(authority), server_hostname="ns1.example"
            )
            writer.close()
            transport = await hung_up
            await writer.wait_closed()
        transport.close()
        return int(transport.get_write_buffer_size())

    assert asyncio.run(count_unsent_bytes()) == 0
