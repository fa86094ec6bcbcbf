"""The TCP worker: a process that accepts all TCP and TLS connections and answers from the answer table.

It relays other messages to the main process, on a stream of its own for each client. It ends with the main process.
"""

import asyncio
import contextlib
import mmap
import os
import socket
import ssl
import time
import traceback
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from node.certificates.files import BadCertificate, CertificateFiles
from node.certificates.server import Certificate
from node.dns.server.tcp import StreamConnection, StreamListeners, StreamSettings
from node.dns.table import layout
from node.dns.table.shared_memory import MappedTable
from node.dns.time_share import SHARE, TimeShare
from node.dns.worker import expiry, ipc, sandbox, stats
from node.dns.worker.native import StreamReader
from node.dns.worker.policy import from_row
from node.stats.memory import TCP_LINE, CaptureMemory

if TYPE_CHECKING:
    from node.dns.query_types import Transport

READER = layout.READERS_MAX - 1
"""The TCP worker's number among the readers of the table."""
TRANSPORTS = ("tcp", "tls")
"""The transports, in the order of their lines of counters."""
RELAY_S = 0.0003
"""Estimated seconds that the main process needs to accept and close a relay."""
_RELAY_SHARE = 0.75 * SHARE
"""New relays must leave the main process time for messages."""


