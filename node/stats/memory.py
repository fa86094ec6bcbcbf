"""The shared memory through which the processes that answer queries pass their traffic to the collector.

Each such process writes its own line, so nobody takes a lock or waits. ``node/dns/worker/capture.c`` has the same
layout. A page costs memory only after its first use.

- The header has the words below, and then the words of each line.
- Each line has an index that only C uses, the counts by zone, a ring of samples and a ring for dnstap.

The collector keeps its progress here, too. So the next collector, also that of the next main process, counts
nothing twice. Workers can write all of this memory: readers trust none of it.
``node/dns/table/layout.py`` says which words need ordered loads and stores.
"""

import mmap
import os
import struct
from collections.abc import Iterator

from node.stats.samples import RCODES
from node.util.shared_words import OrderedWords

MAIN_LINE = 0
TCP_LINE = 1
FIRST_UDP_LINE = 2
LINES_MAX = FIRST_UDP_LINE + 64

STOP = b"stop"
"""The message that tells the collector to empty the memory, save and end."""

WORD_PAUSED = 0
"""Workers record nothing while it is set. The benchmark measures their cost that way."""
WORD_DNSTAP_INTERVAL = 1
"""Every Nth query goes to dnstap; 0 for none."""
WORD_OWN_MARK = 2
"""A query that ends with the bytes of this word is the node's test of itself, and is not recorded; 0 for none.

The word is random, and these queries never leave the machine, so no client can hide its queries with it.
"""

LINE_ANSWERS = 0
"""Index of the word with a line's number of responses."""
LINE_ZONES = 1
"""Index of the word with a line's number of zones that have a row of counts."""
_LINE_ANSWERS_SEEN = 2
"""Index of the collector's copy of ``LINE_ANSWERS``."""
_LINE_SAMPLES = 3
"""Index of the first of the three words of the ring of samples."""
_LINE_DNSTAP = 6
"""Index of the first of the three words of the ring for dnstap."""
_FIRST_LINE_WORD = 16
_LINE_WORDS = 16

ZONES_MAX = 1 << 16
"""Rows of counts in a line. The first is for names in no zone, and for zones beyond this number."""
_ROW_WORDS = 48
"""Size of a row, which begins with the counts by rcode."""
_SEEN_WORD = 40
"""Where a row has the counts that the collector saw."""
_NAME_WORD = 8
"""Where a row has the size of the zone's name, followed by that name."""
_DELTA_MAX = 2**32

SAMPLES_PER_S = 200
"""About this many samples are taken in a line each second, whatever its load."""
RECORD = struct.Struct("<HHIQHHBBBBB16s")
"""The head of a record in a ring: the sizes of its two parts, weight, time (nanoseconds since 1970), the client's port
(0: unknown), type, protocol, rcode, class, the sizes of the zone's name and of the address, and the address.

For dnstap the parts are the query and the response, if there was one. A sample has the queried name as its first part.
"""

_HEADER_BYTES = 16_384
INDEX_PLACES = 2 * ZONES_MAX
_INDEX_BYTES = INDEX_PLACES * 2
_ROWS_BYTES = ZONES_MAX * _ROW_WORDS * 8
SAMPLES_BYTES = 1 << 19
DNSTAP_BYTES = 1 << 25
"""Enough for a stall of 2 seconds at 20,000 queries a second with responses of 600 bytes."""
_LINE_BYTES = _INDEX_BYTES + _ROWS_BYTES + SAMPLES_BYTES + DNSTAP_BYTES
_HEAD, _TAIL, _DROPPED = range(3)
_WORD_MASK = 2**64 - 1


def size_bytes(lines: int = LINES_MAX) -> int:
    """Return the size of the memory for this number of lines."""
    return _HEADER_BYTES + lines * _LINE_BYTES


class Ring:
    """A queue of records with one writer and one reader.

    Head and tail count all bytes that were ever written and read. A record may wrap around the end.
    """

    def __init__(self, words: memoryview, data: memoryview) -> None:
        self.words = words
        self._ordered = OrderedWords(words)
        self._data = data

    @property
    def dropped(self) -> int:
        """The number of records for which there was no space."""
        return self.words[_DROPPED]

    def put(self, record: bytes) -> None:
        """Add a record, or drop it if the ring is full."""
        head = self.words[_HEAD]
        size = len(self._data)
        if ((head - self._ordered.load(_TAIL)) & _WORD_MASK) + len(record) > size:
            self.words[_DROPPED] = (self.dropped + 1) & _WORD_MASK
            return
        start = head % size
        first = record[: size - start]
        rest = record[size - start :]
        self._data[start : start + len(first)] = first
        self._data[: len(rest)] = rest
        self._ordered.store(_HEAD, (head + len(record)) & _WORD_MASK)

    def peek(self, bytes_max: int) -> tuple[list[bytes], int]:
        """Return copies of the oldest records, and the position to ``release`` when they are done.

        ``bytes_max`` must exceed the longest record. If the ring is corrupt, the position skips all that it holds.
        """
        tail = self.words[_TAIL]
        size = len(self._data)
        if self.words[_HEAD] == tail:  # most rings are empty, and a plain load is cheaper
            return [], tail
        head = self._ordered.load(_HEAD)
        waiting = (head - tail) & _WORD_MASK
        if not 0 < waiting <= size:
            return [], head
        start = tail % size
        wanted = min(waiting, bytes_max)
        data = bytes(self._data[start : start + wanted])
        data += self._data[: wanted - len(data)]
        records = []
        at = 0
        while at + RECORD.size <= wanted:
            end = at + RECORD.size + data[at] + data[at + 2] + ((data[at + 1] + data[at + 3]) << 8)
            if end > wanted:
                break
            records.append(data[at:end])
            at = end
        return records, (tail + at) & _WORD_MASK if records else head

    def release(self, position: int) -> None:
        """Give the space up to a position from ``peek`` back to the writer."""
        if position != self.words[_TAIL]:
            self._ordered.store(_TAIL, position)

    def clear(self) -> None:
        """Discard all records."""
        self.release(self.words[_HEAD])


