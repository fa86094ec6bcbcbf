"""Sends queries and responses as dnstap (dnstap.info): Protocol Buffers in bidirectional Frame Streams.

The few fields are written here, as the collector has only the standard library.
"""

import contextlib
import os
import select
import socket
import struct
from collections.abc import Sequence
from functools import lru_cache
from typing import Literal

from node.stats.memory import RECORD, Ring
from node.util.addresses import socket_family

CONTENT_TYPE = b"protobuf:dnstap.Dnstap"
ACCEPT, START, STOP, READY, FINISH = range(1, 6)
"""The types of control frames."""
RETRY_S = 1.0
HANDSHAKE_S = 5.0
_CONTROL_BYTES_MAX = 512
_CHUNK_BYTES = 256 * 1024
"""Records are sent in chunks of this size. It exceeds the longest one: a query and a response of 64 KiB each."""

# A field starts with its number times 8, plus 0 for a varint, 2 for bytes with their size, or 5 for 32 bits.
_IDENTITY = b"\x0a"
_VERSION = b"\x12"
_MESSAGE = b"\x72"
_TYPE_IS_MESSAGE = b"\x78\x01"
_AUTH_QUERY = b"\x08\x01"
_AUTH_RESPONSE = b"\x08\x02"
_FAMILIES = {4: b"\x10\x01\x22\x04", 16: b"\x10\x02\x22\x10"}
"""``socket_family`` and the start of ``query_address``, by the size of the address."""
_PROTOCOLS = (b"\x18\x01", b"\x18\x02", b"\x18\x03")
"""``socket_protocol``: UDP, TCP and DOT."""
_QUERY_PORT = b"\x30"
_QUERY_SECONDS = b"\x40"
_QUERY_NANOSECONDS = b"\x4d"
_QUERY_MESSAGE = b"\x52"
_RESPONSE_SECONDS = b"\x60"
_RESPONSE_NANOSECONDS = b"\x6d"
_RESPONSE_MESSAGE = b"\x72"


@lru_cache(maxsize=8192)
def _varint(number: int) -> bytes:
    encoded = bytearray()
    while number > 127:
        encoded.append(number & 127 | 128)
        number >>= 7
    return bytes((*encoded, number))


def control_frame(type_: int) -> bytes:
    """Return a control frame; those of the handshake name the content type."""
    payload = type_.to_bytes(4)
    if type_ in (READY, ACCEPT, START):
        payload += struct.pack("!II", 1, len(CONTENT_TYPE)) + CONTENT_TYPE
    return struct.pack("!II", 0, len(payload)) + payload


