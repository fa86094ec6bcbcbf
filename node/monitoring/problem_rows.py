"""The form of a problem in the status."""

from typing import Annotated

from msgspec import Struct

from node.api.http.field_types import Timestamp, doc
from node.util.faults import FaultSeverity


class StatusProblem(Struct):
    """Something that needs attention, or a note on overrides and maintenance."""

    code: Annotated[str, doc("machine-readable code")]
    subject: Annotated[str, doc("the node, zone, service, push target or receiver, if any")]
    severity: FaultSeverity
    text: str
    since_at: Timestamp
    next: Annotated[list[str], doc("the command to run next")]


def problem_row(
    code: str,
    severity: FaultSeverity,
    text: str,
    command: str,
    subject: str = "",
    *,
    since_at: str | None = None,
) -> StatusProblem:
    """Return a problem. ``command`` is what an operator runs next, and ``subject`` is added as its last argument."""
    arguments = command.split() + ([subject] if subject else [])
    return StatusProblem(
        code=code, subject=subject, severity=severity, text=text, since_at=since_at, next=arguments
    )
