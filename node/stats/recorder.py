"""Records the responses of the main process. It is the reference for ``node/dns/worker/capture.c``."""

import random
from collections.abc import Callable
from typing import NamedTuple

from node.stats.memory import RECORD, SAMPLES_PER_S, WORD_DNSTAP_INTERVAL, CaptureMemory
from node.stats.samples import PROTOCOLS, RCODES

INTERVAL_MAX = 1 << 24


class AnsweredQuery(NamedTuple):
    """A query and its result. Names are in wire format and lower case, and empty where there is none."""

    query: bytes
    response: bytes
    """Empty if none was sent, or many."""
    protocol: str
    name: bytes
    type: int
    rcode: int
    zone: bytes


class Sampler:
    """Chooses about ``SAMPLES_PER_S`` queries a second at random, so that no pattern of queries can hide from it.

    The previous second sets the interval: after 20,000 queries, one in 101 is taken. If the load rises within a
    second, the interval doubles after each ``SAMPLES_PER_S`` samples.
    """

    def __init__(self) -> None:
        self._second = self._queries = self._samples = 0
        self._interval = 1

    def weigh(self, second: int) -> int:
        """Return for how many queries the next one stands, or 0 if it is no sample."""
        if second != self._second:
            previous = self._queries if second == self._second + 1 else 0
            self._interval = previous // SAMPLES_PER_S + 1
            self._second = second
            self._queries = 0
            self._samples = 0
        self._queries += 1
        weight = self._interval
        if random.random() * weight >= 1:  # noqa: S311 - not for secrets
            return 0
        self._samples += 1
        if self._samples % SAMPLES_PER_S == 0:
            self._interval = min(2 * weight, INTERVAL_MAX)
        return weight


class Recorder:
    """Writes one line of the memory. It never waits for the collector."""

    def __init__(self, memory: CaptureMemory, line: int) -> None:
        self._memory = memory
        self._line = memory.lines[line]
        # The previous main process may have left rows.
        self._rows = {self._line.zone_of(row): row for row in self._line.rows()} | {b"": 0}
        self._sampler = Sampler()
        self._since_dnstap = 0

    def record(
        self,
        answered: AnsweredQuery,
        time_ns: int,
        address: Callable[[], bytes],
        client_class: Callable[[], int],
    ) -> None:
        """Count a response. The client's packed address and class number are asked for only if they are needed."""
        second = time_ns // 10**9
        rcode = min(answered.rcode, len(RCODES) - 1)
        if answered.zone not in self._rows and (row := self._line.add_zone(answered.zone)):
            self._rows[answered.zone] = row
        self._line.count(self._rows.get(answered.zone, 0), rcode)

        def pack(first: bytes, last: bytes, weight: int, class_number: int) -> bytes:
            packed = address()
            result = PROTOCOLS.index(answered.protocol), rcode, class_number, len(answered.zone)
            head = RECORD.pack(
                len(first), len(last), weight, time_ns, 0, answered.type, *result, len(packed), packed
            )
            return head + first + last

        if answered.name and (weight := self._sampler.weigh(second)):
            self._line.samples.put(pack(answered.name, b"", weight, client_class()))
        if interval := self._memory.words[WORD_DNSTAP_INTERVAL]:
            self._since_dnstap += 1
            if self._since_dnstap >= interval:
                self._since_dnstap = 0
                self._line.dnstap.put(pack(answered.query, answered.response, 1, 0))