class CaptureLine:
    """The part of the memory that one process writes."""

    def __init__(self, words: memoryview, data: memoryview) -> None:
        self.words = words
        self._ordered = OrderedWords(words)
        samples_at = _INDEX_BYTES + _ROWS_BYTES
        dnstap_at = samples_at + SAMPLES_BYTES
        self._row_bytes = data[_INDEX_BYTES:samples_at]
        self._row_words = self._row_bytes.cast("Q")
        self.samples = Ring(words[_LINE_SAMPLES:_LINE_DNSTAP], data[samples_at:dnstap_at])
        self.dnstap = Ring(words[_LINE_DNSTAP : _LINE_DNSTAP + 3], data[dnstap_at:])

    def rows(self) -> range:
        """Return the numbers of the rows in use."""
        return range(min(self._ordered.load(LINE_ZONES) + 1, ZONES_MAX))

    def zone_of(self, row: int) -> bytes:
        """Return the wire name of a row's zone; empty for no zone."""
        at = (row * _ROW_WORDS + _NAME_WORD) * 8
        return bytes(self._row_bytes[at + 1 : at + 1 + self._row_bytes[at]])

    def add_zone(self, zone: bytes) -> int:
        """Return a new row for a zone, or that for no zone if all are in use."""
        row = len(self.rows())
        if row == ZONES_MAX:
            return 0
        at = (row * _ROW_WORDS + _NAME_WORD) * 8
        self._row_bytes[at : at + 1 + len(zone)] = bytes((len(zone),)) + zone
        self._ordered.store(LINE_ZONES, row)
        return row

    def count(self, row: int, rcode: int) -> None:
        """Count a response; ``rcode`` is an index of ``RCODES``."""
        place = row * _ROW_WORDS + rcode
        self._row_words[place] = (self._row_words[place] + 1) & _WORD_MASK
        self._ordered.store(LINE_ANSWERS, (self.words[LINE_ANSWERS] + 1) & _WORD_MASK)

    def take_counts(self) -> Iterator[tuple[bytes, str, int]]:
        """Yield zone, rcode and the number of responses since the last call, where there were any."""
        answers = self._ordered.load(LINE_ANSWERS)
        words = self._row_words
        if answers == self.words[_LINE_ANSWERS_SEEN]:
            return
        for row in self.rows():
            counts_at = row * _ROW_WORDS
            seen_at = counts_at + _SEEN_WORD
            counts = words[counts_at : counts_at + len(RCODES)].tolist()
            seen = words[seen_at : seen_at + len(RCODES)].tolist()
            if counts == seen:
                continue
            zone = self.zone_of(row)
            for rcode, count in enumerate(counts):
                words[seen_at + rcode] = count
                if 0 < count - seen[rcode] < _DELTA_MAX:
                    yield zone, RCODES[rcode], count - seen[rcode]
        self.words[_LINE_ANSWERS_SEEN] = answers


class CaptureMemory:
    """A mapping of the memory. The caller keeps the descriptor, whose size tells the number of lines."""

    def __init__(self, fd: int) -> None:
        size = os.fstat(fd).st_size
        self.buffer = mmap.mmap(fd, size)
        data = memoryview(self.buffer)
        self.words = data[:_HEADER_BYTES].cast("Q")
        self.ordered = OrderedWords(self.words)
        self.lines = []
        for number, start in enumerate(range(_HEADER_BYTES, size, _LINE_BYTES)):
            word = _FIRST_LINE_WORD + number * _LINE_WORDS
            self.lines.append(
                CaptureLine(self.words[word : word + _LINE_WORDS], data[start : start + _LINE_BYTES])
            )

    def count_answers(self) -> int:
        """Return the number of responses that were ever recorded in this memory."""
        return sum(self._column(LINE_ANSWERS))

    def dnstap_dropped(self) -> int:
        """Return the number of queries that are missing in dnstap because a ring was full."""
        return sum(self._column(_LINE_DNSTAP + _DROPPED))

    def list_active_lines(self) -> list[CaptureLine]:
        """Return the lines with samples or counts that the collector has not taken. Most lines have no process."""
        places = (LINE_ANSWERS, _LINE_ANSWERS_SEEN, _LINE_SAMPLES + _HEAD, _LINE_SAMPLES + _TAIL)
        rows = zip(self.lines, *map(self._column, places), strict=True)
        return [line for line, answers, seen, head, tail in rows if answers != seen or head != tail]

    def _column(self, place: int) -> memoryview:
        """Return one word of each line."""
        return self.words[_FIRST_LINE_WORD + place :: _LINE_WORDS][: len(self.lines)]
