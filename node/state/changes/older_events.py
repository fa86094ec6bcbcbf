"""Keep the events of quiet zones after a busy zone has pushed them out of the newest ones.

The newest events have no gaps, as streams and notifications need all of them. At 200 writes per second they
cover less than a minute, and a receiver that is down for longer would never learn of an ``endpoint.down``. So
events that are not about single records move on to ``State.older_events``, where each zone has its share.

Five deploys of a service with 400 ALIAS records fill those shares. So outages, verdicts and pages have further room, in
which they compete only with their like.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator

from immutables import Map

from node.state.event_queries import newest_events, oldest_event_number
from node.state.state import Event, State, ZoneView
from node.util import format_rules

OLDER_EVENTS_MAX = 10_000
_OUTAGES_PERCENT = 30
_VERDICTS_PERCENT = 10
_PAGES_PERCENT = 4
_MILESTONES = ("cluster.seeded", "cluster.format_raised", "restore.completed")
"""The events that tell since when outages are kept."""


def with_older_event(older: "Map[int, Event]", newest: int, event: Event, format_: int) -> "Map[int, Event]":
    """Add an event. At the limit, keep half, and from format 5 on also the latest outages and verdicts."""
    older = older.set(newest, event)
    if len(older) <= OLDER_EVENTS_MAX:
        return older

    numbers = sorted(older, reverse=True)
    kept = _take_in_turn(older, numbers, OLDER_EVENTS_MAX // 2)
    if format_rules.keeps_outage_history(format_):
        outages = [number for number in numbers if _is_of_outage_history(older[number])]
        verdicts = [number for number in numbers if older[number].kind == "verdict.changed"]
        kept += _take_in_turn(older, outages, _room(_OUTAGES_PERCENT))
        kept += _take_in_turn(older, verdicts, _room(_VERDICTS_PERCENT))
        pages = [number for number in numbers if _begins_or_ends_page(older[number])]
        kept += _take_in_turn(older, pages, _room(_PAGES_PERCENT))
    return Map({number: older[number] for number in kept})


def _room(percent: int) -> int:
    return OLDER_EVENTS_MAX * percent // 100


def _take_in_turn(older: "Map[int, Event]", numbers: Iterable[int], count: int) -> list[int]:
    """Return ``count`` of these numbers, which come newest first: those of the latest events of each owner in turn."""
    # An event's rank is the number of later events of its owner. So each owner keeps its newest event before any
    # owner keeps a second one.
    later: Counter[str] = Counter()
    ranks = {}
    for number in numbers:
        owner = _owner_of(older[number])
        ranks[number] = later[owner]
        later[owner] += 1
    return sorted(ranks, key=ranks.__getitem__)[:count]


def is_about_outage(event: Event) -> bool:
    """Return whether an event begins or ends the outage of a service, or changes the answer during one."""
    return event.kind in ("service.down", "service.up") or "visitors" in event.data


def _begins_or_ends_page(event: Event) -> bool:
    """Return whether a pager needs this event of an incident. Those belong to no zone, and so have hardly a share."""
    if event.kind == "incident.active":
        return "critical" in (event.data.get("severity"), event.data.get("before"))
    return event.kind == "incident.resolved"


def _is_of_outage_history(event: Event) -> bool:
    return is_about_outage(event) or event.kind in _MILESTONES


def _owner_of(event: Event) -> str:
    """Return the owner whose share an event uses.

    Events of the kinds ``zone.*`` have one share per kind instead of per zone, because one catalog can add
    thousands of zones.
    """
    return event.kind if not event.zone or event.kind.startswith("zone.") else event.zone


def iter_kept_events(state: State) -> Iterator[Event]:
    """Yield the newest events and then the older ones, newest first; for a view only those of its zones."""
    yield from newest_events(state)
    older = state.whole.older_events
    # A view keeps the events of an entry together, so it may still have some of the older ones.
    oldest = state.events.get(state.events_next - len(state.events))
    for number in sorted(older, reverse=True):
        event = older[number]
        is_shown = oldest is not None and (event.index, event.number) >= (oldest.index, oldest.number)
        is_hidden = isinstance(state, ZoneView) and not state.shows_history(
            event.zone, event.index, event.number
        )
        if not is_shown and not is_hidden:
            yield event


def outages_kept_since_ms(state: State, zones: Collection[str] | None) -> int:
    """Return a time since which no event about an outage in these zones, or in any, was dropped; 0 without events."""
    state = state.whole
    older = state.older_events
    if not state.events:
        return 0
    first_newest_ms = state.events[oldest_event_number(state)].at_ms
    if len(older) < OLDER_EVENTS_MAX // 2:  # none was ever dropped
        return older[min(older)].at_ms if older else first_newest_ms

    numbers = [number for number in sorted(older, reverse=True) if _is_of_outage_history(older[number])]
    starts_ms = [older[number].at_ms for number in numbers if _begins_history(older[number])]
    if (
        not format_rules.keeps_outage_history(state.format)
        or not starts_ms
        or any(map(_begins_history, state.events.values()))
    ):
        return first_newest_ms
    if len(numbers) < _room(_OUTAGES_PERCENT):
        return max(starts_ms)

    # The room is full. A share never grows, so only an owner that fills its present share can have lost events.
    kept = [older[number] for number in _take_in_turn(older, numbers, _room(_OUTAGES_PERCENT))]
    counts = Counter(map(_owner_of, kept))
    share = max(counts.values()) - 1
    if not share:  # some owners may have no event left
        return first_newest_ms
    oldest_ms = {_owner_of(event): event.at_ms for event in kept if event.zone}
    full = (zone for zone in oldest_ms if counts[zone] >= share and (zones is None or zone in zones))
    return max([*starts_ms, *map(oldest_ms.__getitem__, full)])


def _begins_history(event: Event) -> bool:
    """Return whether outages before this event may be missing: formats before 5 had no room for them."""
    return event.kind in _MILESTONES and int(event.data.get("format", 0)) <= 5
