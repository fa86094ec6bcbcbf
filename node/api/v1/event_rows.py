"""Events in responses and pages."""

from collections.abc import Callable
from itertools import islice

from node.responses.events import EventRow
from node.responses.times import format_time
from node.state.changes.older_events import iter_kept_events
from node.state.state import Event, State
from node.state.texts.events import event_text


def event_row(event: Event) -> EventRow:
    """Show one committed event."""
    return EventRow(
        index=event.index,
        number=event.number,
        at=format_time(event.at_ms),
        kind=event.kind,
        subject=event.subject,
        text=event_text(event),
        actor=event.actor,
        reason=event.reason,
        data=event.data,
    )


def newest_event_rows(state: State, count: int, is_wanted: Callable[[Event], bool]) -> list[EventRow]:
    """Show the newest events that are wanted, newest first."""
    return [event_row(event) for event in islice(filter(is_wanted, iter_kept_events(state)), count)]
