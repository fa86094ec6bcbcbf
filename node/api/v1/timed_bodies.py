"""The times in requests for drains, forced verdicts, failovers and maintenances."""

from typing import Annotated, NamedTuple

from msgspec import Meta

from node.api.http.problem_details import Problem, invalid_body
from node.api.http.request_body import Body
from node.api_types.times import format_time, parse_time
from node.util.times import parse_datetime
from node.util.validation import Require

DURATION_S_MAX = 366 * 86_400
YEARS_AHEAD_MAX = 100


_DurationSeconds = Annotated[float, Meta(gt=0, le=DURATION_S_MAX)]
StartTime = Annotated[
    Annotated[str, Require(parse_datetime)] | None,
    Meta(
        description=f"when it begins, RFC 3339, at most {YEARS_AHEAD_MAX} years ahead; default: now",
        examples=["2026-11-22T22:00:00Z"],
    ),
]


class TimedBody(Body):
    """An override with an optional end."""

    for_s: Annotated[
        _DurationSeconds | None, Meta(description="ends automatically after this many seconds", examples=[1800])
    ] = None

    def until_ms(self, from_ms: int) -> int:
        """Return when it ends, in ms since 1970; 0 if an operator ends it."""
        return 0 if self.for_s is None else from_ms + round(self.for_s * 1000)


class Period(NamedTuple):
    """When something begins and ends, in ms since 1970. A start of 0 is at once, and an end of 0 is never."""

    from_ms: int
    until_ms: int


def read_period(noun: str, body: TimedBody, from_at: str | None, now_ms: int, default_s: int = 0) -> Period:
    """Return the times of a request; it lasts for ``default_s`` if it gives no duration. Raises ``Problem``."""
    # Programs in Go send the year 1 for a time that is not set.
    from_ms = max(0, parse_time(from_at) or 0)
    if from_ms > now_ms + YEARS_AHEAD_MAX * 1000 * DURATION_S_MAX:
        detail = f"must not be more than {YEARS_AHEAD_MAX} years ahead; leave it out to begin now"
        raise invalid_body([("/from_at", detail)])
    until_ms = body.until_ms(from_ms or now_ms)
    if not until_ms and default_s:
        until_ms = max(from_ms, now_ms) + 1000 * default_s
    if 0 < until_ms < now_ms:
        detail = f"the {noun} would have ended at {format_time(until_ms)}, which has passed"
        raise Problem("invalid", detail, "check the date of its start, or leave the start out to begin now")
    return Period(from_ms, until_ms)
