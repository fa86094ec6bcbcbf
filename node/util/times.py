"""Recognize a stored time that was written while the cluster's clock was ahead."""

from typing import Final

TOLERANCE_MS: Final = 60_000
"""The times of two nodes that agree on the time differ by less (``raft.consensus.clocks``)."""


def is_in_future(time_ms: int, now_ms: int) -> bool:
    """Return whether something that has happened has a time that is still to come; both in ms since 1970 UTC."""
    return time_ms > now_ms + TOLERANCE_MS
