"""One connection between two nodes.

Before authentication there are a deadline and a limit for small frames, and no message is delivered. If two
nodes have several connections, the node whose name sorts first chooses one with a ``USE`` frame. Until then
the other node delivers no messages from it.
"""

import asyncio
import socket
import time
from collections import deque
from typing import TYPE_CHECKING, Any, Final

from raft.errors import Refusal
from raft.frames import FRAME_BYTES_MAX, TAG_BYTES, BadFrame, FrameReader, decode_message, frame
from raft.handshake import Established, Handshake, refusal_payload
from raft.tls import refusal_of

if TYPE_CHECKING:
    from raft.transport import SecureTransport

HANDSHAKE_MAX_S: Final = 3.0
BACKLOG_BYTES_MAX: Final = 64 * 1024 * 1024
"""A connection with more unsent bytes is closed."""
_UNSENT_BYTES: Final = 64 * 1024
"""Bulk messages wait while more is not sent, here and in the kernel. A link of 10 Mbit/s sends so much in 50 ms, and
heartbeats wait for it."""

_MESSAGE: Final = b"\0"
_PING: Final = b"\1"
_USE: Final = b"\2"
_REFUSED: Final = b"\3"
_TLS_RECORD: Final = b"\x16\x03"
PART_RECEIVED: Final = {"type": "part_received"}
"""The owner gets this instead of a message while a long one arrives,"""
_PART_EVERY_S: Final = 0.05
"""at most so often."""


