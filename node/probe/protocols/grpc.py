"""Checks of the gRPC health service (grpc.health.v1).

The call needs little of HTTP/2 (RFC 9113): request headers are not compressed, and response headers are skipped, as the
message contains the serving status. A response without a message means an error or an unknown service.
"""

import asyncio
import struct

from node.health.check import Check
from node.probe.protocols.http_request import authority
from node.probe.protocols.tcp import CheckExchange, run_exchange
from node.probe.protocols.transport import Tls
from node.probe.result import ProbeFailed, Progress

_PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
_PATH = b"/grpc.health.v1.Health/Check"
_RECEIVED_BYTES_MAX = 64 * 1024
_FRAME_BYTES_MAX = 16_384
_DATA = 0
_HEADERS = 1
_RST_STREAM = 3
_SETTINGS = 4
_PING = 6
_GOAWAY = 7
_ACK = _END_STREAM = 0x1
_END_HEADERS = 0x4
_PADDED = 0x8
_STATUSES = ("UNKNOWN", "SERVING", "NOT_SERVING", "SERVICE_UNKNOWN")


async def probe_grpc(check: Check, host: str, address: str, tls: Tls | None, progress: Progress) -> str:
    """Call the health service; SERVING means up. Raises ``ProbeFailed`` or ``OSError``."""
    target = authority(host, check.port, 80 if tls is None else 443)
    call = build_call(check.grpc_service, target, is_secure=tls is not None)
    return await run_exchange(_GrpcExchange(call, progress), address, check.port, tls)


def build_call(service: str, host: str, *, is_secure: bool) -> bytes:
    """Return a whole call: preface, settings, header, message."""
    name = service.encode()
    # In Protocol Buffers, 0x0a introduces field 1 as a string. An empty string is left out.
    request = b"\x0a" + _varint(len(name)) + name if name else b""
    message = struct.pack(">BI", 0, len(request)) + request  # gRPC's prefix: not compressed, and the length
    # The static table of RFC 7541 has whole fields: 0x83 is ":method: POST", 0x86 and 0x87 are ":scheme: http" and
    # "https". The others are literals without indexing, for ":path", ":authority", "content-type" and "te".
    header = (
        (b"\x83\x87" if is_secure else b"\x83\x86")
        + b"\x04"
        + _string(_PATH)
        + b"\x01"
        + _string(host.encode())
        + b"\x0f\x10"
        + _string(b"application/grpc")
        + b"\x00"
        + _string(b"te")
        + _string(b"trailers")
    )
    frames = _frame(_SETTINGS, 0, 0) + _frame(_HEADERS, _END_HEADERS, 1, header)
    return _PREFACE + frames + _frame(_DATA, _END_STREAM, 1, message)


class GrpcReader:
    """Parses frames until the status is known."""

    def __init__(self) -> None:
        self.replies = bytearray()
        """Frames to send to the server."""
        self._buffer = bytearray()
        self._message = bytearray()
        self._received_bytes = 0
        self._has_settings = False

    def feed(self, data: bytes) -> str | None:
        """Parse more data; return the serving status, or None if it is not yet known. Raises ``ProbeFailed``."""
        self._received_bytes += len(data)
        if self._received_bytes > _RECEIVED_BYTES_MAX:
            raise ProbeFailed("answer is longer than 64 KiB")
        self._buffer += data
        # A frame begins with nine bytes: length (3), type, flags and stream (4); see RFC 9113 section 4.1.
        while len(self._buffer) >= 9:
            size = int.from_bytes(self._buffer[:3])
            kind = self._buffer[3]
            if size > _FRAME_BYTES_MAX or (not self._has_settings and kind != _SETTINGS):
                raise ProbeFailed("not an HTTP/2 answer")
            if len(self._buffer) < 9 + size:
                break
            self._has_settings = True
            flags = self._buffer[4]
            stream = int.from_bytes(self._buffer[5:9]) & 0x7FFFFFFF
            payload = bytes(self._buffer[9 : 9 + size])
            del self._buffer[: 9 + size]
            status = self._handle_frame(kind, flags, stream, payload)
            if status is not None:
                return status
        return None

    def _handle_frame(self, kind: int, flags: int, stream: int, payload: bytes) -> str | None:
        if kind in (_SETTINGS, _PING) and not flags & _ACK:
            self.replies += _frame(kind, _ACK, 0, payload if kind == _PING else b"")
        elif kind == _GOAWAY and int.from_bytes(payload[:4]) & 0x7FFFFFFF == 0:
            # With any other last stream, the server still answers our call on stream 1.
            raise ProbeFailed(f"server goes away (HTTP/2 error {int.from_bytes(payload[4:8])})")
        elif kind == _RST_STREAM and stream == 1:
            raise ProbeFailed(f"call reset (HTTP/2 error {int.from_bytes(payload[:4])})")
        elif kind == _DATA and stream == 1:
            if flags & _PADDED and payload:  # the first byte is the length of the padding at the end
                payload = payload[1 : len(payload) - payload[0]]
            self._message += payload
            return self._read_message()
        elif kind == _HEADERS and stream == 1 and flags & _END_STREAM:
            raise ProbeFailed("no answer from a health service")
        return None

    def _read_message(self) -> str | None:
        if len(self._message) < 5:
            return None
        is_compressed, size = struct.unpack_from(">BI", self._message)
        if is_compressed or size > _FRAME_BYTES_MAX:
            raise ProbeFailed("answer cannot be read")
        if len(self._message) < 5 + size:
            return None
        message = self._message[5 : 5 + size]
        # 0x08 introduces field 1 as a number; without the field, the status has its default of 0.
        number = message[1] if len(message) >= 2 and message[0] == 0x08 else 0
        return _STATUSES[number] if number < len(_STATUSES) else f"status {number}"


class _GrpcExchange(CheckExchange):
    """Sends the call and checks the status."""

    def __init__(self, call: bytes, progress: Progress) -> None:
        super().__init__(progress)
        self._call = call
        self._reader = GrpcReader()

    def begin(self, transport: asyncio.Transport) -> None:
        transport.write(self._call)

    def read(self, data: bytes) -> None:
        """Parse the data, and send the acknowledgements that HTTP/2 requires."""
        status = self._reader.feed(data)
        if status == "SERVING":
            self.succeed(status)
        elif status is not None:
            self.fail(status)
        elif self._reader.replies and self.transport is not None:
            self.transport.write(bytes(self._reader.replies))
            self._reader.replies.clear()


def _frame(kind: int, flags: int, stream: int, payload: bytes = b"") -> bytes:
    return len(payload).to_bytes(3) + bytes((kind, flags)) + stream.to_bytes(4) + payload


def _string(data: bytes) -> bytes:
    """Encode a string without Huffman coding (RFC 7541 section 5.2)."""
    return _integer(len(data), prefix_bits=7) + data


def _integer(number: int, prefix_bits: int) -> bytes:
    """Encode an integer with a prefix (RFC 7541 section 5.1)."""
    limit = (1 << prefix_bits) - 1
    return bytes((number,)) if number < limit else bytes((limit,)) + _varint(number - limit)


def _varint(number: int) -> bytes:
    """Encode seven bits in each byte, lowest first; the top bit means that more follow."""
    encoded = bytearray()
    while number >= 128:
        encoded.append(number % 128 + 128)
        number //= 128
    return bytes(encoded) + bytes((number,))
