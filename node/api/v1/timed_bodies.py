"""The times in requests for drains, forced verdicts, failovers and maintenances."""

from typing import Annotated

from msgspec import Meta

from node.api.http.problem_details import invalid_body
from node.api.http.request_body import Body
from node.api_types.times import parse_time
from node.util.times import parse_datetime
from node.util.validation import Require

DURATION_S_MAX = 366 * 86_400
YEARS_AHEAD_MAX = 100


_DurationSeconds = Annotated[float, Meta(gt=0, le=DURATION_S_MAX)]
_Timestamp = Annotated[str, Require(parse_datetime)]


class TimedBody(Body):
    """An override with an optional end."""

    for_s: Annotated[
        _DurationSeconds | None, Meta(description="ends automatically after this many seconds", examples=[1800])
    ] = None

    def until_ms(self, from_ms: int) -> int:
        """Return when it ends, in ms since 1970; 0 if an operator ends it."""
        return 0 if self.for_s is None else from_ms + round(self.for_s * 1000)


class MaintenanceBody(TimedBody):
    """A request to freeze the verdicts of a service."""

    from_at: Annotated[
        _Timestamp | None,
        Meta(
            description="when it begins, RFC 3339, at most 100 years ahead; default: now",
            examples=["2026-11-22T22:00:00Z"],
        ),
    ] = None

    def from_ms(self, now_ms: int) -> int:
        """Return when it begins, in ms since 1970; 0 for at once. Raises ``Problem``."""
        # Programs in Go send the year 1 for a time that is not set.
        from_ms = max(0, parse_time(self.from_at) or 0)
        if from_ms > now_ms + YEARS_AHEAD_MAX * 1000 * DURATION_S_MAX:
            detail = f"must not be more than {YEARS_AHEAD_MAX} years ahead; leave it out to begin now"
            raise invalid_body([("/from_at", detail)])
        return from_ms
