"""DNS responses of the last quarter of an hour."""

from collections import Counter, deque
from collections.abc import Callable, Mapping
from typing import Any

from node.api.monitoring.replication_history import STEPS, step_number


class QueryHistory:
    """What the DNS server had counted at the beginning of each step."""

    def __init__(self) -> None:
        self._samples: deque[tuple[int, Mapping[str, Any]]] = deque(maxlen=STEPS + 1)

    def record(self, answers: Callable[[], Mapping[str, Any]], now_ms: int) -> None:
        """Read the counters once in each step."""
        step = step_number(now_ms)
        if not self._samples or self._samples[-1][0] != step:
            self._samples.append((step, answers()))

    def responses(self, now_ms: int) -> list[int | None]:
        """Return the responses of each whole step, oldest first; None where nothing is known."""
        last = step_number(now_ms)
        totals = {step: sum(counts["rcodes"].values()) for step, counts in self._samples}
        steps = range(last - STEPS, last)
        # The counters only grow, so the responses of a step are the difference between its sample and the next.
        return [
            totals[step + 1] - totals[step] if {step, step + 1} <= totals.keys() else None for step in steps
        ]

    def counts(self, key: str) -> dict[str, int]:
        """Return the responses of that time by ``rcodes`` or ``types``."""
        if not self._samples:
            return {}
        return dict(Counter(self._samples[-1][1][key]) - Counter(self._samples[0][1][key]))
