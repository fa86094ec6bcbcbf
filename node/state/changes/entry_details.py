"""Describe one log entry: its events, and services and records before and after.

They come from the State alone, so all nodes show the same.
"""

from collections.abc import Iterator

import msgspec

from node.state.apply.health_evaluation import describe_service_changes, format_some
from node.state.changes.history import HistoryUnavailable, PastState, oldest_index, require_history, state_at
from node.state.service_explanation import Line, explain_service
from node.state.state import EndpointState, Event, ServiceState, State, iter_events_after, record_values
from node.zone.name import Name, from_text, plain, to_text
from node.zone.rrset import GENERATED_TYPES, SOA, RRset, iter_record_texts, type_to_text
from node.zone.zone import Delta

RECORDS_SHOWN_MAX = 100
"""Maximum removed, and maximum added records that are shown for one zone; an import has more."""
ENDPOINTS_SHOWN_MAX = 100


class ServiceChange(msgspec.Struct, frozen=True):
    """Published addresses of a service before and after, with an explanation."""

    service: str
    before: tuple[str, ...] | None
    """None if unknown."""
    after: tuple[str, ...]
    lines: tuple[Line, ...]


class RecordChange(msgspec.Struct, frozen=True):
    """Records that a zone lost and gained, as text."""

    zone: str
    serial_from: int
    serial_to: int
    removed: tuple[str, ...]
    added: tuple[str, ...]
    more: int
    """Number of further records."""


class EntryDetails(msgspec.Struct, frozen=True):
    """One log entry."""

    index: int
    at_ms: int
    actor: str
    reason: str
    events: tuple[Event, ...]
    services: tuple[ServiceChange, ...]
    records: tuple[RecordChange, ...]
    notes: tuple[str, ...]


def entry_details(state: State, index: int) -> EntryDetails:
    """Return the details of the entry at this log index. Raises ``HistoryUnavailable``."""
    require_history(state, index)
    events = tuple(_events_at(state, index))
    if not events:
        raise HistoryUnavailable(f"the entry at index {index} has no events{_neighbours(state, index)}")
    fqdns = dict.fromkeys(from_text(event.data["service"]) for event in events if "service" in event.data)
    after = state_at(state, index, fqdns)
    before = state_at(state, index - 1, fqdns) if index - 1 >= oldest_index(state) else None
    notes = [] if before is not None else [f"the state before index {index} is unknown"]
    return EntryDetails(
        index,
        events[0].at_ms,
        events[0].actor,
        events[0].reason,
        events,
        tuple(_service_change(fqdn, before, after) for fqdn in fqdns),
        tuple(_record_changes(state, events, index)),
        tuple(notes),
    )


def _events_at(state: State, index: int) -> Iterator[Event]:
    for event in iter_events_after(state, index - 1):
        if event.index != index:
            return
        yield event


def _neighbours(state: State, index: int) -> str:
    """Return the indexes of the nearest events, as text."""
    indexes = [event.index for event in state.events.values()]
    earlier = max((other for other in indexes if other < index), default=None)
    later = min((other for other in indexes if other > index), default=None)
    near = " and ".join(str(other) for other in (earlier, later) if other is not None)
    return f"; the nearest events are at {near}" if near else ""


# --- services -------------------------------------------------------------------------------------


def _service_change(fqdn: Name, before: PastState | None, after: PastState) -> ServiceChange:
    old = before.state.services.get(fqdn) if before is not None else None
    new = after.state.services.get(fqdn)
    published = record_values(new) if new is not None else ()
    was: tuple[str, ...] | None = None
    if before is not None:
        was = record_values(old) if old is not None else ()
    lines = [Line(0, _headline(fqdn, was, published))]
    if new is None:
        lines.append(Line(1, "the service is gone"))
    elif old is None and before is not None:
        lines.append(Line(1, "the service is new"))
    elif old is not None and old.service != new.service:
        lines.append(Line(1, f"its definition changed: {describe_service_changes(old.service, new.service)}"))
    if new is not None:
        lines.extend(_endpoint_lines(after.state, old, new))
    earlier_notes = before.notes.get(fqdn, ()) if before is not None else ()
    notes = dict.fromkeys((*earlier_notes, *after.notes.get(fqdn, ())))
    lines.extend(Line(1, note) for note in notes)
    return ServiceChange(plain(fqdn), was, published, tuple(lines))


def _headline(fqdn: Name, before: tuple[str, ...] | None, after: tuple[str, ...]) -> str:
    now = format_some(list(after)) or "nothing"
    if before is None:
        return f"{to_text(fqdn)} has {now} in DNS"
    if before == after:
        return f"{to_text(fqdn)} has {now} in DNS, as before"
    return f"{to_text(fqdn)} had {format_some(list(before)) or 'nothing'} in DNS, and has {now}"


def _endpoint_lines(state: State, old: ServiceState | None, new: ServiceState) -> Iterator[Line]:
    """Explain the endpoints that changed, or all if that is unknown."""
    changed = [
        explanation
        for explanation in explain_service(state, new)
        if old is None or _facts(explanation.address, old) != _facts(explanation.address, new)
    ]
    for explanation in changed[:ENDPOINTS_SHOWN_MAX]:
        yield from (Line(line.depth + 1, line.text) for line in explanation.lines)
    if len(changed) > ENDPOINTS_SHOWN_MAX:
        yield Line(1, f"and {len(changed) - ENDPOINTS_SHOWN_MAX} more endpoints")


def _facts(address: str, service_state: ServiceState) -> tuple[bool, EndpointState | None, object]:
    return (
        address in service_state.published,
        dict(service_state.endpoints).get(address),
        dict(service_state.overrides).get(address),
    )


# --- records --------------------------------------------------------------------------------------


def _record_changes(state: State, events: tuple[Event, ...], index: int) -> Iterator[RecordChange]:
    for text in dict.fromkeys(event.data["zone"] for event in events if event.kind == "zone.changed"):
        zone = state.zones.get(from_text(text))
        if zone is None:
            continue
        deltas = [delta for delta in zone.history if delta.index == index]
        if deltas:
            yield _record_change(zone.name, deltas)


def _record_change(zone: Name, deltas: list[Delta]) -> RecordChange:
    removed: list[str] = []
    added: list[str] = []
    for delta in deltas:
        for rrset in delta.removed:
            removed += _texts(rrset)
        for rrset in delta.added:
            added += _texts(rrset)
    # A delta has whole RRsets, so the records that stayed are on both sides.
    same = set(removed) & set(added)
    removed = [text for text in removed if text not in same]
    added = [text for text in added if text not in same]
    shown_removed, shown_added = tuple(removed[:RECORDS_SHOWN_MAX]), tuple(added[:RECORDS_SHOWN_MAX])
    more = len(removed) + len(added) - len(shown_removed) - len(shown_added)
    return RecordChange(
        plain(zone), deltas[0].serial_from, deltas[-1].serial_to, shown_removed, shown_added, more
    )


def _texts(rrset: RRset) -> Iterator[str]:
    """Yield the records as text, without signatures and the SOA, whose serial is shown anyway."""
    if rrset.type == SOA or rrset.type in GENERATED_TYPES:
        return
    head = f"{to_text(rrset.name)} {rrset.ttl} {type_to_text(rrset.type)}"
    for text in iter_record_texts(rrset):
        yield f"{head} {text}"
