"""Turns the events of one cause into one message for people.

The result depends only on the events that are due. No event is dropped or kept for later, so a node that takes over a
receiver needs to know nothing but the receiver's progress.
"""

from collections.abc import Iterator, Sequence
from itertools import groupby

from node.api_types.problem_summary import group_services
from node.notify.settings import Mail, Receiver
from node.state.notification import Notification, event_name, event_phase, event_severity
from node.state.state import Event

OUTAGE_EVENTS = (
    "service.down",
    "service.up",
    "service.fail_open_started",
    "service.fail_open_ended",
    "endpoint.down",
    "endpoint.up",
    "endpoint.undecided",
)
"""The events that the failure or recovery of a server causes, the most important first."""
_OUTAGE = "outage"


def message_size(receiver: Receiver, events: Sequence[Event]) -> int:
    """Return how many of the first events go into one message. A chat message has only one topic."""
    if isinstance(receiver.channel, Mail):
        return len(events)
    if not receiver.is_for_people or event_phase(events[0]) == "change":
        return 1
    _, first_events = next(groupby(events, _topic))
    return len(list(first_events))


def group_events(cluster: str, events: Sequence[Event]) -> Iterator[Notification]:
    """Yield the notifications of one message. Those of an outage are grouped like the banners of the dashboard."""
    # Only consecutive events are grouped, so a recovery never comes before its failure.
    for (name, _), similar in groupby(events, _topic):
        if name == _OUTAGE:
            yield from _group_outage(cluster, sorted(similar, key=_importance))
        elif name == "incident.active":  # the first one is the title of a chat message
            ordered = sorted(similar, key=lambda event: event_severity(event) != "critical")
            yield from (Notification(cluster, event) for event in ordered)
        else:
            yield from (Notification(cluster, event) for event in similar)


def _topic(event: Event) -> tuple[str, str]:
    name = event_name(event)
    return _OUTAGE if name in OUTAGE_EVENTS else event.data.get("code", name), event_phase(event)


def _importance(event: Event) -> int:
    return OUTAGE_EVENTS.index(event_name(event))


def _group_outage(cluster: str, events: Sequence[Event]) -> Iterator[Notification]:
    by_service: dict[str, list[Event]] = {}
    for event in events:
        by_service.setdefault(event.data.get("service", ""), []).append(event)
    lost = {
        service: frozenset(event.data.get("endpoint", "") for event in own_events)
        for service, own_events in by_service.items()
    }
    # An event without an endpoint is about the service as a whole.
    worse_off = {service for service, addresses in lost.items() if "" in addresses}
    for services in group_services(lost, worse_off):
        first, *others = (event for service in services for event in by_service[service])
        yield Notification(cluster, first, tuple(others))
