"""Keep the events of quiet zones after a busy zone has pushed them out of the newest ones.

The newest events have no gaps, as streams and notifications need all of them. At 200 writes per second they
cover less than a minute, and a receiver that is down for longer would never learn of an ``endpoint.down``. So
events that are not about single records move on to ``State.older_events``, where each zone has its share.
"""

from collections import Counter
from collections.abc import Iterator

from immutables import Map

from node.state.state import Event, State, ZoneView, newest_events

OLDER_EVENTS_MAX = 10_000


def with_older_event(older: "Map[int, Event]", newest: int, event: Event) -> "Map[int, Event]":
    """Add an event. At the limit, keep half: the latest events of each owner in turn."""
    older = older.set(newest, event)
    if len(older) <= OLDER_EVENTS_MAX:
        return older
    # An event's rank is the number of later events of its owner. So each owner keeps its newest event before any
    # owner keeps a second one.
    later: Counter[str] = Counter()
    ranks = {}
    for number in sorted(older, reverse=True):
        owner = _owner_of(older[number])
        ranks[number] = later[owner]
        later[owner] += 1
    kept = sorted(ranks, key=ranks.__getitem__)[: OLDER_EVENTS_MAX // 2]
    return Map({number: older[number] for number in kept})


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
