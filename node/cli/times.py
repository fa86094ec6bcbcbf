"""Parse and format times."""

import re
from datetime import UTC, datetime, timedelta
from math import ceil
from time import time

from node.util.times import parse_datetime, to_datetime

_START_OF_DATE = re.compile(r"\d{4}-")


def now_s() -> float:
    """Return the Unix time. All commands use this clock, so tests can replace it."""
    return time()


def utc_now() -> str:
    """Return the time as the API writes it: RFC 3339 in UTC, to the millisecond."""
    moment = datetime.fromtimestamp(now_s(), UTC)
    return f"{moment:%Y-%m-%dT%H:%M:%S}.{moment.microsecond // 1000:03d}Z"


def age_s(text: str | None) -> float | None:
    """Return the age of a time in seconds, None without one."""
    if not text:
        return None
    try:
        return max(0.0, now_s() - parse_datetime(text).timestamp())
    except ValueError:
        return None


def ago(text: str | None) -> str:
    """Format the age of a time, ``4m ago``; ``-`` without one."""
    from node.util.text import format_duration  # --help does not need it

    seconds = age_s(text)
    return "-" if seconds is None else f"{format_duration(seconds, units=1)} ago"


def until(text: str) -> str:
    """Format the time left, ``in 3d``, or ``now``."""
    from node.util.text import format_duration

    seconds = parse_datetime(text).timestamp() - now_s()
    return f"in {format_duration(seconds, units=1)}" if seconds > 0 else "now"


def clock(text: str | None, *, zone_format: str = "") -> str:
    """Format a time as local time, ``14:01:02``, with the date if it is not today."""
    if not text:
        return "-"
    try:
        local = parse_datetime(text).astimezone()
    except ValueError, OverflowError:  # east of Greenwich, the end of the year 9999 is in the next one
        return text
    today = datetime.fromtimestamp(now_s()).astimezone().date()
    date_format = "" if local.date() == today else "%Y-%m-%d "
    return local.strftime(f"{date_format}%H:%M:%S{zone_format}")


def clock_with_zone(text: str | None) -> str:
    """Like ``clock``, but ``14:01:02 CET``, for a time that somebody may have typed in another zone."""
    return clock(text, zone_format=" %Z")


def utc_minute(text: str) -> str:
    """Format the time until which somebody must wait, ``02:51 UTC``, with the date if it is not today.

    It is rounded up, so that the wait is over at that minute.
    """
    moment = to_datetime(60_000 * ceil(parse_datetime(text).timestamp() / 60))
    is_today = moment.date() == datetime.fromtimestamp(now_s(), UTC).date()
    return f"{moment:%H:%M} UTC" if is_today else f"{moment:%Y-%m-%d %H:%M} UTC"


def duration_s(text: str) -> float:
    """Read ``250ms``, ``5s``, ``1h30m``, ``1w`` or a number of seconds. Raises ``ValueError``."""
    from node.util.field_types import parse_typed_duration_s

    return parse_typed_duration_s(text)


def since(text: str) -> datetime:
    """Parse an RFC 3339 time, or a duration before now. Raises ``ValueError``."""
    try:
        return parse_datetime(text)
    except ValueError:
        return datetime.fromtimestamp(now_s()).astimezone() - timedelta(seconds=duration_s(text))


def begin(text: str) -> str:
    """Parse an RFC 3339 time, or a duration from now, and return it in the format of the API.

    Raises ``ValueError``.
    """
    try:
        begin_s = parse_datetime(text).timestamp()
    except ValueError:
        if _START_OF_DATE.match(text):
            typed = f"{parse_datetime(text, UTC):%Y-%m-%dT%H:%M:%S}".removesuffix(":00")
            raise ValueError(f"{text!r} needs a time zone; add one: {typed}Z or {typed}+01:00") from None
        begin_s = now_s() + duration_s(text)
    return f"{to_datetime(int(1000 * begin_s)):%Y-%m-%dT%H:%M:%SZ}"


def grouped(number: int) -> str:
    """Format a number in groups of three digits: ``48 211``."""
    return f"{number:,}".replace(",", " ")
