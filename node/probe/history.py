"""Probe results per minute, and load of the prober.

The measurements are local to each node.
"""

import time
from array import array
from collections.abc import Callable
from dataclasses import dataclass

from msgspec import Struct

from node.zone.name import Name

MINUTES_MAX = 24 * 60
MINUTES_OF_MANY = 60
"""Minutes of history for each endpoint after the first ``LONG_TRACKS_MAX``, which get a day."""
LONG_TRACKS_MAX = 1_000
TRACKS_MAX = 50_000
_LATENCY_MS_MAX = 65_535
_COUNT_MAX = 65_535
_NEVER = 0xFFFFFFFF


class Cell(Struct, frozen=True):
    """The results of one time span."""

    probes: int
    good: int
    mean_ms: int
    """Mean latency of the good probes; 0 without any."""
    longest_ms: int
    """Longest latency of the good probes; 0 without any."""


class _Track:
    """A ring buffer of minutes for one endpoint."""

    __slots__ = ("good", "longest_ms", "minutes", "probes", "size", "sum_ms")

    def __init__(self, size: int) -> None:
        self.size = size
        self.minutes = array("I", [_NEVER]) * size
        self.probes = array("H", [0]) * size
        self.good = array("H", [0]) * size
        self.sum_ms = array("I", [0]) * size
        self.longest_ms = array("H", [0]) * size

    def add(self, minute: int, up: bool, latency_ms: int) -> None:
        position = minute % self.size
        if self.minutes[position] != minute:  # the slot still holds a minute of the previous lap
            self.minutes[position] = minute
            self.probes[position] = self.good[position] = self.sum_ms[position] = self.longest_ms[position] = 0
        if self.probes[position] == _COUNT_MAX:
            return
        self.probes[position] += 1
        if up:
            self.good[position] += 1
            self.sum_ms[position] += latency_ms
            self.longest_ms[position] = max(self.longest_ms[position], latency_ms)

    def cell(self, first: int, last: int) -> Cell | None:
        """Return the sum of the minutes from first to last, or None without probes."""
        positions = [
            minute % self.size
            for minute in range(max(first, last - self.size + 1), last + 1)
            if self.minutes[minute % self.size] == minute
        ]
        probes = sum(self.probes[position] for position in positions)
        if not probes:
            return None
        good = sum(self.good[position] for position in positions)
        mean_ms = round(sum(self.sum_ms[position] for position in positions) / good) if good else 0
        return Cell(probes, good, mean_ms, max(self.longest_ms[position] for position in positions))


class History:
    """Results by endpoint."""

    def __init__(self, clock_s: Callable[[], float] = time.monotonic) -> None:
        self._clock_s = clock_s
        self._tracks: dict[tuple[Name, str], _Track] = {}

    def add(self, fqdn: Name, address: str, *, up: bool, latency_ms: int) -> None:
        """Add a result; endpoints beyond ``TRACKS_MAX`` are ignored."""
        track = self._tracks.get((fqdn, address))
        if track is None:
            if len(self._tracks) >= TRACKS_MAX:
                return
            size = MINUTES_MAX if len(self._tracks) < LONG_TRACKS_MAX else MINUTES_OF_MANY
            track = self._tracks[fqdn, address] = _Track(size)
        track.add(self._minute(), up, max(0, min(latency_ms, _LATENCY_MS_MAX)))

    def forget(self, fqdn: Name, address: str) -> None:
        self._tracks.pop((fqdn, address), None)

    def cells(self, fqdn: Name, address: str, count: int, minutes: int) -> list[Cell | None]:
        """Return the latest ``count`` spans of ``minutes`` minutes, oldest first; the last is not complete."""
        track, now = self._tracks.get((fqdn, address)), self._minute()
        if track is None:
            return [None] * count
        ends = (now - minutes * back for back in range(count - 1, -1, -1))
        return [track.cell(max(0, end - minutes + 1), end) if end >= 0 else None for end in ends]

    def _minute(self) -> int:
        return int(self._clock_s() // 60)


LATE_S = 0.1
"""Seconds of delay after which a probe counts as late."""
WINDOW_S = 10.0
BEHIND_PERCENT = 1.0
"""Percentage of late probes above which a warning is logged."""


@dataclass(slots=True)
class Window:
    """Counters of one window."""

    started: int = 0
    late: int = 0
    delay_s: float = 0.0
    running_s: float = 0.0


class Meter:
    """Counts probes and delays in windows of ``WINDOW_S``."""

    def __init__(self, probes_max: int) -> None:
        self.probes = 0
        self.failures = 0
        self.started_late = 0
        self.load_factor = 0.0
        self._probes_max = probes_max
        self._window = Window()
        self._before = Window()
        self._since: tuple[float, float] | None = None
        """Clock time and processor time in seconds at the start of the window."""

    def start(self, delay_s: float) -> None:
        """Count a probe that starts ``delay_s`` seconds after it was due."""
        window, is_late = self._window, delay_s > LATE_S
        self.started_late += is_late
        window.started += 1
        window.late += is_late
        window.delay_s = max(window.delay_s, delay_s)

    def finish(self, up: bool, running_s: float) -> None:
        """Count a probe that has ended after ``running_s`` seconds."""
        self.probes += 1
        self.failures += not up
        self._window.running_s += running_s

    def turn(self, now_s: float, busy_s: float) -> bool:
        """Start a new window if the current one is over, and return whether it is; ``busy_s`` is the thread's processor time."""
        if self._since is None:
            self._since = now_s, busy_s
            return False
        length_s = now_s - self._since[0]
        if length_s < WINDOW_S:
            return False
        # The load is that of the scarcer resource: slots for concurrent probes, or processor time.
        running_share = self._window.running_s / (length_s * self._probes_max)
        self.load_factor = max(running_share, (busy_s - self._since[1]) / length_s)
        self._since = now_s, busy_s
        self._before, self._window = self._window, Window()
        return True

    @property
    def schedule_delay_s(self) -> float:
        """Longest delay in the current and the previous window."""
        return max(self._window.delay_s, self._before.delay_s)

    @property
    def late_percent(self) -> float:
        """Share of late probes in the current and the previous window."""
        started = self._window.started + self._before.started
        return 100 * (self._window.late + self._before.late) / started if started else 0.0
