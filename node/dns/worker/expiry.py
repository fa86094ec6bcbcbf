"""``serve_stale_for`` in the workers.

The main process keeps moving the table's time of expiry ahead while it is in contact with a leader. So the table expires
by itself if that process stops or hangs. Workers then pass all queries to the main process, which says why it does not
answer. If it is silent, they send SERVFAIL themselves.
"""

import time

from node.dns.table import layout

MAIN_SILENT_S = 1.5
"""The main process is silent if it has sent no message for this time: it sends two pings a second."""
_HEADER_BYTES = 12
_LABEL_BYTES_MAX = 63
_NAME_BYTES_MAX = 255
_SERVFAIL = 2


def has_expired(words: memoryview) -> bool:
    """Return whether the table with these words is too old to answer from."""
    expires_ms: int = words[layout.WORD_EXPIRY]
    return expires_ms != layout.NEVER and expires_ms <= time.monotonic_ns() // 1_000_000


def is_query(packet: bytes) -> bool:
    """Return whether the packet has a header, and is no response."""
    return len(packet) >= _HEADER_BYTES and not packet[2] & 0x80


def servfail(query: bytes) -> bytes:
    """Return SERVFAIL with the query's opcode, RD and CD, and with its question if that is well-formed."""
    question = read_question(query)
    # 0x80 is QR, 0x79 has the opcode and RD, and 0x10 is CD.
    flags = bytes((0x80 | query[2] & 0x79, query[3] & 0x10 | _SERVFAIL))
    return query[:2] + flags + bytes((0, bool(question))) + bytes(6) + question


def read_question(query: bytes) -> bytes:
    """Return the name, type and class of a message's only question; nothing if it is malformed."""
    end = _HEADER_BYTES
    while end < min(len(query), _HEADER_BYTES + _NAME_BYTES_MAX) and 0 < query[end] <= _LABEL_BYTES_MAX:
        end += 1 + query[end]
    # There must be exactly one question, with its final zero, type and class.
    is_whole = query[4:6] == b"\0\1" and end + 5 <= len(query) and query[end] == 0
    return query[_HEADER_BYTES : end + 5] if is_whole and end - _HEADER_BYTES < _NAME_BYTES_MAX else b""