class Connection(asyncio.Protocol):
    """``dialled`` is the name of the node dialled, None for a connection accepted from ``address``."""

    def __init__(
        self, owner: "SecureTransport", loop: asyncio.AbstractEventLoop, *, dialled: str | None, address: str
    ) -> None:
        self.dialled = dialled
        self.address = address
        self.established: Established | None = None
        self.chosen = False
        self.closed = False
        self.heard_at = time.monotonic()
        self.transport: asyncio.Transport | None = None
        self.making: asyncio.Future[None] | None = None
        """The task that creates the transport of an accepted connection."""
        self._owner = owner
        self._loop = loop
        self._is_first_data = True
        self._handshake: Handshake | None = None
        self._reader = FrameReader()
        self._received_at = time.monotonic()
        """When the owner got the last message or a part of one."""
        self._outbox: list[bytes] = []
        self._outbox_bytes = 0
        self._bulk: deque[bytes] = deque()
        self._bulk_bytes = 0
        self._flush_planned = self._has_sent = False
        self._deadline = loop.call_later(HANDSHAKE_MAX_S, self._on_timeout)

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        self.transport = transport
        if self.closed:
            transport.abort()
            return
        transport.set_write_buffer_limits(high=_UNSENT_BYTES)
        transport.get_extra_info("socket").setsockopt(
            socket.IPPROTO_TCP, socket.TCP_NOTSENT_LOWAT, _UNSENT_BYTES
        )
        try:
            self._handshake = self._owner.handshake(self)
        except Refusal as refusal:
            self.refuse(refusal)
            return
        if self.dialled is not None:
            transport.write(frame(self._handshake.start()))

    def data_received(self, data: bytes) -> None:
        """Handle received bytes; invalid ones end the connection."""
        if self.closed:
            return
        try:
            self._check_first(data)
            for payload in self._reader.feed(data):
                self._take(payload)
        except BadFrame as error:
            self.refuse(Refusal("bad-frame", str(error)))
        except Refusal as refusal:
            self.refuse(refusal)
        if self.established is not None:
            self.heard_at = time.monotonic()
            if self._reader.is_incomplete and self.heard_at - self._received_at > _PART_EVERY_S:
                self._receive(PART_RECEIVED)

    def _receive(self, message: dict[str, Any]) -> None:
        self._received_at = time.monotonic()
        if self.chosen and not self.closed:
            self._owner.message_received(self, message)

    def connection_lost(self, exc: Exception | None) -> None:
        """Notify the owner. If a dialled node closes before the handshake, it has refused this one."""
        if not self.closed and self.dialled is not None and self.established is None:
            refusal = refusal_of(exc) if exc is not None else None
            self._owner.refused(self, refusal or Refusal("closed", ""))
        self._end()

    def resume_writing(self) -> None:
        """Continue with bulk messages that waited for the socket."""
        self._plan_flush()

    def send(self, message: bytes, *, bulk: bool = False) -> bool:
        """Send an encoded message in order; bulk messages wait for all others. False if the connection is closed."""
        if self.closed:
            return False
        if bulk:
            self._bulk.append(message)
            self._bulk_bytes += len(message)
            self._plan_flush()
        else:
            self._has_sent = True
            self._put(_MESSAGE + message)
        if self.backlog_bytes > BACKLOG_BYTES_MAX:
            self.refuse(Refusal("backlog", f"{self.backlog_bytes} bytes wait"))
        return not self.closed

    def ping(self) -> None:
        """Send a sign of life, unless a message was one since the last call."""
        if not self._has_sent:
            self._put(_PING)
        self._has_sent = False

    def choose(self) -> None:
        """Use this connection, and notify the peer."""
        self.chosen = True
        self._deadline.cancel()
        self._put(_USE)

    @property
    def backlog_bytes(self) -> int:
        waiting = self.transport.get_write_buffer_size() if self.transport is not None else 0
        return waiting + self._bulk_bytes + self._outbox_bytes

    @property
    def peer(self) -> str | None:
        """Name of the peer, authenticated or dialled."""
        return self.established.peer.node if self.established is not None else self.dialled

    def close(self, refusal: Refusal | None = None) -> None:
        """Close the connection and send the reason."""
        if self.transport is not None and not self.closed:
            if refusal is not None and not refusal.by_peer:
                self._tell(refusal)
            self._flush()
            if self.transport.get_write_buffer_size():
                self.transport.abort()
            else:
                self.transport.close()
        self._end()

    def refuse(self, refusal: Refusal) -> None:
        if not self.closed:
            self._owner.refused(self, refusal)
            if self.transport is None:
                self.abort()
            else:
                self.close(refusal)

    def abort(self) -> None:
        if self.transport is not None:
            self.transport.abort()
        elif self.making is not None:
            self.making.cancel()
        self._end()

    def _tell(self, refusal: Refusal) -> None:
        assert self.transport is not None
        if self.established is None:
            self.transport.write(frame(refusal_payload(refusal)))
        else:
            self._put(_REFUSED + refusal.code.encode())

    def _check_first(self, data: bytes) -> None:
        if self._is_first_data and data.startswith(_TLS_RECORD):
            raise Refusal("tls", "")
        self._is_first_data = False

    def _take(self, payload: bytes) -> None:
        if self.closed:
            return
        if self.established is None:
            self._take_handshake(payload)
            return
        opened = self.established.decrypt(payload)
        kind = opened[:1]
        if kind == _MESSAGE:
            self._receive(decode_message(memoryview(opened)[1:]))
        elif opened == _USE:
            self.chosen = True
            self._deadline.cancel()
            self._owner.use_chosen(self)
        elif kind == _REFUSED:
            raise Refusal.from_peer(opened[1:])
        elif opened != _PING:
            raise BadFrame(f"a frame of unknown kind {kind.hex()}")

    def _take_handshake(self, payload: bytes) -> None:
        assert self._handshake is not None
        assert self.transport is not None
        reply = self._handshake.receive(payload)
        for answer in reply.payloads:
            self.transport.write(frame(answer))
        if reply.established is not None:
            self.established = reply.established
            self._reader.frame_bytes_max = FRAME_BYTES_MAX + TAG_BYTES + len(_MESSAGE)
            self._owner.handshake_done(self)

    def _put(self, payload: bytes) -> None:
        assert self.established is not None
        if not self.closed:
            sealed = frame(self.established.encrypt(payload))
            self._outbox.append(sealed)
            self._outbox_bytes += len(sealed)
            self._plan_flush()

    def _plan_flush(self) -> None:
        if not self._flush_planned:
            self._flush_planned = True
            self._loop.call_soon(self._flush)

    def push(self) -> None:
        """Write all buffered messages now with one system call, not at the end of the loop's turn."""
        if self._outbox and not self.closed and self.transport is not None:
            self.transport.write(b"".join(self._outbox))
            self._outbox.clear()
            self._outbox_bytes = 0

    def _flush(self) -> None:
        """Write buffered messages, then a bulk message if the socket takes it."""
        self._flush_planned = False
        if self.closed or self.transport is None:
            return
        self.push()
        if self._bulk and self.transport.get_write_buffer_size() <= _UNSENT_BYTES:
            message = self._bulk.popleft()
            self._bulk_bytes -= len(message)
            self._put(_MESSAGE + message)

    def _on_timeout(self) -> None:
        self.refuse(Refusal("timeout", f"{HANDSHAKE_MAX_S:g} s"))

    def _end(self) -> None:
        if not self.closed:
            self.closed = True
            self._deadline.cancel()
            self._owner.connection_closed(self)
