"""Counters and histograms, the source of /metrics and StatsD."""

from bisect import bisect_left
from collections import Counter, deque
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from node.state.state import Event
from node.zone.name import Name, to_text

SERVICES_MAX = 1_000
OTHER = "other"
"""Label for services beyond ``SERVICES_MAX``."""
TIMES_MAX = 2_000
"""Probe times kept for the next StatsD packets."""
TARGETS_MAX = 1_000
FAST_S = (0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 1.0)
SLOW_S = (0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0)


@dataclass(frozen=True, slots=True)
class ProbeSummary:
    """Counters and load of the prober."""

    endpoints: int = 0
    probes: int = 0
    failures: int = 0
    started_late: int = 0
    """Probes that started late by more than half their interval and 100 ms."""
    overdue: int = 0
    """Endpoints whose probe is overdue by more than an interval."""
    late_percent: float = 0.0
    """Recent share of late probes."""
    schedule_delay_ms: int = 0
    """Longest recent delay of a start."""
    load_factor: float = 0.0
    """Recent share of ``probes_max`` or of the thread's processor time, whichever is greater; 1 is full."""
    running: int = 0
    is_isolated: bool = False
    """This node reaches no endpoint, so it does not vote."""
    stale: int = 0
    """Endpoints without a vote because this node cannot check them."""
    why_stale: str = ""
    """At most three reasons why endpoints are stale."""
    host_names: int = 0
    """Different names that this node looks up."""
    host_names_failing: int = 0
    """Number of host names whose last two lookups failed."""


class Histogram:
    """A Prometheus histogram with inclusive upper bounds; for one writing thread."""

    def __init__(self, bounds: Sequence[float]) -> None:
        self._bounds = tuple(bounds)
        self._counts = [0] * (len(self._bounds) + 1)
        self.sum = 0.0

    def add(self, value: float) -> None:
        self._counts[bisect_left(self._bounds, value)] += 1
        self.sum += value

    @property
    def count(self) -> int:
        return sum(self._counts)

    def cumulative(self) -> list[tuple[str, float]]:
        """Return (upper bound, number of values up to it), with ``+Inf`` at the end."""
        total = 0
        rows = []
        for bound, count in zip((*self._bounds, float("inf")), list(self._counts), strict=True):
            total += count
            rows.append(("+Inf" if bound == float("inf") else f"{bound:g}", float(total)))
        return rows


class NodeCounters:
    """The counters of one node."""

    def __init__(self, node: str) -> None:
        self._node = node
        self.probes: Counter[tuple[str, bool]] = Counter()
        """Probes by service and whether the endpoint was up."""
        self.probe_times = Histogram(SLOW_S)
        self._recent: deque[tuple[str, bool, float]] = deque(maxlen=TIMES_MAX)
        self.transitions: Counter[str] = Counter()
        """Changed verdicts by new verdict."""
        self.votes_received = 0
        """Health votes of other nodes."""
        self.pushes: Counter[tuple[str, bool]] = Counter()
        """Push attempts by target and success."""
        self.push_times = Histogram(SLOW_S)
        self.apply_times = Histogram(FAST_S)
        """Seconds to apply a log entry."""
        self.backup_at_ms = 0
        """Time of the last complete backup from this node; 0: never."""

    def probe_ended(self, service: Name, up: bool, took_s: float) -> None:
        text = to_text(service).rstrip(".")
        # A service has up to two counters: for up and for down.
        if (text, up) not in self.probes and len(self.probes) >= 2 * SERVICES_MAX:
            text = OTHER
        self.probes[text, up] += 1
        self.probe_times.add(took_s)
        self._recent.append((text, up, took_s))

    def recent_probes(self) -> list[tuple[str, bool, float]]:
        """Return (service, up, seconds) of the probes since the last call."""
        probes = list(self._recent)
        self._recent.clear()
        return probes

    def push_ended(self, target: str, ok: bool, took_s: float) -> None:
        if (target, ok) in self.pushes or len(self.pushes) < 2 * TARGETS_MAX:
            self.pushes[target, ok] += 1
        self.push_times.add(took_s)

    def committed(self, events: Iterable[Event]) -> None:
        """Count committed events."""
        for event in events:
            if event.kind == "verdict.changed" and event.data.get("before") != event.data.get("after"):
                self.transitions[event.data.get("after", "")] += 1
            elif event.kind == "vote.cast" and event.data.get("node") != self._node:
                self.votes_received += 1
