"""Times as text, and stored times. These may be far in the future: a client chose them, or the clock was ahead."""

from datetime import UTC, date, datetime, timedelta, tzinfo
from typing import Final

TOLERANCE_MS: Final = 60_000
"""Upper bound for the difference between two clocks that agree; see ``raft.consensus.clocks``."""
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_LATEST_MS: Final = 253_402_300_799_000
"""The last second of the year 9999, with which ``datetime`` and RFC 3339 end."""


def parse_datetime(text: str, assumed_zone: tzinfo | None = None) -> datetime:
    """Read an RFC 3339 time. Only with ``assumed_zone`` may it lack the offset from UTC. Raises ``ValueError``."""
    try:
        moment = datetime.fromisoformat(text)
    except ValueError:
        raise ValueError(f"{text!r} is not a time such as 2026-11-22T14:00:00Z") from None
    zone = moment.tzinfo or assumed_zone
    if zone is None:
        raise ValueError(f"{text!r} has no offset from UTC; write 2026-11-22T14:00:00Z")
    return moment.replace(tzinfo=zone)


def is_date(text: str) -> bool:
    """Return whether a text is a day without a time, such as ``2026-11-22``."""
    try:
        return date.fromisoformat(text).isoformat() == text
    except ValueError:
        return False


def to_datetime(time_ms: int) -> datetime:
    """Convert ms since 1970 to a time in UTC. One outside the years 1970 to 9999 becomes the nearest inside them.

    Use it for every stored time: ``datetime.fromtimestamp`` raises for some, and one would break a whole page.
    """
    return _EPOCH + timedelta(milliseconds=min(max(time_ms, 0), _LATEST_MS))


def is_in_future(time_ms: int, now_ms: int) -> bool:
    """Return whether the timestamp of a past event lies in the future. Times are in ms since 1970 UTC."""
    return time_ms > now_ms + TOLERANCE_MS
