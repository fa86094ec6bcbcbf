"""Reconstruct the State at an earlier log index.

The last event of an entry has the former values of the members and services that the entry changed. Put back from the
newest event on, they lead to the State at an index. Zones have their own history.

Notes say what is no longer known. Ended leases and the records on push targets are not included.
"""

from collections.abc import Collection, Iterable, Mapping
from typing import NamedTuple

import msgspec
from immutables import Map

from node.state.changes.former_values import Undo, read_undo, undo_service
from node.state.state import Event, State, ZoneView, newest_events, oldest_event_number
from node.state.zone_view import update_view
from node.zone.name import Name, from_text
from node.zone.zone import Zone, zone_at


class HistoryUnavailable(ValueError):
    """The State at that index is unknown. ``is_old``: it was known once."""

    def __init__(self, text: str, *, is_old: bool = False) -> None:
        super().__init__(text)
        self.is_old = is_old


class PastState(NamedTuple):
    """The State at an earlier index, and notes by zone or service on what is unknown."""

    state: State
    notes: Mapping[Name, tuple[str, ...]]


def oldest_index(state: State) -> int:
    """Return the oldest log index with a known State; 0 for the beginning."""
    state = state.whole
    oldest = oldest_event_number(state)
    index = state.events[oldest].index if oldest else 0
    for event in state.events.values():
        if event.kind == "restore.completed":  # events do not have the contents of a backup
            index = max(index, event.index)
    return index


def require_history(state: State, index: int) -> None:
    """Raise ``HistoryUnavailable`` for a future index or one that is too old."""
    if index > state.index:
        raise HistoryUnavailable(f"index {index} does not exist yet: the newest is {state.index}")
    oldest = oldest_index(state)
    if index < oldest:
        raise HistoryUnavailable(f"index {index} is too old: the history begins at index {oldest}", is_old=True)


def state_at(state: State, index: int, fqdns: Collection[Name] | None = None) -> PastState:
    """Return the State right after the entry at this log index, with these services or all.

    Raises ``HistoryUnavailable``.
    """
    if isinstance(state, ZoneView):
        return _view_at(state, index, fqdns)
    require_history(state, index)
    selected = state.services
    if fqdns is not None:
        selected = Map({fqdn: selected[fqdn] for fqdn in fqdns if fqdn in selected})
    services, members = selected.mutate(), state.members
    notes: dict[Name, tuple[str, ...]] = {}
    later: list[Event] = []
    for event in newest_events(state):
        if event.index <= index:
            break
        later.append(event)
        undo = read_undo(event.undo) if event.undo else Undo()
        members = members if undo.members is None else undo.members
        for former in undo.services:
            # Former values are differences. After a lost one, the older ones have nothing to be applied to.
            if former.fqdn in notes or (fqdns is not None and former.fqdn not in fqdns):
                continue
            if former.is_lost:
                notes[former.fqdn] = (
                    f"its state before index {event.index} is unknown: the one after it is shown",
                )
                continue
            past = undo_service(services.get(former.fqdn), former)
            if past is None:
                services.pop(former.fqdn, None)
            else:
                services[former.fqdn] = past
    then = msgspec.structs.replace(
        state,
        index=index,
        members=members,
        services=services.finish(),
        zones=_zones_at(state, later[::-1], index, notes),
        leases=Map({key: lease for key, lease in state.leases.items() if lease.since <= index}),
        targets=Map(),
        class_rrsets=Map(),
    )
    return PastState(then, notes)


def _view_at(view: ZoneView, index: int, fqdns: Collection[Name] | None) -> PastState:
    """Go back in the whole State: one event has the former services of all zones that its entry changed."""
    past = state_at(view.whole, index, fqdns)
    then = update_view(view, past.state)
    notes = {
        name: texts for name, texts in past.notes.items() if name in view.readable or name in then.services
    }
    return PastState(then, notes)


def _zones_at(
    state: State, since: Iterable[Event], index: int, notes: dict[Name, tuple[str, ...]]
) -> "Map[Name, Zone]":
    own_events: dict[str, list[Event]] = {}
    for event in since:
        if event.kind.startswith("zone."):
            own_events.setdefault(event.data["zone"], []).append(event)
    zones = state.zones.mutate()
    for text, events in own_events.items():
        name = from_text(text)
        zone = _zone_at(state.zones.get(name), events, index)
        if isinstance(zone, str):
            notes[name] = (*notes.get(name, ()), zone)
        elif zone is not None:
            zones[name] = zone
        else:
            zones.pop(name, None)
    return zones.finish()


def _zone_at(now: Zone | None, since: list[Event], index: int) -> Zone | str | None:
    """Return the zone at the index, None if there was none, or why it is unknown."""
    events = [
        event for event in since if event.kind not in ("zone.serial_policy_changed", "zone.metadata_changed")
    ]
    if not events:
        return now
    if events[0].kind == "zone.created":
        return None
    gone = next((event.index for event in events if event.kind == "zone.deleted"), None)
    if now is None or gone is not None:
        return f"the zone was deleted at index {gone}, its records are unknown"
    deltas = [delta for delta in now.history if delta.index > index]
    replaced = next((event.index for event in events if event.kind == "zone.imported"), None)
    # The zone's history must reach back to the first change after the index, without an import in between.
    if replaced is not None or events[0].data["serial"] not in {str(delta.serial_to) for delta in deltas}:
        behind = replaced or (now.history[0].index if now.history else events[-1].index)
        return f"the records before index {behind} are unknown: the current ones are shown"
    return zone_at(now, index)
