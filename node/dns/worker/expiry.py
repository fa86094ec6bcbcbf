"""When the workers stop answering from their table.

The main process keeps moving the table's time of expiry ahead while it is in contact with a leader. So the
table expires by itself if that process stops or hangs. Workers then pass all queries to the main process, which
says why it does not answer. If it is silent, they send SERVFAIL themselves.

Without ``serve_stale_for``, the table expires only while the node is behind. The main process says so for a few
seconds at a time: if it dies, and the majority is lost later, the workers must answer again. Workers that have
lost their main process learn it from the leader: see ``Notices``.
"""

import time

from node.dns.table import layout
from node.util.behind import BEHIND_S

MAIN_SILENT_S = 1.5
"""The main process is silent if it has sent no message for this time: it sends two pings a second."""
NOTICE_HEADER = b"\0\0\x78" + bytes(9)
"""A DNS header with the unassigned opcode 15, which the compiled reader leaves to Python."""
NOTICE_COUNTS_S = 15.0
"""A notice counts for three of the leader's rounds, so one may be lost, and the leader may change."""
_FROM_MS = 0
_UNTIL_MS = 1
_HEADER_BYTES = 12
_LABEL_BYTES_MAX = 63
_NAME_BYTES_MAX = 255
_SERVFAIL = 2


def has_expired(words: memoryview) -> bool:
    """Return whether the table with these words is too old to answer from."""
    expires_ms: int = words[layout.WORD_EXPIRY]
    behind_until_ms: int = words[layout.WORD_BEHIND]
    if expires_ms == layout.NEVER and not behind_until_ms:  # the usual case needs no clock
        return False
    now_ms = time.monotonic_ns() // 1_000_000
    return now_ms < behind_until_ms or layout.NEVER < expires_ms <= now_ms


class Notices:
    """The leader's datagrams that tell UDP workers without a main process that a majority works.

    Only one worker gets each datagram, so all share two ``words``: from when and until when the node is behind.
    """

    def __init__(self, words: memoryview) -> None:
        self._words = words

    def note(self, main_heard_at: float) -> None:
        """Record a notice, unless the main process that maintains the table is running.

        That process knows better whether the node is behind. This also keeps anybody from silencing a running
        node with a copy of the notice.
        """
        now = time.monotonic()
        if now - main_heard_at > MAIN_SILENT_S:
            self._words[_FROM_MS] = int(1000 * (main_heard_at + BEHIND_S))
            self._words[_UNTIL_MS] = int(1000 * (now + NOTICE_COUNTS_S))

    def is_behind(self) -> bool:
        until_ms: int = self._words[_UNTIL_MS]
        return until_ms != 0 and self._words[_FROM_MS] <= 1000 * time.monotonic() < until_ms

    def forget(self) -> None:
        self._words[_UNTIL_MS] = 0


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
