"""The events that a receiver would get."""

from collections.abc import Iterator

from node.notify.muting import MutedEvents, first_number
from node.notify.schedule import is_wanted
from node.notify.settings import Receiver
from node.state.state import Event, State


def matching_events(
    state: State, receiver: Receiver, since: int, muted: MutedEvents
) -> Iterator[tuple[int, Event]]:
    """Yield the events for the receiver, with their numbers, from number ``since`` on."""
    for number in range(max(since, first_number(state)), state.events_next):
        if is_wanted(state, receiver, muted, number, state.events[number]):
            yield number, state.events[number]