def encode_frames(records: Sequence[bytes], identity: bytes, version: bytes) -> bytes:
    """Return an AUTH_QUERY for each record of a ring, and an AUTH_RESPONSE if it has one. Corrupt ones are left out."""
    envelope = _IDENTITY + _varint(len(identity)) + identity + _VERSION + _varint(len(version)) + version
    envelope += _TYPE_IS_MESSAGE + _MESSAGE
    frames: list[bytes] = []

    def add(*fields: bytes) -> None:
        message = b"".join(fields)
        size = _varint(len(message))
        frames.extend(((len(envelope) + len(size) + len(message)).to_bytes(4), envelope, size, message))

    for record in records:
        query_bytes, _, _, time_ns, port, _, protocol, _, _, _, width, address = RECORD.unpack_from(record)
        if width not in _FAMILIES or protocol >= len(_PROTOCOLS):
            continue
        client = _PROTOCOLS[protocol] + _FAMILIES[width] + address[:width]
        if port:
            client += _QUERY_PORT + _varint(port)
        seconds = _varint(time_ns // 10**9)
        nanoseconds = (time_ns % 10**9).to_bytes(4, "little")
        query = record[RECORD.size : RECORD.size + query_bytes]
        response = record[RECORD.size + query_bytes :]
        query_time = _QUERY_SECONDS + seconds + _QUERY_NANOSECONDS + nanoseconds
        add(_AUTH_QUERY, client, query_time, _QUERY_MESSAGE, _varint(len(query)), query)
        if response:
            response_time = _RESPONSE_SECONDS + seconds + _RESPONSE_NANOSECONDS + nanoseconds
            add(_AUTH_RESPONSE, client, response_time, _RESPONSE_MESSAGE, _varint(len(response)), response)
    return b"".join(frames)


class DnstapSender:
    """Empties rings into a connection, and connects again after an error. Only ``close`` waits.

    Records stay in their ring until they are sent. So a slow or absent receiver, or a killed collector, loses records
    only when a ring is full, where the writer counts them. A chunk that was sent in part is sent again.
    """

    def __init__(
        self, address: str | tuple[str, int], rings: Sequence[Ring], identity: str, version: str
    ) -> None:
        """``address`` is the path of a Unix socket, or an IP address and a port."""
        self._address = address
        self._rings = rings
        self._envelope = identity.encode(), version.encode()
        self._socket: socket.socket | None = None
        self._stage: Literal["connecting", "greeting", "sending"] = "connecting"
        self._deadline_s = 0.0
        """The time of the next connection, or the end of the time for the handshake."""
        self._received = b""
        self._unsent = memoryview(b"")
        self._sending: tuple[Ring, int] | None = None
        """The ring of the unsent frames, and the position after their records."""
        self._turn = 0
        self.error = ""
        """Why there is no connection; empty until the first attempt has failed."""

    def waits_for(self) -> tuple[int, int] | None:
        """Return the descriptor and the events of poll(2) after which ``proceed`` has work."""
        if self._socket is None:
            return None
        must_write = self._stage == "connecting" or self._unsent
        return self._socket.fileno(), select.POLLIN | (select.POLLOUT if must_write else 0)

    def proceed(self, now_s: float) -> bool:
        """Connect, or send about one chunk; return whether more could be sent at once."""
        try:
            if self._socket is None and now_s >= self._deadline_s:
                self._connect(now_s)
            if self._socket is not None and self._stage != "sending":
                self._shake_hands(self._socket, now_s)
            if self._socket is not None and self._stage == "sending":
                self._receive(self._socket)  # notices the receiver's end while there is nothing to send
                return self._send(self._socket)
        except OSError as error:
            self.error = error.strerror or str(error)
            self._disconnect()
            self._deadline_s = now_s + RETRY_S
        return False

    def close(self, timeout_s: float) -> None:
        """Finish the current chunk and end the stream; wait this long for the receiver at each step."""
        if self._socket is not None and self._stage == "sending":
            with contextlib.suppress(OSError):
                self._socket.settimeout(timeout_s)
                self._socket.sendall(bytes(self._unsent) + control_frame(STOP))
                self._release()
                self._socket.recv(_CONTROL_BYTES_MAX)  # FINISH
        self._disconnect()

    def _disconnect(self) -> None:
        if self._socket is not None:
            self._socket.close()
        self._socket, self._sending, self._unsent, self._received = None, None, memoryview(b""), b""

    def _connect(self, now_s: float) -> None:
        family = socket.AF_UNIX
        if not isinstance(self._address, str):
            family = socket_family(self._address[0])
        self._socket = socket.socket(family, socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        self._stage, self._deadline_s = "connecting", now_s + HANDSHAKE_S
        with contextlib.suppress(BlockingIOError):
            self._socket.connect(self._address)

    def _shake_hands(self, connection: socket.socket, now_s: float) -> None:
        if now_s > self._deadline_s:
            raise TimeoutError(f"no Frame Streams handshake within {HANDSHAKE_S:g} seconds")
        if self._stage == "connecting":
            if code := connection.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
                raise OSError(code, os.strerror(code))
            with contextlib.suppress(BlockingIOError):
                connection.sendall(control_frame(READY))
                self._stage = "greeting"
            return
        self._received += self._receive(connection)
        if len(self._received) < 12:
            return
        escape, size, type_ = struct.unpack_from("!III", self._received)
        if escape or size > _CONTROL_BYTES_MAX or type_ != ACCEPT:
            raise ConnectionError("the receiver does not speak Frame Streams")
        if len(self._received) < 8 + size:
            return
        # An ACCEPT without fields takes any content.
        if size > 4 and CONTENT_TYPE not in self._received:
            raise ConnectionError(f"the receiver does not accept {CONTENT_TYPE.decode()}")
        connection.sendall(control_frame(START))
        self._stage = "sending"
        self.error = ""

    def _receive(self, connection: socket.socket) -> bytes:
        try:
            data = connection.recv(_CONTROL_BYTES_MAX)
        except BlockingIOError:
            return b""
        if not data:
            raise ConnectionError("the receiver closed the connection")
        return data

    def _send(self, connection: socket.socket) -> bool:
        if self._sending is None and not self._take_chunk():
            return False
        with contextlib.suppress(BlockingIOError):
            self._unsent = self._unsent[connection.send(self._unsent) :]
        if self._unsent:
            return False
        self._release()
        return True

    def _take_chunk(self) -> bool:
        """Encode the oldest records of the next ring that has any; return False if none has."""
        for _ in self._rings:
            self._turn = (self._turn + 1) % len(self._rings)
            ring = self._rings[self._turn]
            records, position = ring.peek(_CHUNK_BYTES)
            if records:
                self._unsent = memoryview(encode_frames(records, *self._envelope))
                self._sending = (ring, position)
                return True
            ring.release(position)
        return False

    def _release(self) -> None:
        if self._sending is not None:
            ring, position = self._sending
            ring.release(position)
            self._sending = None
