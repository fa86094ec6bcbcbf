"""The table of failures in docs/guides/troubleshooting.md."""

import re
from dataclasses import dataclass

from tests.support.documents import ROOT


@dataclass(frozen=True)
class Report:
    """A problem of the status, and its notification."""

    code: str
    receiver: str
    """``team`` or ``pager``."""
    event: str


def read_failures() -> dict[str, list[Report]]:
    """Return the reports of each row, in their order, by the text of the first column; none if "nobody" is notified."""
    page = (ROOT / "docs" / "guides" / "troubleshooting.md").read_text()
    section = page.split("\n## Failures\n")[1].split("\n## ")[0]
    _head, _rule, *rows = (line for line in section.splitlines() if line.startswith("|"))
    failures = {}
    for row in rows:
        failure, _dns, status, notified, _action = (cell.strip() for cell in row.strip("|").split("|"))
        codes = re.findall(r"`(\w+)`", status)
        notifications = re.findall(r"(\w+): `([\w.]+)`", notified)
        assert codes or notified == "nobody", f"no problem code for: {failure}"
        assert failure not in failures, f"two rows for: {failure}"
        if notified == "nobody":
            codes = []
        failures[failure] = [
            Report(code, receiver, event) for code, (receiver, event) in zip(codes, notifications, strict=True)
        ]
    return failures
