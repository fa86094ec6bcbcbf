"""Recognize a stored time that was written while the cluster's clock was ahead."""

from typing import Final

TOLERANCE_MS: Final = 60_000
"""Upper bound for the difference between two clocks that agree; see ``raft.consensus.clocks``."""


def is_in_future(time_ms: int, now_ms: int) -> bool:
    """Return whether the timestamp of a past event lies in the future. Times are in ms since 1970 UTC."""
    return time_ms > now_ms + TOLERANCE_MS
