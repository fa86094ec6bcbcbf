"""Times in JSON responses."""

from datetime import UTC
from functools import lru_cache

from node.util.times import parse_datetime, to_datetime

DAY_MS = 86_400_000


def format_time(at_ms: int) -> str | None:
    """Write a time as RFC 3339 in UTC with milliseconds; 0 is no time."""
    if at_ms <= 0:
        return None
    return f"{_format_second(at_ms // 1000)}.{at_ms % 1000:03d}Z"


@lru_cache(maxsize=1024)
def _format_second(at_s: int) -> str:
    """Format a whole second. This is cached, because the status has thousands of times and many share a second."""
    return f"{to_datetime(1000 * at_s):%Y-%m-%dT%H:%M:%S}"


def parse_time(text: object) -> int | None:
    """Return a time in ms since 1970, or None for anything else. A time without an offset is in UTC."""
    if not isinstance(text, str):
        return None
    try:
        return round(parse_datetime(text, UTC).timestamp() * 1000)
    except ValueError, OverflowError:
        return None
