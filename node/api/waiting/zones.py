"""Finds the zones that a wait is about."""

import contextlib
from collections.abc import Iterable, Iterator
from itertools import takewhile

from node.api.http.http_types import Request
from node.api.http.names import read_name
from node.push.desired_rrsets import zones_of
from node.state.apply.push_targets import TARGET
from node.state.event_queries import iter_events_after
from node.state.model.command import Command, steps_of
from node.state.model.command_types import ControlPush, Put, Target
from node.state.publishers import find_publisher, get_publisher
from node.state.state import State
from node.zone.name import BadName, Name, from_text, iter_ancestors


def written_zones(state: State, request: Request) -> set[Name]:
    """Return the zones that an accepted write changed or named.

    The named ones count because a write may change nothing: a drain finds that the check has just withdrawn the
    endpoint, or a script repeats a write after exit code 13. The secondaries may still have the address then.
    """
    zones = {zone for command in request.commands for zone in _iter_named_zones(state, command)}
    for key in request.values.keys() & {"zone", "fqdn"}:  # a handler that finds nothing to do makes no command
        with contextlib.suppress(BadName):
            zones.update(_iter_zone_of(state, from_text(request.values[key])))
    if index := request.changed_index:
        events = takewhile(lambda event: event.index == index, iter_events_after(state, index - 1))
        zones.update(from_text(event.zone) for event in events if event.zone)
    return zones


def _iter_named_zones(state: State, command: Command) -> Iterator[Name]:
    for step in steps_of(command):
        yield from step.own_zones()
        for fqdn in step.own_services():
            yield from _iter_zone_of(state, fqdn)
        if target := _find_started_target(state, step):
            yield from zones_of(state, target)


def _find_started_target(state: State, step: Command) -> Target | None:
    """Return the push target to which a step makes the nodes send records, although no zone changes."""
    if isinstance(step, Put) and step.kind == TARGET.name:
        return TARGET.decode_spec(step.spec)
    if isinstance(step, ControlPush) and step.action != "pause" and step.target in state.targets:
        return state.targets[step.target].spec
    return None


def _iter_zone_of(state: State, name: Name) -> Iterator[Name]:
    """Yield the zone of a name, if any. The zone of a service may exist only on a push target."""
    if publisher := find_publisher(state, name):
        yield publisher.zone
    elif zone := next(filter(state.zones.__contains__, iter_ancestors(name)), None):
        yield zone


def with_following_zones(state: State, zones: Iterable[Name]) -> set[Name]:
    """Add the zones whose ALIAS records and services follow a name in these zones, also through other zones."""
    reached = set(zones)
    followers: dict[Name, set[Name]] = {}
    for (name, kind), fqdns in state.watchers.items():
        zones_above = (above for above in iter_ancestors(name) if above in state.zones or above in reached)
        followed = find_publisher(state, name)  # its zone may exist on a push target only
        zone = followed.zone if followed else next(zones_above, None)
        if zone is not None and kind != "zone":
            followers.setdefault(zone, set()).update(get_publisher(state, fqdn).zone for fqdn in fqdns)
    unvisited = list(reached)
    while unvisited:
        added = followers.get(unvisited.pop(), set()) - reached
        reached |= added
        unvisited += added
    return reached


def has_stale_publishers(state: State, index: int, zones: set[Name]) -> bool:
    """Return whether a service or ALIAS has yet to follow a change up to this index.

    Each link of a chain may be queued by a later entry than the one before it. So within these zones, every
    pending update counts, whatever its index.
    """
    for fqdn, queued_index in state.stale_publishers.items():
        publisher = find_publisher(state, fqdn)
        if publisher is not None and (queued_index <= index or publisher.zone in zones):
            return True
    return False


def watched_zones(state: State, request: Request) -> frozenset[Name] | None:
    """Return the zones whose changes end a blocking query; None if any change does. Raises ``Problem``."""
    readable = request.identity.readable_zones
    pattern = request.route.pattern
    zone = None
    if pattern.startswith("/v1/zones/{zone}") and request.values["zone"] != "-":
        zone = read_name(request.values["zone"])
    elif pattern.startswith("/v1/services/{fqdn}"):
        stored = state.services.get(read_name(request.values["fqdn"]))
        zone = None if stored is None else stored.zone
    if zone is None or (readable is not None and zone not in readable):
        return readable
    return frozenset({zone})
