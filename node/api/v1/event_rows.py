"""Events in responses and pages."""

from collections.abc import Callable, Mapping
from itertools import islice
from typing import Annotated

from msgspec import Struct

from node.responses.field_types import Index, Timestamp, doc
from node.responses.times import format_time
from node.state.changes.older_events import iter_kept_events
from node.state.state import Event, State
from node.state.texts.events import event_text


class EventRow(Struct):
    """A committed event."""

    index: Index
    number: Annotated[int, doc("among the events of its index")]
    at: Timestamp
    kind: str
    subject: str
    text: str
    actor: str
    reason: str
    data: Mapping[str, str]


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
