"""DNS over TCP and TLS (RFC 7766, RFC 7858)."""

import asyncio
import contextlib
import socket
import ssl
from collections import Counter, OrderedDict
from collections.abc import Awaitable, Callable, Coroutine, Generator
from dataclasses import dataclass
from typing import TYPE_CHECKING

from node.dns.time_share import TimeShare
from node.dns.worker.backlog import stream_flow
from node.util.addresses import read_plain
from node.util.timers import next_period
from node.util.tls import TlsProtocol

if TYPE_CHECKING:  # the TCP worker imports this module, and only the standard library
    from node.dns.query_types import Transport

_HEADER_BYTES = 12
_FRAMES_PER_TURN = 32
"""Messages, or groups of messages from the answer table, that one connection gets before others are served."""
_UNSENT_BYTES_MAX = 256 * 1024
"""Reading stops while the client has more unread data than this."""
_SWEEP_S = 1.0
_LATER_MAX = 32
"""Reading stops while a connection has this number of pending responses."""

Messages = Generator[bytes]
Answer = Callable[[bytes, str, "Transport"], bytes | Awaitable[bytes | None] | Messages | None]
"""Returns the response to a message from an IP address: at once, later, as many messages, or None."""
AnswerPrepared = Callable[[bytearray, bytes, "Transport"], tuple[int, bytes]]
"""Answers the first messages of a stream from the answer table; returns their size and the responses, 0 for none."""


@dataclass(frozen=True, slots=True)
class StreamSettings:
    """Limits on connections, for all listening addresses together."""

    connections_max: int = 500
    """Above this, the server closes the least recently used connection of the network with the most connections."""
    idle_s: float = 10.0
    """Maximum time without a complete message, or without the client reading responses."""
    lifetime_s: float = 600.0
    handshake_s: float = 5.0


class StreamListeners:
    """All listening TCP sockets and their connections."""

    def __init__(
        self,
        settings: StreamSettings,
        answer: Answer,
        on_change: Callable[[int], None],
        share: TimeShare | None = None,
    ) -> None:
        self.share = share or TimeShare()
        self.settings = settings
        self.answer = answer
        self.answer_prepared: AnswerPrepared | None = None
        """Used before ``answer``, if set."""
        self.new_connection: Callable[[Transport], StreamConnection] = lambda over: StreamConnection(self, over)
        self.on_change = on_change
        """Called with +1 for an opened connection, -1 for a closed one."""
        self.connections: OrderedDict[StreamConnection, None] = OrderedDict()
        """The open connections, the least recently used first."""
        self._servers: list[asyncio.Server] = []
        self._sweeper: asyncio.Task[None] | None = None

    async def listen(self, bound: socket.socket, tls: ssl.SSLContext | None) -> None:
        """Accept connections from a listening socket."""

        def accepted() -> asyncio.BaseProtocol:
            if tls is None:
                return self.new_connection("tcp")
            return TlsProtocol(self.new_connection("tls"), tls, self.settings.handshake_s)

        self._servers.append(await asyncio.get_running_loop().create_server(accepted, sock=bound))
        if self._sweeper is None:
            self._sweeper = asyncio.create_task(self._sweep())

    async def stop(self) -> None:
        for server in self._servers:
            server.close()
        if self._sweeper is not None:
            self._sweeper.cancel()
            await asyncio.gather(self._sweeper, return_exceptions=True)
        for connection in list(self.connections):
            connection.abort()

    def opened(self, connection: "StreamConnection") -> None:
        """Register a connection, and close another one if there are too many."""
        self.connections[connection] = None
        self.on_change(1)
        if len(self.connections) > self.settings.connections_max:
            counts = Counter(other.network for other in self.connections)
            most = max(counts.values())
            next(other for other in self.connections if counts[other.network] == most).abort()

    def closed(self, connection: "StreamConnection") -> None:
        if connection in self.connections:
            del self.connections[connection]
            self.on_change(-1)

    def used(self, connection: "StreamConnection") -> None:
        if connection in self.connections:
            self.connections.move_to_end(connection)

    async def _sweep(self) -> None:
        while True:
            await next_period(_SWEEP_S)
            now = asyncio.get_running_loop().time()
            for connection in list(self.connections):
                if connection.is_over(now):
                    connection.abort()


