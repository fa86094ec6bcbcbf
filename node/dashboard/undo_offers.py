"""The one rule for where the dashboard offers Undo."""

from itertools import count

from node.api.auth.authorization import require_allowed
from node.api.auth.zone_access import find_zones_taken_over
from node.api.http.http_types import Identity
from node.api.http.problem_details import Problem
from node.state.changes.audit import is_undoable
from node.state.changes.undo import plan_undo
from node.state.state import AuditEntry, State
from node.state.texts.sentences import CHANGES_BYTES_MAX

PAUSES_MAX = 1_000
"""A plan is given up after about this many records, because a page makes one for each of its rows."""
_WRITE_SCOPES = ("records:write", "services:write", "endpoints:operate")


class _TooMuchWork(Exception):
    """Planning an undo would make a page slow."""


def offers_undo(state: State, entry: AuditEntry, identity: Identity) -> bool:
    """Return whether the undo of an entry would change something now, and the client may make that change.

    The entry must not be from before a restore. If it is too large to plan here, its preview has the last word.
    """
    if not entry.changes or not any(map(identity.has_scope, _WRITE_SCOPES)):
        return False
    if find_zones_taken_over(state, entry, identity):
        return False
    if len(entry.changes) > CHANGES_BYTES_MAX:
        return is_undoable(entry)
    pauses = count()

    def pause() -> None:
        if next(pauses) > PAUSES_MAX:
            raise _TooMuchWork

    try:
        steps = plan_undo(state, entry, pause).steps
        for step in steps:
            require_allowed(identity, step, state.whole)
    except _TooMuchWork:
        return is_undoable(entry)
    except Problem:
        return False
    return bool(steps)
