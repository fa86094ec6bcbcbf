"""The two ways in which providers count requests. All times are in seconds."""

from collections import deque


class SlidingWindow:
    """Allows ``limit`` requests in any period of ``length_s``."""

    def __init__(self, limit: int, length_s: float) -> None:
        self.limit = limit
        self.length_s = length_s
        self._times: deque[float] = deque()

    def remaining(self, now: float) -> int:
        while self._times and self._times[0] + self.length_s <= now:
            self._times.popleft()
        return self.limit - len(self._times)

    def reset_s(self, now: float) -> float:
        """Return the time until the oldest request no longer counts."""
        return 0 if self.remaining(now) == self.limit else self._times[0] + self.length_s - now

    def count(self, now: float) -> None:
        self._times.append(now)


def admit(now: float, *windows: SlidingWindow) -> float:
    """Count a request in all windows and return 0, or return the time until the first full one has room."""
    for window in windows:
        if window.remaining(now) <= 0:
            return window.reset_s(now)
    for window in windows:
        window.count(now)
    return 0


class TokenBucket:
    """Starts with ``size`` tokens, and regains ``per_second`` of them each second."""

    def __init__(self, size: int, per_second: float) -> None:
        self.size = size
        self.per_second = per_second
        self.tokens = float(size)
        self._filled_at: float | None = None

    def take(self, now: float, count: int = 1) -> bool:
        if self._filled_at is not None:
            self.tokens = min(self.size, self.tokens + (now - self._filled_at) * self.per_second)
        self._filled_at = now
        if self.tokens < count - 1e-6:  # rounding must not refuse a client that keeps the rate exactly
            return False
        self.tokens -= count
        return True
