"""Finds the outages that the State no longer shows, because they began and ended before the leader could look.

That happens between two of its looks, and during an election. The events have them, and the log says up to which event
the leaders have read.
"""

from collections.abc import Iterator, Sequence

from node.notify.muting import find_event, list_numbers_since
from node.state.name_health import assess_name
from node.state.state import Event, ServiceState, State
from node.state.tree import find_pools, find_users
from node.zone.name import Name, from_text

_STARTS = ("service.down", "service.fail_open_started")
_ENDS = ("service.up", "service.fail_open_ended")


def begins_outage(event: Event) -> bool:
    """Return whether an event begins the outage of a service that is not in maintenance."""
    return event.kind in _STARTS and "maintenance" not in event.data


def list_outage_events(state: State, first_number: int) -> list[Event]:
    """Return the events from this number on that ``find_past_outages`` needs; none if no outage has begun."""
    events = filter(None, (find_event(state, number) for number in list_numbers_since(state, first_number)))
    needed = [event for event in events if event.kind in (*_STARTS, *_ENDS, "maintenance.started")]
    return needed if any(map(begins_outage, needed)) else []


def find_new_outages(events: Sequence[Event]) -> set[Name]:
    """Return the services whose outage began in these events. The end of a maintenance only repeats an old one."""
    starts = (
        event for event in events if begins_outage(event) and event.data.get("cause") != "maintenance_ended"
    )
    return {from_text(event.subject) for event in starts}


def find_past_outages(state: State, events: Sequence[Event]) -> set[Name]:
    """Return the services whose outage began in these events, and has ended or looks planned by now."""
    went_down = {(event.subject, event.index) for event in events if event.kind == "service.down"}
    ended: set[str] = set()
    has_maintenance = False
    outages: set[Name] = set()
    for event in reversed(events):
        if event.kind in _ENDS:
            ended.add(event.subject)
        elif event.kind == "maintenance.started":
            has_maintenance = True
        elif begins_outage(event) and (event.subject in ended or has_maintenance):
            fqdn = from_text(event.subject)
            outages.add(fqdn)
            if pool := state.services.get(fqdn):
                outages.update(
                    _iter_harmed_users(state, pool, was_down=(event.subject, event.index) in went_down)
                )
    return outages


def _iter_harmed_users(state: State, pool: ServiceState, *, was_down: bool) -> Iterator[Name]:
    """Yield the services that have passed on dead addresses, although they were not down themselves.

    A pool that only fails open stays in use. One that is down may be replaced by one that is stopped for maintenance.
    """
    for user in find_users(state, pool):
        if not isinstance(user, ServiceState) or user.service.check.kind != "none" or user.is_in_maintenance:
            continue
        pools = find_pools(state, user)
        is_in_use = any(inner is pool and key in user.published for key, inner in pools.items())
        has_stopped_pool = any(
            inner.is_in_maintenance and assess_name(state, inner).dead for inner in pools.values()
        )
        if is_in_use and (has_stopped_pool or not was_down):
            yield user.service.fqdn
            yield from _iter_harmed_users(state, user, was_down=False)
