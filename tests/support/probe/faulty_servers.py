"""Servers that behave like broken ones."""

import asyncio
import contextlib
import re
import socket
import ssl
import struct
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path

PATIENCE_S = 30.0
"""The timeout of a probe that is not meant to time out, also on a busy machine."""

Reader = asyncio.StreamReader
Writer = asyncio.StreamWriter
Handler = Callable[[Reader, Writer], Awaitable[None]]


class FaultyServer:
    """The port of a server, the requests it got, and its open connections."""

    def __init__(self, handler: Handler) -> None:
        self.port = 0
        self.requests: list[bytes] = []
        self.open = 0
        self._rogue = handler

    async def serve(self, reader: Reader, writer: Writer) -> None:
        self.open += 1
        try:
            await self._rogue(reader, writer)
        except OSError, asyncio.IncompleteReadError, asyncio.CancelledError:
            pass  # the probe has gone, or the test has ended
        finally:
            self.open -= 1
            writer.transport.abort()


@asynccontextmanager
async def listening(
    handler: Handler, address: str = "127.0.0.1", tls: ssl.SSLContext | None = None, port: int = 0
) -> AsyncIterator[FaultyServer]:
    """Serve with the handler, on a free port unless one is given."""
    faulty_server = FaultyServer(handler)
    server = await asyncio.start_server(faulty_server.serve, address, port, ssl=tls)
    faulty_server.port = server.sockets[0].getsockname()[1]
    try:
        yield faulty_server
    finally:
        server.close()


async def read_head(reader: Reader) -> bytes:
    return await reader.readuntil(b"\r\n\r\n")


def responds(*pieces: bytes, pause_s: float = 0.0) -> Handler:
    """Read a request, send the pieces, close."""

    async def handler(reader: Reader, writer: Writer) -> None:
        await read_head(reader)
        for piece in pieces:
            writer.write(piece)
            await writer.drain()
            await asyncio.sleep(pause_s)
        writer.write_eof() if writer.can_write_eof() else None
        await reader.read()

    return handler


def responds_and_stays_open(*pieces: bytes) -> Handler:
    """Read a request, send the pieces, and keep the connection open."""

    async def handler(reader: Reader, writer: Writer) -> None:
        await read_head(reader)
        writer.write(b"".join(pieces))
        await reader.read()

    return handler


def responds_slowly(data: bytes, pause_s: float = 0.02) -> Handler:
    """Read a request, then send one byte at a time."""

    async def handler(reader: Reader, writer: Writer) -> None:
        await read_head(reader)
        for byte in data:
            writer.write(bytes((byte,)))
            await writer.drain()
            await asyncio.sleep(pause_s)

    return handler


def responds_endlessly(start: bytes, again: bytes) -> Handler:
    """Read a request, send ``start``, then ``again`` without end."""

    async def handler(reader: Reader, writer: Writer) -> None:
        await read_head(reader)
        writer.write(start)
        while True:
            writer.write(again)
            await writer.drain()
            await asyncio.sleep(0)  # drain alone gives nobody else a turn

    return handler


async def never_answers(reader: Reader, writer: Writer) -> None:
    await reader.read()


async def closes_at_once(reader: Reader, writer: Writer) -> None:
    writer.close()


async def resets_at_once(reader: Reader, writer: Writer) -> None:
    reset(writer)


async def resets_after_request(reader: Reader, writer: Writer) -> None:
    await read_head(reader)
    reset(writer)


def reset(writer: Writer) -> None:
    """Close the connection with RST instead of FIN."""
    endpoint = writer.get_extra_info("socket")
    endpoint.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    writer.transport.abort()


def responds_by_line(banner: bytes = b"", replies: dict[bytes, bytes] | None = None) -> Handler:
    """Send the banner, then the reply to each line."""

    async def handler(reader: Reader, writer: Writer) -> None:
        writer.write(banner)
        while line := await reader.readline():
            writer.write((replies or {}).get(line, b"-ERR\r\n"))

    return handler


@contextlib.contextmanager
def full_backlog():
    """Listen with a full backlog: connections are neither accepted nor refused."""
    with contextlib.ExitStack() as stack:
        listener = stack.enter_context(socket.socket())
        listener.bind(("127.0.0.1", 0))
        listener.listen(0)
        for _ in range(3):
            client = stack.enter_context(socket.socket())
            client.setblocking(False)
            client.connect_ex(listener.getsockname())
        yield listener.getsockname()[1]


def server_tls(certificate, max_version: ssl.TLSVersion = ssl.TLSVersion.MAXIMUM_SUPPORTED) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    certificate.configure_cert(context)
    context.maximum_version = max_version
    return context


def descriptors() -> int:
    return len(list(Path("/proc/self/fd").iterdir()))


async def eventually(condition: Callable[[], bool], timeout_s: float = PATIENCE_S) -> None:
    deadline = time.monotonic() + timeout_s
    while not condition():
        assert time.monotonic() < deadline, "it did not happen in time"
        await asyncio.sleep(0.005)


def timeout_for(evidence: str) -> float:
    """Return the timeout in seconds that an expected evidence text mentions.

    For example, "no answer within 400 ms" gives 0.4. A text without a timeout gives ``PATIENCE_S``.
    """
    named = re.search(r"within (\d+) ms", evidence)
    return int(named[1]) / 1000 if named else PATIENCE_S
