"""Framing and encryption of messages.

A frame is a 32-bit big-endian length followed by its payload. Messages are msgpack maps of plain values:
text, integers, bytes, lists, maps, booleans and nil. Decoding cannot create other objects.

Each direction has its own ChaCha20-Poly1305 key (RFC 8439) and a counter as nonce. Decryption fails for a
frame that is changed, repeated, missing or out of order, and the connection ends.
"""

import hashlib
import struct
from collections.abc import Iterator
from typing import Any, Final

import msgspec
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import ChaCha20Poly1305
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

HANDSHAKE_FRAME_BYTES_MAX: Final = 64 * 1024
"""Largest frame before authentication; a handshake needs less than 1 KiB."""
FRAME_BYTES_MAX: Final = 16 * 1024 * 1024
"""Largest frame after authentication."""

_LENGTH: Final = struct.Struct(">I")
LENGTH_BYTES: Final = _LENGTH.size

_encoder: Final = msgspec.msgpack.Encoder()
_decoder: Final = msgspec.msgpack.Decoder(dict[str, Any])


class BadFrame(Exception):
    """The received bytes are not a valid frame or message; the message says why."""


def frame(payload: bytes) -> bytes:
    """Return the payload with its length in front."""
    return _LENGTH.pack(len(payload)) + payload


def encode_message(message: dict[str, Any]) -> bytes:
    """Return the message as msgpack. Raises ``TypeError`` for a value that is not plain."""
    return _encoder.encode(message)


def decode_message(payload: bytes | memoryview) -> dict[str, Any]:
    """Decode a message; tuples become lists. Raises ``BadFrame``."""
    try:
        return _decoder.decode(payload)
    except (msgspec.DecodeError, ValueError, RecursionError) as error:  # ValueError: text that is not UTF-8
        raise BadFrame(f"a message that cannot be read ({error})") from error


class FrameReader:
    """Splits a byte stream into frames; buffers at most one incomplete frame."""

    def __init__(self) -> None:
        self.frame_bytes_max = HANDSHAKE_FRAME_BYTES_MAX
        self._buffer = bytearray()

    @property
    def is_incomplete(self) -> bool:
        """Whether the rest of a frame has not arrived yet."""
        return bool(self._buffer)

    def feed(self, data: bytes) -> Iterator[bytes]:
        """Yield the payloads completed by ``data``. Raises ``BadFrame`` for one above ``frame_bytes_max``.

        The caller may raise the limit between two frames.
        """
        self._buffer += data
        start = 0
        try:
            while (payload := self._next(start)) is not None:
                start += LENGTH_BYTES + len(payload)
                yield payload
        finally:
            del self._buffer[:start]

    def _next(self, start: int) -> bytes | None:
        if len(self._buffer) - start < LENGTH_BYTES:
            return None
        (length,) = _LENGTH.unpack_from(self._buffer, start)
        if length > self.frame_bytes_max:
            raise BadFrame(f"a frame of {length} bytes where at most {self.frame_bytes_max} are allowed")
        begin = start + LENGTH_BYTES
        if len(self._buffer) - begin < length:
            return None
        return bytes(memoryview(self._buffer)[begin : begin + length])


KEY_BYTES: Final = 32
TAG_BYTES: Final = 16
"""Encryption makes a payload so much longer."""


class FrameCipher:
    """Encrypts or decrypts the payloads of one direction; each has the next number as nonce."""

    def __init__(self, key: bytes) -> None:
        self._cipher = ChaCha20Poly1305(key)
        self._number = 0

    def _nonce(self) -> bytes:
        self._number += 1
        return self._number.to_bytes(12, "big")

    def encrypt(self, payload: bytes) -> bytes:
        return self._cipher.encrypt(self._nonce(), payload, None)

    def decrypt(self, payload: bytes) -> bytes:
        """Return the next payload decrypted. Raises ``BadFrame``."""
        try:
            return self._cipher.decrypt(self._nonce(), payload, None)
        except InvalidTag:
            raise BadFrame("a frame that was changed, repeated or out of order") from None


def stretch_secret(secret: bytes, cluster: str) -> bytes:
    """Return the cluster's key (scrypt, RFC 7914). Slow on purpose, so call it once."""
    salt = b"raft cluster key 1\0" + cluster.encode()
    return hashlib.scrypt(secret, salt=salt, n=1 << 14, r=8, p=1, dklen=KEY_BYTES)


def derive_frame_keys(shared: bytes, cluster_key: bytes, transcript: bytes) -> tuple[bytes, bytes]:
    """Return the keys for frames of the dialler and of the acceptor (HKDF, RFC 5869).

    ``transcript`` is the digest of the connection's handshake.
    """
    kdf = HKDF(algorithm=SHA256(), length=2 * KEY_BYTES, salt=transcript, info=b"raft frames 1")
    keys = kdf.derive(shared + cluster_key)
    return keys[:KEY_BYTES], keys[KEY_BYTES:]
