"""Find out which nodes support which command format.

The nodes exchange the newest format they read (``node.state.node_tags``). Commands of a newer format are refused
until all voters and learners read it. Replicas do not count: one that is too old halts.
"""

from collections.abc import Iterable, Mapping
from typing import Any


def newest_read(rows: Iterable[Mapping[str, Any]]) -> int:
    """Return the newest format that any voter or learner reads, from the nodes' status rows."""
    formats = (row.get("reads_format") for row in _without_replicas(rows))
    return max((number for number in formats if isinstance(number, int)), default=0)


def nodes_blocking_upgrade(needed: int, rows: Iterable[Mapping[str, Any]]) -> tuple[str, ...]:
    """Return the voters and learners, as text, that are not known to read the format."""
    blocking = (row for row in _without_replicas(rows) if (row.get("reads_format") or 0) < needed)
    return tuple(map(_describe_node, blocking))


def _without_replicas(rows: Iterable[Mapping[str, Any]]) -> list[Mapping[str, Any]]:
    return [row for row in rows if row.get("member_role") != "replica"]


def _describe_node(row: Mapping[str, Any]) -> str:
    format_ = row.get("reads_format")
    if format_ is not None:
        return f"{row['name']} (version {row.get('version')}, reads format {format_})"
    return f"{row['name']} ({row.get('version') or 'does not answer'})"


def unsupported_reason(needed: int, present: int, holders: Iterable[str] = ()) -> str:
    """Return why a command of a newer format is refused."""
    names = ", ".join(holders)
    why = f"upgrade {names}" if names else "some nodes may not support a newer one"
    return f"this change needs log format {needed}, but the cluster uses format {present}: {why}"
