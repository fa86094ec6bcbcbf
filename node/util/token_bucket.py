"""A token bucket, for limits on rates of work."""

import math


class TokenBucket:
    """Holds up to ``capacity`` tokens, and gains ``rate`` tokens a second. It starts full.

    It may be overdrawn, because the cost of work is often known only afterwards: with a rate of 10, a debt of 5
    tokens makes the next caller wait half a second. Times are seconds of one monotonic clock. It is not thread-safe.
    """

    __slots__ = ("_at_s", "_missing", "capacity", "rate")

    def __init__(self, rate: float, capacity: float) -> None:
        self.rate = rate
        """Positive. A new value also applies to the time since the last ``spend``."""
        self.capacity = capacity
        self._missing = 0.0
        """Number of tokens that were missing at ``_at_s``."""
        self._at_s = -math.inf

    def left(self, now_s: float) -> float:
        """Return the number of tokens; a debt is negative."""
        return self.capacity - self._missing_at(now_s)

    def is_full(self, now_s: float) -> bool:
        """Return whether it is like a new bucket, so that its owner can forget it."""
        return not self._missing_at(now_s)

    def wait_s(self, now_s: float, tokens: float = 0.0) -> float:
        """Return the seconds until it has this many tokens and no debt; 0 if it has them now."""
        return max(0.0, (self._missing_at(now_s) + tokens - self.capacity) / self.rate)

    def spend(self, tokens: float, now_s: float) -> None:
        """Take tokens, even if there are too few."""
        self._missing = self._missing_at(now_s) + tokens
        self._at_s = now_s

    def limit_debt(self, debt_max: float, now_s: float) -> None:
        """Forgive the debt above ``debt_max`` tokens."""
        if self.left(now_s) < -debt_max:
            self._missing = self.capacity + debt_max
            self._at_s = now_s

    def _missing_at(self, now_s: float) -> float:
        return max(0.0, self._missing - (now_s - self._at_s) * self.rate)
