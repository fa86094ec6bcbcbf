"""Counters by period of time in a fixed amount of memory, and their form in a file."""

import struct
import zlib
from array import array
from collections.abc import Container, Mapping
from typing import NamedTuple

from node.zone.name import Name

_COUNTERS = 4
_EMPTY_SLOT = array("I", [0]) * _COUNTERS
_KEY = struct.Struct("256p256p")
_CHECKSUM_BYTES = 4


class Span(NamedTuple):
    """A number of periods, and the length of each. Periods begin at multiples of their length since 1970 UTC."""

    slots: int
    step_s: int


class CounterRing:
    """Four counters of 32 bits for each of the latest periods."""

    __slots__ = ("counters", "span")

    def __init__(self, span: Span) -> None:
        self.span = span
        self.counters = array("I", [0]) * (_COUNTERS * span.slots + 1)
        """The slots, followed by the number of the newest period. So one copy of the array is consistent."""

    def open(self, at_s: int) -> int:
        """Return the offset of the counters for a time, and clear the slots that still hold the previous lap."""
        slots, step_s = self.span
        counters = self.counters
        period = at_s // step_s
        newest = counters[-1]
        if period <= newest - slots:  # the clock was set back by more than a lap: start again
            newest = period - slots
        if period > newest:
            for passed in range(max(newest, period - slots) + 1, period + 1):
                offset = passed % slots * _COUNTERS
                counters[offset : offset + _COUNTERS] = _EMPTY_SLOT
            counters[-1] = period
        return period % slots * _COUNTERS

    def read(self, now_s: int) -> list[tuple[int, ...]]:
        """Return the start in seconds and the four counters of each period up to now, oldest first."""
        slots, step_s = self.span
        counters = self.counters.tolist()
        newest = counters[-1]
        current = now_s // step_s
        rows = []
        for period in range(current - slots + 1, current + 1):
            offset = period % slots * _COUNTERS
            values = counters[offset : offset + _COUNTERS] if newest - slots < period <= newest else _EMPTY_SLOT
            rows.append((period * step_s, *values))
        return rows


class Tracks:
    """A ring for each span, by service and endpoint.

    In a file, all records have the same size and a checksum of their own. So damage costs only the records
    that it hits.
    """

    def __init__(self, spans: Mapping[str, Span], count_max: int) -> None:
        self._spans = spans
        self._count_max = count_max
        self._tracks: dict[tuple[Name, str], dict[str, CounterRing]] = {}

    def make(self, fqdn: Name, address: str) -> dict[str, CounterRing]:
        """Return the rings by span, new ones if needed; none if there are too many."""
        rings = self._tracks.get((fqdn, address))
        if rings is None and len(self._tracks) < self._count_max:
            rings = self._tracks[fqdn, address] = {
                name: CounterRing(span) for name, span in self._spans.items()
            }
        return rings or {}

    def find(self, fqdn: Name, address: str, span: str) -> CounterRing:
        """Return a ring to read; an empty one if nothing was counted."""
        rings = self._tracks.get((fqdn, address))
        return CounterRing(self._spans[span]) if rings is None else rings[span]

    def keep(self, keys: Container[tuple[Name, str]]) -> None:
        """Delete the rings of all other services and endpoints."""
        for key in list(self._tracks):
            if key not in keys:
                del self._tracks[key]

    def dump(self) -> bytes:
        """Return the content of the file. Another thread may count meanwhile."""
        records = []
        for (fqdn, address), rings in self._tracks.copy().items():
            record = _KEY.pack(fqdn, address.encode()) + b"".join(
                ring.counters.tobytes() for ring in rings.values()
            )
            records.append(record + _checksum(record))
        return b"".join(records)

    def load(self, content: bytes) -> int:
        """Take the intact records of a file, and return the number of damaged ones."""
        sizes = [len(CounterRing(span).counters.tobytes()) for span in self._spans.values()]
        size = _KEY.size + sum(sizes)
        damaged = 0
        for start in range(0, len(content), size + _CHECKSUM_BYTES):
            record = content[start : start + size]
            if content[start + size : start + size + _CHECKSUM_BYTES] != _checksum(record):
                damaged += 1
                continue
            fqdn, address = _KEY.unpack_from(record)
            offset = _KEY.size
            for ring, ring_size in zip(self.make(fqdn, address.decode()).values(), sizes, strict=False):
                ring.counters = array("I", record[offset : offset + ring_size])
                offset += ring_size
        return damaged


def _checksum(record: bytes) -> bytes:
    return zlib.crc32(record).to_bytes(_CHECKSUM_BYTES)