class _Relay(asyncio.Protocol):
    """The stream to the main process for one client.

    If the client or the main process reads too slowly, the worker pauses reading from the other one.
    """

    def __init__(self, client: "_Client", first: bytes) -> None:
        self._client = client
        self._first = first
        self._received = bytearray()
        self.transport: asyncio.Transport | None = None
        self.is_full = True
        """Whether further messages must wait: the stream is not connected yet, or its write buffer is full."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self.transport = transport
        transport.write(self._first)
        self.resume_writing()

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002 - asyncio's signature
        # After a second close(), asyncio's TLS transport ignores abort(), and the socket could stay open forever.
        if self._client.transport is not None and not self._client.transport.is_closing():
            self._client.transport.close()

    def pause_writing(self) -> None:
        self.is_full = True

    def resume_writing(self) -> None:
        self.is_full = False
        self._client.proceed()

    def data_received(self, data: bytes) -> None:
        """Pass on whole messages only: responses from the table go between them."""
        self._received += data
        end = 0
        # Each message starts with its size in two bytes (RFC 1035 section 4.2.2).
        while (after := end + 2 + int.from_bytes(self._received[end : end + 2])) <= len(self._received):
            end = after
        if end and self._client.transport is not None and self.transport is not None:
            self._client.note_use()
            self._client.transport.write(bytes(self._received[:end]))
            if self._client.is_unread:
                self.transport.pause_reading()
        del self._received[:end]


class _Client(StreamConnection):
    """A connection that relays what the table does not answer."""

    def __init__(
        self, listeners: StreamListeners, over: "Transport", link: socket.socket, must_fail: Callable[[], bool]
    ) -> None:
        """``must_fail`` says whether neither the table nor the main process can answer."""
        super().__init__(listeners, over)
        self._must_fail = must_fail
        self._link = link
        self._relay: _Relay | None = None

    @property
    def _to_main(self) -> asyncio.Transport | None:
        return None if self._relay is None else self._relay.transport

    def _must_wait(self) -> bool:
        return super()._must_wait() or (self._relay is not None and self._relay.is_full)

    def _accept(self, frame: bytes) -> None:
        """Relay a message to the main process.

        A message that has to open the relay first waits for its turn in this worker. Later messages are passed on
        at once, because the main process has its own queue.
        """
        if self._to_main is None:
            super()._accept(frame)
        else:
            self._answer(frame)

    def _answer(self, frame: bytes) -> None:
        self.note_use()
        if self._must_fail():
            if self.transport is not None and expiry.is_query(frame):
                response = expiry.servfail(frame)
                self.transport.write(len(response).to_bytes(2) + response)
            return
        data = len(frame).to_bytes(2) + frame
        if self._to_main is not None:
            self._to_main.write(data)
            return
        self.listeners.share.add_cost(RELAY_S)
        try:
            ours, theirs = socket.socketpair()
            with theirs:
                fields = {"address": self.address, "over": self.over}
                ipc.send_json(self._link, ipc.QUESTION, fields, [theirs.fileno()])
        except OSError:  # too many clients wait for the main process
            self.abort()
            return
        self._relay = _Relay(self, data)
        self._run_later(self._connect(self._relay, ours))

    async def _connect(self, relay: _Relay, stream: socket.socket) -> None:
        await self.loop.connect_accepted_socket(lambda: relay, stream)

    def data_received(self, data: bytes) -> None:
        if not self.has_ended:
            super().data_received(data)

    def resume_writing(self) -> None:
        if self._to_main is not None:
            self._to_main.resume_reading()
        super().resume_writing()

    def eof_received(self) -> bool:
        self.has_ended = True
        self.proceed()
        return self.over == "tcp"  # TLS cannot be half closed

    def _close_when_done(self) -> None:
        """Only the main process knows when it has answered everything; then it closes the relay."""
        if self._to_main is None:
            super()._close_when_done()
        elif self.has_ended:
            self._to_main.write_eof()

    def is_over(self, now: float) -> bool:
        """Return whether the connection has been idle for too long.

        A connection that has exceeded its lifetime is also made to ignore further messages. It is not cut off, so
        that a running zone transfer can finish.
        """
        if now - self.opened_at > self.listeners.settings.lifetime_s:
            self.eof_received()
        return now - self.used_at > self.listeners.settings.idle_s

    def connection_lost(self, exc: Exception | None) -> None:
        super().connection_lost(exc)
        if self._to_main is not None:
            self._to_main.abort()
        self._relay = None


class _QuietCertificate(Certificate):
    def _log(self, problem: BadCertificate | None) -> None:
        """Log nothing, because the main process reads the same files and logs their problems."""


class _TcpWorker:
    def __init__(self, link: socket.socket) -> None:
        self._link = link
        self._reader = StreamReader()
        self._table: MappedTable | None = None
        self._heard_at = time.monotonic()
        """When the last message of the main process came."""
        self._certificate: Certificate | None = None

    async def run(self) -> None:
        """Handle messages until the main process ends."""
        has_messages = asyncio.Event()
        asyncio.get_running_loop().add_reader(self._link, has_messages.set)
        while await has_messages.wait():
            has_messages.clear()
            while (received := ipc.receive(self._link)) is not None:
                message, fds = received
                self._heard_at = time.monotonic()
                match message[:1]:
                    case ipc.POLICY:
                        self._reader.set_policy(from_row(ipc.read_fields(message)["policy"]))
                    case ipc.TABLE:
                        self._use_table(*fds)
                    case ipc.CERTIFICATE:
                        self._use_certificate(fds)
                    case ipc.SETUP:
                        await self._listen(ipc.read_fields(message), *fds)
                    case ipc.PING:
                        with contextlib.suppress(OSError):
                            self._link.send(ipc.PONG)
                    case _:
                        return

    def _use_certificate(self, fds: list[int]) -> None:
        """Load the certificate from copies of its files, because the sandbox blocks access to the originals."""
        files = CertificateFiles(*(ipc.PROC / f"self/fd/{fd}" for fd in fds))
        if self._certificate is None:
            self._certificate = _QuietCertificate(files)
        else:
            self._certificate.reload(files)
        for fd in fds:
            os.close(fd)

    def _use_table(self, table: int, epochs: int) -> None:
        self._table = MappedTable(table, epochs, READER)
        os.close(table)
        os.close(epochs)
        self._reader.use_table(self._table.buffer, self._table.epoch)

    def _answer_prepared(self, data: bytearray, address: bytes, over: "Transport") -> tuple[int, bytes]:
        table = self._table
        if table is None or not data or expiry.has_expired(table.words):
            return 0, b""
        return self._reader.answer_stream(data, address, over)

    def _must_fail(self) -> bool:
        is_main_silent = time.monotonic() - self._heard_at > expiry.MAIN_SILENT_S
        return is_main_silent and self._table is not None and expiry.has_expired(self._table.words)

    async def _listen(self, fields: dict[str, Any], counters: int, capture: int, *sockets: int) -> None:
        self._reader.use_capture(CaptureMemory(capture), TCP_LINE)
        lines = stats.Stats(mmap.mmap(counters, stats.BYTES))
        self._reader.counters = {over: lines.line(number) for number, over in enumerate(TRANSPORTS)}
        listeners = StreamListeners(
            StreamSettings(**fields["settings"]),
            answer=lambda *_: None,  # unused: ``_Client`` relays the message instead
            on_change=lambda _: None,
            share=TimeShare(_RELAY_SHARE),
        )
        self._reader.set_idle_timeout(listeners.settings.idle_s)
        listeners.answer_prepared = self._answer_prepared
        listeners.new_connection = lambda over: _Client(listeners, over, self._link, self._must_fail)
        contexts: dict[str, ssl.SSLContext | None] = {"tcp": None}
        if self._certificate is not None:
            contexts["tls"] = self._certificate.context
        missing = sandbox.enter(None, needs_open=self._certificate is not None)
        ipc.send_json(self._link, ipc.SANDBOX, missing, [])
        for over, fd in zip(fields["transports"], sockets, strict=True):
            await listeners.listen(socket.socket(fileno=fd), contexts[over])


def main(arguments: list[str]) -> int:
    """Run the worker. The argument is the version of the main process; standard input is the connection with it."""
    link = socket.socket(fileno=0)
    link.setblocking(False)
    try:
        if arguments != [ipc.version()]:
            raise ImportError("another version was installed; restart the node")  # noqa: TRY301
        asyncio.run(_TcpWorker(link).run())
    except Exception as error:
        link.send(ipc.FAILED + "".join(traceback.format_exception_only(error)).encode())
        while (unread := ipc.receive(link)) and unread[0]:
            pass  # with unread messages, the main process would get a reset instead of the reason
        return 70
    return 0
