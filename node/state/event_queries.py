"""Find the newest events of a State."""

from bisect import bisect_right
from collections.abc import Iterator

from node.state.state import Event, State


def oldest_event_number(state: State) -> int:
    """Return the number of the oldest event in the State."""
    return state.events_next - len(state.events)


def iter_events_after(state: State, index: int, number: int | None = None) -> Iterator[Event]:
    """Yield the events after a log index, or after one event of it, oldest first."""
    place = (index, float("inf") if number is None else number)
    numbers = range(oldest_event_number(state), state.events_next)
    start = bisect_right(numbers, place, key=lambda position: _event_key(state, position))
    for position in numbers[start:]:
        yield state.events[position]


def newest_events(state: State) -> Iterator[Event]:
    """Yield all events, newest first."""
    for number in range(state.events_next - 1, oldest_event_number(state) - 1, -1):
        yield state.events[number]


def has_gap(state: State, index: int) -> bool:
    """Return whether events after this log index may be forgotten."""
    state = state.whole
    oldest = oldest_event_number(state)
    return oldest > 0 and bool(state.events) and state.events[oldest].index > index


def entry_time_ms(state: State, index: int) -> int:
    """Return when the entry at this log index was proposed, in ms since 1970, 0 if it has no event."""
    event = next(iter_events_after(state, index - 1), None)
    return event.at_ms if event is not None and event.index == index else 0


def _event_key(state: State, number: int) -> tuple[int, float]:
    event = state.events[number]
    return event.index, event.number
