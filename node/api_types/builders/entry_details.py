"""Describe one log entry: its events, and the records that it removed and added.

They come from the State alone, so all nodes show the same.
"""

from collections.abc import Iterator
from itertools import takewhile

import msgspec

from node.api_types.events import RecordChange
from node.state.changes.older_events import iter_kept_events
from node.state.event_queries import has_gap
from node.state.state import Event, State
from node.zone.name import Name, format_name, from_text, to_text
from node.zone.rdata_text import iter_record_texts
from node.zone.rrset import GENERATED_TYPES, SOA, RRset, type_to_text
from node.zone.zone import Delta

RECORDS_SHOWN_MAX = 100
"""Maximum removed, and maximum added records that are shown for one zone; an import has more."""


class UnknownEntry(ValueError):
    """The State has no events for a log entry. ``is_old`` means that they may have been dropped."""

    def __init__(self, text: str, *, is_old: bool = False) -> None:
        super().__init__(text)
        self.is_old = is_old


class EntryDetails(msgspec.Struct, frozen=True):
    """One log entry."""

    index: int
    at_ms: int
    actor: str
    reason: str
    events: tuple[Event, ...]
    records: tuple[RecordChange, ...]
    notes: tuple[str, ...]
    """What is no longer known."""


def entry_details(state: State, index: int) -> EntryDetails:
    """Return the details of the entry at this log index. Raises ``UnknownEntry``."""
    if index > state.index:
        raise UnknownEntry(f"change {index} does not exist yet: the newest is {state.index}")
    recent = takewhile(lambda event: event.index >= index, iter_kept_events(state))
    events = tuple(event for event in recent if event.index == index)[::-1]
    # The oldest of the newest events may not be the first one of its entry.
    is_old = has_gap(state, index - 1)
    if not events and is_old:
        raise UnknownEntry(f"the events of change {index} are no longer kept", is_old=True)
    if not events:
        raise UnknownEntry(f"change {index} has no events{_neighbours(state, index)}")
    notes = ["some of its events may no longer be kept"] if is_old else []
    records = []
    for zone_name in dict.fromkeys(
        from_text(event.subject) for event in events if event.kind == "zone.changed"
    ):
        zone = state.zones.get(zone_name)
        deltas = [] if zone is None else [delta for delta in zone.history if delta.index == index]
        if deltas:
            records.append(_record_change(zone_name, deltas))
        else:
            notes.append(f"the changed records of {format_name(zone_name)} are no longer kept")
    first = events[0]
    return EntryDetails(index, first.at_ms, first.actor, first.reason, events, tuple(records), tuple(notes))


def _neighbours(state: State, index: int) -> str:
    """Return the indexes of the nearest events, as text."""
    indexes = [event.index for event in state.events.values()]
    earlier = max((other for other in indexes if other < index), default=None)
    later = min((other for other in indexes if other > index), default=None)
    near = " and ".join(str(other) for other in (earlier, later) if other is not None)
    return f"; the nearest events are at {near}" if near else ""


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
    shown_removed = tuple(removed[:RECORDS_SHOWN_MAX])
    shown_added = tuple(added[:RECORDS_SHOWN_MAX])
    more = len(removed) + len(added) - len(shown_removed) - len(shown_added)
    return RecordChange(
        format_name(zone), deltas[0].serial_from, deltas[-1].serial_to, shown_removed, shown_added, more
    )


def _texts(rrset: RRset) -> Iterator[str]:
    """Yield the records as text, without signatures and the SOA, whose serial is shown anyway."""
    if rrset.type == SOA or rrset.type in GENERATED_TYPES:
        return
    head = f"{to_text(rrset.name)} {rrset.ttl} {type_to_text(rrset.type)}"
    for text in iter_record_texts(rrset):
        yield f"{head} {text}"
