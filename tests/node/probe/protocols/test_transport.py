"""Transports of probes, with and without TLS."""

import asyncio
import socket
import ssl

import pytest
import trustme

from node.probe.protocols.transport import REPEAT_S, TcpTransport, Tls, TlsTransport
from tests.support.ports import free_port
from tests.support.probe import faulty_servers
from tests.support.probe.faulty_servers import descriptors, eventually, listening


class RecordingProtocol(asyncio.Protocol):
    """Records the callbacks."""

    def __init__(self, request=b""):
        self.request = request
        self.received = bytearray()
        self.callbacks = []

    def connected(self):
        pass

    def connection_made(self, transport):
        self.callbacks.append("made")
        transport.write(self.request)

    def data_received(self, data):
        self.received += data

    def eof_received(self):
        self.callbacks.append("eof")

    def connection_lost(self, exc):
        self.callbacks.append(type(exc).__name__)


class Connector:
    """Connects with or without TLS."""

    def __init__(self, kind):
        self.context = self._tls = None
        if kind == "tls":
            authority = trustme.CA()
            self.context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            authority.issue_cert("www.example.test").configure_cert(self.context)
            trusting = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            authority.configure_trust(trusting)
            self._tls = Tls(trusting, "www.example.test")

    def connect(self, protocol, port):
        if self._tls is None:
            return TcpTransport(protocol, "127.0.0.1", port)
        return TlsTransport(protocol, "127.0.0.1", port, self._tls)


@pytest.fixture(name="connector", params=["plain", "tls"])
def _connector(request):
    return Connector(request.param)


def test_large_write_is_complete(connector):
    data = bytes(range(256)) * 40_000

    async def handler(reader, writer):
        got = await reader.readexactly(len(data) + 3)
        writer.write(b"same" if got == data + b"end" else b"different")
        await writer.drain()
        writer.write_eof()
        await reader.read()

    async def main():
        async with listening(handler, tls=connector.context) as server:
            protocol = RecordingProtocol(data)
            transport = connector.connect(protocol, server.port)
            await eventually(lambda: "made" in protocol.callbacks)
            transport.write(b"end")
            await eventually(lambda: len(protocol.callbacks) == 3)
            return protocol

    protocol = asyncio.run(main())
    assert bytes(protocol.received) == b"same"
    assert protocol.callbacks == ["made", "eof", "NoneType"]


def test_reset_is_reported_once(connector):
    async def main():
        async with listening(faulty_servers.resets_after_request, tls=connector.context) as server:
            protocol = RecordingProtocol(b"GET / HTTP/1.0\r\n\r\n")
            connector.connect(protocol, server.port)
            await eventually(lambda: len(protocol.callbacks) == 2)
            return protocol.callbacks

    assert asyncio.run(main()) == ["made", "ConnectionResetError"]


def test_refused_connection_is_reported(connector):
    async def main():
        protocol = RecordingProtocol()
        try:
            connector.connect(protocol, free_port())
        except ConnectionRefusedError:
            return ["ConnectionRefusedError"]
        await eventually(lambda: protocol.callbacks != [])
        return protocol.callbacks

    assert asyncio.run(main()) == ["ConnectionRefusedError"]


@pytest.mark.parametrize(
    "handler",
    [faulty_servers.never_answers, faulty_servers.closes_at_once, faulty_servers.responds_by_line(b"hello")],
)
def test_no_callbacks_after_abort(connector, handler):
    async def main():
        async with listening(handler, tls=connector.context) as server:
            await asyncio.sleep(0)
            before = descriptors()
            for wait_s in (0, 0, 0.002):
                protocol = RecordingProtocol()
                transport = connector.connect(protocol, server.port)
                await asyncio.sleep(wait_s)
                transport.abort()
                callbacks = list(protocol.callbacks)
                transport.write(b"ignored")
                await asyncio.sleep(0.01)
                assert protocol.callbacks == callbacks
                transport.abort()
            await eventually(lambda: server.open == 0)
            await eventually(lambda: descriptors() <= before)

    asyncio.run(main())


def test_lost_start_of_a_connection_is_repeated_within_the_timeout_of_a_check():
    """A full queue drops the first packet, as a lossy link does. The kernel repeats it after a second."""

    async def main():
        attempts = []

        class WatchedTransport(TcpTransport):
            def _connect(self):
                if attempts:
                    server.accept()[0].close()  # only now the queue has room
                attempts.append(self)
                super()._connect()

        with socket.create_server(("127.0.0.1", 0), backlog=0) as server:
            port = server.getsockname()[1]
            with socket.create_connection(("127.0.0.1", port)):
                protocol = RecordingProtocol()
                transport = WatchedTransport(protocol, "127.0.0.1", port)
                await eventually(lambda: protocol.callbacks != [])
                transport.abort()
                return protocol.callbacks, len(attempts)

    assert asyncio.run(main()) == (["made"], 2)
    assert 0.2 < REPEAT_S < 0.9
