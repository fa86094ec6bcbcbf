"""Merges the findings of a zone check that differ only in their names, so that one kind does not bury the others."""

from collections.abc import Iterable

from node.util.text import and_more
from node.zone.dnssec.signatures import Finding
from node.zone.name import format_name

NAMES_SHOWN = 3


def merge_alike(findings: Iterable[Finding]) -> list[Finding]:
    """Return the findings in their order. Of more than a few with the same text, the first names the others."""
    groups: dict[tuple[str, int, str], list[Finding]] = {}
    for finding in findings:
        groups.setdefault((finding.level, finding.type, finding.text), []).append(finding)
    merged: list[Finding] = []
    for first, *others in groups.values():
        if len(others) < NAMES_SHOWN:
            merged += (first, *others)
            continue
        names = ", ".join(format_name(other.name) for other in others[:NAMES_SHOWN])
        text = f"{first.text}; the same goes for {names}{and_more(len(others) - NAMES_SHOWN)}"
        merged.append(first._replace(text=text))
    return merged
