"""Events in responses and pages."""

from collections.abc import Iterable, Mapping
from functools import cache

from node.api_types.events import EventRow
from node.api_types.times import format_time
from node.state.endpoints import endpoint_names
from node.state.state import Event, State
from node.state.texts.events import named_event_text
from node.zone.name import from_text


def event_rows(events: Iterable[Event], state: State) -> list[EventRow]:
    """Show committed events. Their texts call endpoints by the names that they have in this State."""

    @cache
    def names_in(service: str) -> dict[str, str]:
        return endpoint_names([state.services.get(from_text(service))])

    return [_event_row(event, names_in(event.data.get("service", "."))) for event in events]


def _event_row(event: Event, names: Mapping[str, str]) -> EventRow:
    return EventRow(
        index=event.index,
        number=event.number,
        at=format_time(event.at_ms),
        kind=event.kind,
        subject=event.subject,
        text=named_event_text(event, names),
        actor=event.actor,
        reason=event.reason,
        data=event.data,
    )
