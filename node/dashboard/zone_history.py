"""The History tab of a zone: who changed what."""

from itertools import islice

from starlette.responses import Response

from node.api.auth.zone_access import identity_for_entry
from node.api.context import ApiContext
from node.api.http.http_types import Identity, Request
from node.api.http.names import named_zone
from node.api.http.query_params import read_count
from node.api.record_index import natural_key, record_text, records_of
from node.api_types.field_types import Row
from node.api_types.times import format_time
from node.dashboard.layout import page
from node.dashboard.sentences import event_summaries
from node.dashboard.undo_offers import offers_undo
from node.dashboard.zones import AUDIT_ENTRIES_READ, may_read_entry, render_zone_page
from node.state.changes.audit_filter import select_part, zones_of_entry
from node.state.changes.audit_log import iter_newest
from node.state.changes.plan_difference import Definition, PlanDifference
from node.state.changes.undo import find_differences
from node.state.state import AuditEntry
from node.state.texts.sentences import CHANGES_BYTES_MAX
from node.util.cancellation import raise_if_cancelled
from node.util.field_types import write_seconds
from node.util.shell import quote_word
from node.zone.name import Name, format_name, relative_text, to_text
from node.zone.rrset import RRset, type_to_text

ENTRIES_SHOWN = 25
LINES_SHOWN = 10


@page("/zones/{zone}/history", accepts_zone_scopes=True)
def get_zone_history(context: ApiContext, request: Request) -> Response:
    """Show the entries of the audit log about a zone, from the number ``before`` back."""
    return _history_page(context, request)


def _history_page(context: ApiContext, request: Request) -> Response:
    state = context.state()
    zone = named_zone(state, request.values["zone"])
    log = state.whole.audit
    zone_text = to_text(zone.name)
    rows = list[Row]()
    older = None
    entries = iter_newest(log, read_count(request, "before", log.next))
    for count, (number, entry) in enumerate(entries):
        is_wanted = zone_text in zones_of_entry(entry) and may_read_entry(state, entry)
        if count == AUDIT_ENTRIES_READ or (is_wanted and len(rows) == ENTRIES_SHOWN):
            older = number + 1
            break
        if is_wanted:
            before_restore = number < log.first_own
            identity = identity_for_entry(state, entry, request.identity, before_restore=before_restore)
            with request.failures.isolate(f"change {entry.index}"):
                can_undo = not before_restore and offers_undo(state, entry, request.identity)
                rows.append(_entry_row(entry, zone.name, identity, can_undo=can_undo))
    return render_zone_page(
        "zone_history.html.j2",
        context,
        request,
        state,
        zone,
        tab="history",
        entries=rows,
        older=older,
        command=f"qdns event audit --name {quote_word(format_name(zone.name))}",
        is_first_page="before" not in request.query,
    )


def _entry_row(entry: AuditEntry, apex: Name, identity: Identity, *, can_undo: bool) -> Row:
    part = select_part(entry, apex) or entry
    found = find_differences(part, raise_if_cancelled) if len(part.changes) <= CHANGES_BYTES_MAX else ()
    differences = sorted(found, key=_order)
    lines = [line for difference in differences for line in _difference_lines(difference, apex, identity)]
    if not lines:
        lines = [("changed", summary) for summary in event_summaries(part)]
    return {
        "index": entry.index,
        "at": format_time(entry.at_ms),
        "actor": entry.actor,
        "reason": entry.reason,
        "lines": list(islice(lines, LINES_SHOWN)),
        "more": max(0, len(lines) - LINES_SHOWN),
        "can_undo": can_undo,
        "other_zones": len(set(zones_of_entry(entry)) - {to_text(apex)}),
    }


def _order(difference: PlanDifference) -> tuple[bytes, ...]:
    """Sort records as the list of the zone does, after all other changes."""
    rrset = difference.after or difference.before
    return natural_key(rrset.name) if isinstance(rrset, RRset) else ()


def _difference_lines(difference: PlanDifference, apex: Name, identity: Identity) -> list[tuple[str, str]]:
    """Return pairs of "added", "removed" or "changed" and a text; of an RRset only the records that differ."""
    before = _record_lines(difference.before, apex)
    after = _record_lines(difference.after, apex)
    if difference.kind != "record" or not (before or after):
        text = difference.text_for(identity.may_change)
        return [(difference.change, f"{difference.kind} {difference.name} {text}")]
    removed = [("removed", line) for line in before if line not in after]
    return removed + [("added", line) for line in after if line not in before]


def _record_lines(rrset: Definition | None, apex: Name) -> list[str]:
    if not isinstance(rrset, RRset):
        return []
    head = f"{relative_text(rrset.name, apex)} {write_seconds(rrset.ttl)} {type_to_text(rrset.type)}"
    return [
        f"{head} {record_text(record)}{' (disabled)' if record.is_disabled else ''}"
        + (f" ; {record.comment}" if record.comment else "")
        for record in records_of(rrset)
    ]
