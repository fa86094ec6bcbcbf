"""The refusal of a command whose format some nodes cannot read.

The nodes exchange the newest format they read (``node.state.node_tags``). Commands of a newer format are refused
until all voters and learners read it. Replicas do not count: one that is too old halts.
"""

from collections.abc import Iterable


def unsupported_reason(needed: int, present: int, holders: Iterable[str] = ()) -> str:
    """Return why a command of a newer format is refused."""
    names = ", ".join(holders)
    why = f"upgrade {names}" if names else "some nodes may not support a newer one"
    return f"this change needs log format {needed}, but the cluster uses format {present}: {why}"
