"""The load of the prober: how many probes run, and how late they start."""

from dataclasses import dataclass

LATE_S = 0.1
LATE_SHARE = 0.5
"""A probe is late if its delay exceeds both ``LATE_S`` seconds and this share of its check's interval.

With two endpoints, one probe is 5 % of all. Installing a package can delay it by 300 ms, which does no harm to a check
that runs every 2 seconds, and must not make the cluster degraded.
"""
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

    def start(self, delay_s: float, interval_s: float) -> None:
        """Count a probe that starts ``delay_s`` seconds after it was due, and runs every ``interval_s`` seconds."""
        window = self._window
        window.started += 1
        if delay_s > max(LATE_S, LATE_SHARE * interval_s):
            self.started_late += 1
            window.late += 1
        window.delay_s = max(window.delay_s, delay_s)

    def finish(self, up: bool, running_s: float) -> None:
        """Count a probe that has ended after ``running_s`` seconds."""
        self.probes += 1
        if not up:
            self.failures += 1
        self._window.running_s += running_s

    def turn(self, now_s: float, busy_s: float) -> bool:
        """Start a new window if the current one is over, and return whether it was.

        ``busy_s`` is the processor time that the thread has used so far.
        """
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
