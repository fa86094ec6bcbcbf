"""The form of a problem in the status."""

from collections.abc import Iterable

from node.api_types.problems import StatusProblem
from node.util.faults import FaultSeverity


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


def describe_difference(what: str, sides: Iterable[list[str]]) -> str:
    """Return a text such as "the data of ns3 differs from that of ns1, ns2"; the nodes of one side agree."""
    first, *others = map(", ".join, sides)
    return f"the {what} of {first} differs from that of {' and from that of '.join(others)}"
