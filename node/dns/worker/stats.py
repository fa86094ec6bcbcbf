"""Counters in shared memory, one line per UDP worker.

Each worker writes only its own line, so no lock is needed. A line has the responses by type and rcode, then
``EVENTS``, then ``TIME_BUCKETS``.
"""

import mmap
from collections.abc import Iterable, Sequence

from node.stats import samples

TYPES = {
    1: "A",
    2: "NS",
    5: "CNAME",
    6: "SOA",
    12: "PTR",
    15: "MX",
    16: "TXT",
    28: "AAAA",
    33: "SRV",
    43: "DS",
    48: "DNSKEY",
    64: "SVCB",
    65: "HTTPS",
    255: "ANY",
    257: "CAA",
}
OTHER = "other"
RCODES = samples.RCODES

_TYPE_PLACES = {number: place for place, number in enumerate(TYPES)}
_ANSWERS = (len(TYPES) + 1) * len(RCODES)

EVENTS = (
    "short",
    "answer",
    "oversized",
    "unsent",
    "handed_up",
    "shed",
    "away",
    "batches",
    "limited",
    "cut",
    "native",
)
"""Dropped packets (short, answer, oversized); responses that the kernel rejected; packets forwarded to the main
process; packets shed because too many waited for it; packets refused because it was not connected; batches;
responses dropped or truncated by the rate limit; responses of the compiled reader."""
SHORT, ANSWER, OVERSIZED, UNSENT, FORWARDED, SHED, UNCONNECTED = range(_ANSWERS, _ANSWERS + 7)
BATCHES, LIMITED, CUT, NATIVE = range(_ANSWERS + 7, _ANSWERS + len(EVENTS))
TIMES = _ANSWERS + len(EVENTS)
TIME_BUCKETS = 24
"""Responses are counted by the duration of their batch; bucket n has durations below 2**n microseconds."""
LINE_WORDS = 256
LINES_MAX = 64
BYTES = LINES_MAX * LINE_WORDS * 8
"""A multiple of the largest page size, 64 KiB: the accounts of the rate limit are mapped from this offset."""
NOTICE_WORDS = slice(-2, None)
"""The unused end of the last line, which all workers write: see ``expiry.Notices``."""


def answer_place(type_: int, rcode: int) -> int:
    """Return the index of the counter for responses with this type and rcode."""
    kind = _TYPE_PLACES.get(type_, len(TYPES))
    return kind * len(RCODES) + min(rcode, len(RCODES) - 1)


def datagram_count(line: Sequence[int]) -> int:
    """Return about how many datagrams were read; some, such as one whose response was not sent, count twice."""
    return sum(line[:BATCHES]) + line[LIMITED] + line[CUT]


class Stats:
    """The counters of all UDP workers."""

    def __init__(self, buffer: mmap.mmap) -> None:
        self.words = memoryview(buffer).cast("Q")

    def line(self, number: int) -> memoryview:
        return self.words[number * LINE_WORDS : (number + 1) * LINE_WORDS]

    def sums(self) -> list[int]:
        empty = bytes(8 * LINE_WORDS)  # most lines have no worker
        lines = map(self.line, range(len(self.words) // LINE_WORDS))
        used = [line.tolist() for line in lines if line.tobytes() != empty]
        return list(map(sum, zip([0] * LINE_WORDS, *used, strict=True)))

    def total(self, place: int) -> int:
        """Return one of the ``sums``."""
        return sum(self.words[place::LINE_WORDS])

    def close(self) -> None:
        self.words.release()


def answers(sums: Sequence[int]) -> Iterable[tuple[str, str, int]]:
    """Yield type, rcode and number of responses."""
    names = [*TYPES.values(), OTHER]
    for place in range(_ANSWERS):
        if sums[place]:
            yield names[place // len(RCODES)], RCODES[place % len(RCODES)], sums[place]


def events(sums: list[int]) -> dict[str, int]:
    return dict(zip(EVENTS, sums[_ANSWERS : _ANSWERS + len(EVENTS)], strict=True))


def times(sums: list[int]) -> list[int]:
    return sums[TIMES : TIMES + TIME_BUCKETS]
