"""The advice that a change will have no undo."""

from collections.abc import Iterable, Iterator

from node.api.review.outcome import Outcome
from node.state.changes.audit import SIGNED_ZONE_DELETED, TOO_LARGE, is_undoable, read_changes
from node.state.changes.audit_log import find_entry

NO_UNDO = "once it is made, this change cannot be undone"
_NO_UNDO_REASONS = {
    SIGNED_ZONE_DELETED: (
        ", because it deletes a signed zone; only a backup can bring back its records and any DNSSEC keys, "
        "and any records that change in other zones"
    ),
    TOO_LARGE: ", because it is too large for the audit log; only a backup can bring back the former records",
}


def why_final(warnings: Iterable[str]) -> str | None:
    """Return why a reviewed write cannot be undone, which may be empty; None if it can."""
    finals = (text.removeprefix(NO_UNDO) for text in warnings if text.startswith(NO_UNDO))
    return next((text.removeprefix(", because ") for text in finals), None)


def iter_no_undo_warnings(outcome: Outcome) -> Iterator[str]:
    """Warn in a preview that the write cannot be undone. The response to the write itself has ``Qdns-Undo``."""
    entry = find_entry(outcome.after.audit, outcome.index) if outcome.is_preview else None
    if entry is None or is_undoable(entry):
        return
    reason = _NO_UNDO_REASONS.get(read_changes(entry).missing, "")
    # Many small writes, such as that of a token, have no undo. For those, ``can_undo`` of a dry run is enough.
    if reason or not outcome.intent.request.is_dry_run:
        yield f"{NO_UNDO}{reason}"
