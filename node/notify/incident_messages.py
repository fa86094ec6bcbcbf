"""Decides which events of incidents a receiver gets, and which of them a later one replaces."""

from collections.abc import Sequence
from dataclasses import dataclass

from msgspec.structs import replace

from node.notify.alert_periods import list_filters
from node.notify.settings import Receiver
from node.state.notification import SEVERITIES, event_severity, falls_to_warning, is_incident
from node.state.state import Event, ReceiverProgress

_KEYS_OF_ENDED_OUTAGES = ("before", "ended_outages", "was_down", "was_down_count", "fail_open")


@dataclass(slots=True)
class DueEvent:
    """An event to send, and the earlier ones that it replaces."""

    numbers: list[int]
    event: Event
    is_first: bool = False
    """Whether it stands for the beginning of its incident."""
    has_new_outage: bool = False


def wants_incident(receiver: Receiver, progress: ReceiverProgress, event: Event) -> bool:
    """Return whether a receiver gets an event of an incident. It gets the end even if it has left the filter since."""
    sent = as_sent(receiver, event)
    if SEVERITIES.index(event_severity(sent)) < SEVERITIES.index(receiver.subscription.severity):
        return False
    first_index = int(event.data.get("start_index", 0)) if sent.kind == "incident.resolved" else event.index
    return event.data.get("filter", "") in list_filters(progress, first_index, event.index)


def as_sent(receiver: Receiver, event: Event) -> Event:
    """Return an event as a receiver gets it. For a pager, an incident exists only while it is critical."""
    if event.kind != "incident.active" or receiver.subscription.severity != "critical":
        return event
    data = event.data
    if is_rising(event):
        return replace(event, data={key: value for key, value in data.items() if key != "before"})
    if "was_down" not in data:
        return event
    common = {key: data[key] for key in ("filter", "start_ms", "start_index") if key in data}
    outages = {"severity": "critical", "down": data["was_down"], "down_count": data["was_down_count"]}
    return replace(event, kind="incident.resolved", data=common | outages)


def is_rising(event: Event) -> bool:
    """Return whether an event makes an incident critical, or an old outage worse."""
    is_critical = event.kind == "incident.active" and event.data.get("severity") == "critical"
    return is_critical and (event.data.get("before") != "critical" or "escalated_from" in event.data)


def may_wait(events: Sequence[Event]) -> bool:
    """Return whether a program gets these events only after the time for gathering, as people get all."""
    return all(is_incident(event) and not is_rising(event) for event in events)


def without_outdated(receiver: Receiver, due: Sequence[tuple[int, Event]]) -> list[DueEvent]:
    """Return the events to send. A later description of an incident takes the place of the earlier one."""
    kept: list[DueEvent] = []
    latest: dict[str, DueEvent] = {}
    for number, stored in due:
        event = as_sent(receiver, stored)
        if not is_incident(event):
            kept.append(DueEvent([number], event))
            continue

        item = latest.get(event.subject)
        if item is None or not _can_replace(receiver, item, event):
            item = latest[event.subject] = DueEvent([], event, is_first="before" not in event.data)
            kept.append(item)
        item.numbers.append(number)
        item.event = _with_end_of_outages(event, item.event)
        item.has_new_outage = item.has_new_outage or "new_outages" in event.data
    return kept


def _with_end_of_outages(event: Event, replaced: Event) -> Event:
    """If the event that has ended the outages is replaced by a further warning, that one must tell it."""
    if not falls_to_warning(replaced) or (event.kind, event_severity(event)) != ("incident.active", "warning"):
        return event
    ended = {key: value for key, value in replaced.data.items() if key in _KEYS_OF_ENDED_OUTAGES}
    return replace(event, data={**event.data, **ended})


def _can_replace(receiver: Receiver, earlier: DueEvent, event: Event) -> bool:
    """An end is never left out. Neither is the last description that has an outage, or is all that precedes an end."""
    if earlier.event.kind == "incident.resolved":
        return False
    if event.kind == "incident.resolved":
        return not earlier.is_first and not earlier.has_new_outage
    if is_rising(earlier.event) and not receiver.is_for_people:  # only this event makes PagerDuty page again
        return False
    return not (earlier.has_new_outage and "ended_outages" in event.data)
