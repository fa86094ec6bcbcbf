"""Events in responses and pages."""

from collections.abc import Iterable
from functools import cache

from node.api_types.events import EventRow
from node.api_types.times import format_time
from node.state.endpoints import endpoint_names
from node.state.state import Event, State
from node.state.texts.events import named_event_text
from node.util.failures import Failures
from node.zone.name import from_text

NO_TEXT = "no text after an internal error"


def event_rows(events: Iterable[Event], state: State) -> list[EventRow]:
    """Show committed events. Their texts call endpoints by the names that they have in this State."""

    @cache
    def names_in(service: str) -> dict[str, str]:
        return endpoint_names([state.services.get(from_text(service))])

    failures = Failures()
    rows = []
    for event in events:
        text = NO_TEXT  # the event itself stays, because programs follow the events and must miss none
        with failures.isolate(f"change {event.index}"):
            text = named_event_text(event, names_in(event.data.get("service", ".")))
        rows.append(_event_row(event, text))
    return rows


def _event_row(event: Event, text: str) -> EventRow:
    return EventRow(
        index=event.index,
        number=event.number,
        at=format_time(event.at_ms),
        kind=event.kind,
        subject=event.subject,
        text=text,
        actor=event.actor,
        reason=event.reason,
        data=event.data,
    )