class StreamConnection(asyncio.Protocol):
    """One client. It answers a limited number of messages per turn, so that no client delays the others."""

    def __init__(self, listeners: StreamListeners, over: "Transport") -> None:
        self.listeners = listeners
        self.over = over
        self.transport: asyncio.Transport | None = None
        self.address = ""
        self.packed_address = b""
        self.pending = bytearray()
        self.is_answering = False
        """The next turn of ``_answer_some`` is scheduled."""
        self.queued: bytes | None = None
        """The message that waits for its share of the time; reading stops until then."""
        self.is_unread = False
        """The client has too many responses left to read."""
        self.has_ended = False
        """No more messages will come."""
        self.may_write = asyncio.Event()
        self.may_write.set()
        self.later: set[asyncio.Future[None]] = set()
        """Pending responses; they may be sent in any order (RFC 7766 section 7)."""
        self.loop = asyncio.get_running_loop()
        self.opened_at = self.used_at = self.loop.time()

    def open(self, transport: asyncio.Transport) -> bool:
        """Register the connection; with TLS this is before the handshake, which needs resources, too."""
        self.transport = transport
        peer = transport.get_extra_info("peername")
        if peer:  # else it was reset before it was accepted
            self.address = peer[0]
            self.packed_address = read_plain(self.address).packed
        self.listeners.opened(self)
        return True

    @property
    def network(self) -> bytes:
        """The IPv4 address, or the IPv6 /64 network, all of which one client can use (RFC 6177)."""
        return self.packed_address[:8]

    @property
    def is_queued(self) -> bool:
        return self.queued is not None

    def forget(self) -> None:
        self.listeners.closed(self)

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        if self.transport is None:
            self.open(transport)
        self.transport = transport
        transport.set_write_buffer_limits(high=_UNSENT_BYTES_MAX)

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002 - asyncio's signature
        self.transport = None
        # The connection may still wait for its turn, and no longer counts for ``connections_max``.
        self.queued, self.pending = None, bytearray()
        self.may_write.set()
        for task in self.later:
            task.cancel()
        self.forget()

    def data_received(self, data: bytes) -> None:
        self.pending += data
        self.proceed()

    def eof_received(self) -> bool:
        """Answer all messages received so far, then close."""
        self.has_ended = True
        return self.is_answering or self.is_queued or bool(self.later)

    def pause_writing(self) -> None:
        """Stop reading while the client does not read."""
        self.is_unread = True
        self.may_write.clear()
        self._set_reading()

    def resume_writing(self) -> None:
        """Continue when the client has read."""
        self.is_unread = False
        self.may_write.set()
        self._set_reading()
        self.proceed()

    def is_over(self, now: float) -> bool:
        """Say whether the connection is idle or open for too long."""
        settings = self.listeners.settings
        is_old = now - self.opened_at > settings.lifetime_s and not self.later
        return now - self.used_at > settings.idle_s or is_old

    def abort(self) -> None:
        self.forget()
        if self.transport is not None:
            self.transport.abort()

    def proceed(self) -> None:
        """Answer the messages that wait, unless the next turn does it anyway."""
        if not self.is_answering:
            self._answer_some()

    def _must_wait(self) -> bool:
        return self.is_unread or self.is_queued or len(self.later) >= _LATER_MAX

    def _answer_some(self) -> None:
        """Answer some messages; the rest waits for the next turn, and reading stops until then."""
        self.is_answering = False
        for _ in range(_FRAMES_PER_TURN):
            if self.transport is None or self.transport.is_closing():
                return
            if self._must_wait():
                self._set_reading()
                return
            if self._answer_prepared():
                continue
            frame = self._next_frame()
            if frame is None:
                self._close_when_done()
                self._set_reading()
                return
            self._accept(frame)
        self.is_answering = True
        self._set_reading()
        self.loop.call_soon(self._answer_some)

    def _answer_prepared(self) -> bool:
        """Answer the next messages from the answer table; return whether there were any."""
        if self.listeners.answer_prepared is None:
            return False
        answered, responses = self.listeners.answer_prepared(self.pending, self.packed_address, self.over)
        if not answered:
            return False
        del self.pending[:answered]
        self.note_use()
        assert self.transport is not None
        self.transport.write(responses)
        return True

    def _next_frame(self) -> bytes | None:
        """Return the next complete message, or None."""
        if len(self.pending) < 2:
            return None
        end = 2 + int.from_bytes(self.pending[:2], "big")
        if len(self.pending) < end:
            return None
        frame = bytes(self.pending[2:end])
        del self.pending[:end]
        return frame

    def note_use(self) -> None:
        self.used_at = self.loop.time()
        self.listeners.used(self)

    def _accept(self, frame: bytes) -> None:
        """Let a message that the table does not answer wait for its turn."""
        self.note_use()
        self.queued = frame
        self.listeners.share.submit(stream_flow(frame, self.network), self._take_turn)

    def _take_turn(self) -> None:
        frame = self.queued
        self.queued = None
        if frame is not None and self.transport is not None and not self.transport.is_closing():
            self._answer(frame)
            self.proceed()

    def _answer(self, frame: bytes) -> None:
        self.note_use()
        answer = self.listeners.answer(frame, self.address, self.over)
        if self.transport is None:
            return
        if isinstance(answer, bytes):
            self._write(answer)
        elif isinstance(answer, Generator):
            self._run_later(self._write_all(answer))
        elif answer is not None:
            self._run_later(self._write_later(answer))
        elif len(frame) < _HEADER_BYTES:
            self.transport.close()  # not DNS

    def _run_later(self, work: Coroutine[None, None, None]) -> None:
        task = self.loop.create_task(work)
        self.later.add(task)
        task.add_done_callback(self._finished)

    async def _write_later(self, answer: Awaitable[bytes | None]) -> None:
        packet = await answer
        if packet is not None:
            self._write(packet)

    async def _write_all(self, messages: Messages) -> None:
        """Write a transfer at the client's speed; other clients are served between messages."""
        with contextlib.closing(messages):
            for message in messages:
                await self.may_write.wait()
                if self.transport is None:
                    return
                self._write(message)
                self.note_use()
                await asyncio.sleep(0)

    def _write(self, packet: bytes) -> None:
        if self.transport is not None:
            self.transport.write(len(packet).to_bytes(2, "big") + packet)

    def _finished(self, task: asyncio.Future[None]) -> None:
        self.later.discard(task)
        self.proceed()

    def _close_when_done(self) -> None:
        if self.has_ended and not self.later and not self.is_answering and self.transport is not None:
            self.transport.close()

    def _set_reading(self) -> None:
        if self.transport is None or self.transport.is_closing():
            return
        # With nothing else to read, a queued message saves the two system calls to stop and to start reading.
        is_only_queued = self.is_queued and not (self.pending or self.is_unread)
        if self.is_answering or (self._must_wait() and not is_only_queued):
            self.transport.pause_reading()
        else:
            self.transport.resume_reading()
