"""The form of a problem in the status."""

from typing import Literal

from node.api.rows import Row


def problem_row(
    code: str,
    severity: Literal["critical", "warning", "note"],
    text: str,
    command: str,
    subject: str = "",
    *,
    since_at: str | None = None,
) -> Row:
    """Return a problem with the command to go on with, and what that command is about."""
    next_ = command.split() + ([subject] if subject else [])
    return {
        "code": code,
        "subject": subject,
        "severity": severity,
        "text": text,
        "since_at": since_at,
        "next": next_,
    }
