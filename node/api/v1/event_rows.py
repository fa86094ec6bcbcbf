"""Events in responses and pages."""

from node.responses.events import EventRow
from node.responses.times import format_time
from node.state.state import Event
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
