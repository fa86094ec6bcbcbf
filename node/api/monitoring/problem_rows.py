"""The form of a problem in the status."""

from typing import Literal

from node.api.v1.rows import Row


def problem_row(
    code: str,
    severity: Literal["critical", "warning", "note"],
    text: str,
    command: str,
    subject: str = "",
    *,
    since_at: str | None = None,
) -> Row:
    """Return a problem. ``command`` is what an operator runs next, and ``subject`` is added as its last argument."""
    arguments = command.split() + ([subject] if subject else [])
    return {
        "code": code,
        "subject": subject,
        "severity": severity,
        "text": text,
        "since_at": since_at,
        "next": arguments,
    }
