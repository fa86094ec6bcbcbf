"""The State at an earlier log index.

The last event of an entry has the former values of the members and services that the entry changed. Put back from the
newest event on, they lead to the State at an index. Zones have their own history.

Notes say what is no longer known. Ended leases and the records on push targets are not included.
"""

from collections.abc import Collection, Iterable, Mapping
from typing import Any, NamedTuple

import msgspec
from immutables import Map

from node.health.service import Endpoint
from node.state.command import Member
from node.state.state import EndpointState, Event, ServiceState, State, newest_events, oldest_event_number
from node.state.zone_view import ZoneView, update_view
from node.zone.name import Name, from_text
from node.zone.zone import Zone, zone_at

UNDO_BYTES_MAX = 32 * 1024
"""Limit for the former values of one service: events hold them, so longer ones are dropped."""


class _FormerService(msgspec.Struct, frozen=True, omit_defaults=True):
    fqdn: Name
    fields: dict[str, msgspec.Raw] = {}
    """Former values of changed fields. Of endpoints only those between equal ones: (equal before, equal after, rest)."""
    is_new: bool = False
    is_lost: bool = False


class _Undo(msgspec.Struct, frozen=True, omit_defaults=True):
    services: tuple[_FormerService, ...] = ()
    members: tuple[Member, ...] | None = None
    """None if they were the same."""


_encode = msgspec.msgpack.Encoder().encode
_read_undo = msgspec.msgpack.Decoder(_Undo).decode
_read_field = {
    field.name: msgspec.msgpack.Decoder(field.type).decode for field in msgspec.structs.fields(ServiceState)
} | {
    "endpoints": msgspec.msgpack.Decoder(tuple[int, int, tuple[tuple[str, EndpointState], ...]]).decode,
    "definitions": msgspec.msgpack.Decoder(tuple[int, int, tuple[Endpoint, ...]]).decode,
}


def make_undo(before: State, after: State, fqdns: Iterable[Name]) -> bytes:
    """Return the former values of the members and of these services; empty if none differs."""
    if before.services is after.services and before.members is after.members:
        return b""
    pairs = [(fqdn, before.services.get(fqdn), after.services.get(fqdn)) for fqdn in fqdns]
    services = tuple(_former_service(fqdn, old, new) for fqdn, old, new in pairs if old is not new)
    members = None if before.members == after.members else before.members
    return _encode(_Undo(services, members)) if services or members is not None else b""


def _former_service(fqdn: Name, old: ServiceState | None, new: ServiceState | None) -> _FormerService:
    if old is None:
        return _FormerService(fqdn, is_new=True)
    fields: dict[str, Any] = {}
    for name in ServiceState.__struct_fields__:
        value = getattr(old, name)
        if new is None or (value is not getattr(new, name) and value != getattr(new, name)):
            fields[name] = value
    if "endpoints" in fields:
        fields["endpoints"] = _different_part(old.endpoints, new.endpoints if new else ())
    if "service" in fields:
        fields["service"] = msgspec.structs.replace(old.service, endpoints=())
        fields["definitions"] = _different_part(old.service.endpoints, new.service.endpoints if new else ())
    encoded = {name: msgspec.Raw(_encode(value)) for name, value in fields.items()}
    if sum(len(memoryview(value)) for value in encoded.values()) > UNDO_BYTES_MAX:
        return _FormerService(fqdn, is_lost=True)
    return _FormerService(fqdn, encoded)


def _different_part(old: tuple[Any, ...], new: tuple[Any, ...]) -> tuple[int, int, tuple[Any, ...]]:
    first = _common_length(old, new)
    last = _common_length(old[first:][::-1], new[first:][::-1])
    return first, last, old[first : len(old) - last]


def _common_length(one: tuple[Any, ...], two: tuple[Any, ...]) -> int:
    pairs = enumerate(zip(one, two, strict=False))
    return next((number for number, (left, right) in pairs if left != right), min(len(one), len(two)))


def _undo_service(now: ServiceState | None, former: _FormerService) -> ServiceState | None:
    if former.is_new:
        return None
    fields: dict[str, Any] = {name: _read_field[name](value) for name, value in former.fields.items()}
    if "endpoints" in fields:
        fields["endpoints"] = _put_back(now.endpoints if now else (), fields["endpoints"])
    if "service" in fields:
        endpoints = _put_back(now.service.endpoints if now else (), fields.pop("definitions"))
        fields["service"] = msgspec.structs.replace(fields["service"], endpoints=endpoints)
    return msgspec.structs.replace(now, **fields) if now else ServiceState(**fields)


def _put_back(now: tuple[Any, ...], part: tuple[int, int, tuple[Any, ...]]) -> tuple[Any, ...]:
    first, last, between = part
    return (*now[:first], *between, *now[len(now) - last :])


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
    known = state.services
    if fqdns is not None:
        known = Map({fqdn: known[fqdn] for fqdn in fqdns if fqdn in known})
    services, members, notes = known.mutate(), state.members, dict[Name, tuple[str, ...]]()
    later: list[Event] = []
    for event in newest_events(state):
        if event.index <= index:
            break
        later.append(event)
        undo = _read_undo(event.undo) if event.undo else _Undo()
        members = members if undo.members is None else undo.members
        for former in undo.services:
            if former.fqdn in notes or (fqdns is not None and former.fqdn not in fqdns):
                continue
            if former.is_lost:
                notes[former.fqdn] = (
                    f"its state before index {event.index} is unknown: the one after it is shown",
                )
                continue
            past = _undo_service(services.get(former.fqdn), former)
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
        leases=Map({key: each for key, each in state.leases.items() if each.since <= index}),
        targets=Map(),
        class_rrsets=Map(),
    )
    return PastState(then, notes)


def _view_at(view: ZoneView, index: int, fqdns: Collection[Name] | None) -> PastState:
    """Go back in the whole State: one event has the former services of all zones that its entry changed."""
    past = state_at(view.whole, index, fqdns)
    then = update_view(view, past.state)
    notes = {name: each for name, each in past.notes.items() if name in view.readable or name in then.services}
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
    events = [each for each in since if each.kind != "zone.serial_policy_changed"]
    if not events:
        return now
    if events[0].kind == "zone.created":
        return None
    gone = next((each.index for each in events if each.kind == "zone.deleted"), None)
    if now is None or gone is not None:
        return f"the zone was deleted at index {gone}, its records are unknown"
    deltas = [each for each in now.history if each.index > index]
    replaced = next((each.index for each in events if each.kind == "zone.imported"), None)
    if replaced is not None or events[0].data["serial"] not in {str(each.serial_to) for each in deltas}:
        behind = replaced or (now.history[0].index if now.history else events[-1].index)
        return f"the records before index {behind} are unknown: the present ones are shown"
    return zone_at(now, index)
