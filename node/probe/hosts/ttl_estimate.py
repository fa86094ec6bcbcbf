"""Estimates the TTL that a name has at its authoritative servers, from what resolvers answer.

A resolver counts the TTL down: a record with 60 may come with 60, 17 or 3. To follow that would write a log entry and a
new serial at every lookup. So the largest recent value counts, and it is rounded down to a usual TTL.
"""

from collections import deque

from node.health.hosts import LOOKUP_TTL_MAX, LOOKUP_TTL_MIN

_USUAL_TTLS = (
    LOOKUP_TTL_MIN,
    10,
    15,
    20,
    30,
    45,
    60,
    90,
    120,
    180,
    240,
    300,
    600,
    900,
    1200,
    1800,
    LOOKUP_TTL_MAX,
)
_JITTER_S = 2
"""Seconds by which TTLs may differ and still count as equal, because of rounding and the timing of lookups."""
_SAMPLES_MAX = 64
"""Number of TTLs that are remembered.

A resolver with many caches returns a random fraction of the TTL. Among this many answers, one is almost certain
to have more than 3/4 of the full TTL.
"""
_STEADY_SAMPLES = 3
_STEADY_VALUES_MAX = 6
"""A resolver that returns at most this many different TTLs is assumed to have a single cache."""


def _round_ttl(ttl_s: int) -> int:
    """Round down to a usual TTL."""
    return max((usual for usual in _USUAL_TTLS if usual <= ttl_s), default=LOOKUP_TTL_MIN)


class TtlEstimate:
    """The TTLs in the recent answers for one family of one name."""

    __slots__ = ("_expiry_s", "_samples")

    def __init__(self) -> None:
        self._samples: deque[int] = deque(maxlen=_SAMPLES_MAX)
        self._expiry_s = 0.0

    def update(self, ttl_s: int, now_s: float) -> None:
        """Process the TTL of an answer with addresses."""
        # The same cache entry, counted down, says nothing new.
        if not self._samples or abs(now_s + ttl_s - self._expiry_s) > _JITTER_S:
            self._samples.append(min(ttl_s, LOOKUP_TTL_MAX))
        self._expiry_s = now_s + ttl_s
        steady = self._steady_samples()
        if steady and max(steady) + _JITTER_S < max(self._samples):
            self._samples = deque(steady, maxlen=_SAMPLES_MAX)  # the others are from before the TTL fell

    def _steady_samples(self) -> list[int]:
        """Return the latest samples if they are equal, and from a resolver with one cache; else none."""
        samples = list(self._samples)
        latest = samples[-_STEADY_SAMPLES:]
        is_steady = (
            len(latest) == _STEADY_SAMPLES
            and max(latest) - min(latest) < _JITTER_S
            and len(set(samples[-_SAMPLES_MAX // 4 :])) <= _STEADY_VALUES_MAX
        )
        return latest if is_steady else []

    def ttl(self, former: int | None = None) -> int:
        """Return the TTL in seconds; call ``update`` first.

        ``former`` is what this node reported last, perhaps before a restart. A clearly larger TTL replaces it
        at once. A smaller TTL might just be the countdown of a cache. So it takes three equal answers to lower
        the estimate, or ``_SAMPLES_MAX`` answers if they vary or are close to ``former``.
        """
        steady = self._steady_samples()
        largest = max(self._samples)
        if former is None:
            return _round_ttl(largest)
        has_fallen = (bool(steady) and largest + _JITTER_S < former) or (
            len(self._samples) == _SAMPLES_MAX and largest < former
        )
        # A busy resolver answers a TTL of 60 with 59 or less, and rarely with 60. To follow each of those would
        # alternate between 45 and 60. So one answer raises the TTL only if it is a tenth above the next usual one.
        certain = min(steady, default=largest * 9 // 10)
        return _round_ttl(largest) if has_fallen or _round_ttl(certain) > former else former
