"""The view of the State for a client that may read only some zones.

A view begins empty and gets what belongs to these zones. So a new field of the State stays hidden until it is
added here, or until its ``Kind`` has a ``view``.

The history of a zone begins with its latest creation. ``ZoneView.shows_history`` decides for events and audit entries.
"""

from collections.abc import Callable, Iterable
from typing import Any

from immutables import Map
from msgspec.structs import replace

from node.state.all_kinds import KINDS
from node.state.changes.audit_log import find_entry
from node.state.host_targets import with_watchers
from node.state.publishers import with_hosts
from node.state.schedule import select_rows
from node.state.state import AuditEntry, AuditLog, Event, Publisher, State, ZoneView
from node.state.zone_lifetimes import zone_lifetime
from node.zone.name import Name, to_text


def update_view(view: ZoneView, state: State) -> ZoneView:
    """Return the view for another State, reading only the events that are new."""
    if view.source is state:
        return view
    starts = _history_starts(state, view.readable)
    # A view only moves forward. It is built again for an earlier State, after a restore, and if a zone is new.
    if state.index < view.index or state.restored != view.source.restored or starts != view.history_starts:
        view = ZoneView(readable=view.readable, history_starts=starts)

    old = view.source
    zones = view.readable
    services = view.services
    leases = view.leases
    if state.services is not old.services:
        services = _select_publishers(state.services, zones)
    aliases = view.aliases if state.aliases is old.aliases else _select_publishers(state.aliases, zones)
    if state.leases is not old.leases:
        leases = Map({key: lease for key, lease in state.leases.items() if key.zone in zones})

    schedule = view.schedule
    if state.schedule is not old.schedule or (state.schedule and services is not view.services):
        schedule = select_rows(state.schedule, services, zones)  # a service can move to another zone

    objects: dict[str, Any] = {}
    for kind in KINDS.values():
        if kind.view is not None:
            is_unchanged = kind.rows(state) is kind.rows(old)
            objects[kind.table] = kind.rows(view) if is_unchanged else kind.view(kind.rows(state), zones)

    class_rrsets = view.class_rrsets
    if state.class_rrsets is not old.class_rrsets:
        own = {
            name: tuple(row for row in rrsets if row.zone in zones)
            for name, rrsets in state.class_rrsets.items()
        }
        class_rrsets = Map({name: rrsets for name, rrsets in own.items() if rrsets})

    events, events_next = _follow(
        (view.events, view.events_next),
        state.events,
        range(state.events_next - len(state.events), state.events_next),
        old.events_next,
        lambda event: view.shows_history(event.zone, event.index, event.number),
    )

    return ZoneView(
        source=state,
        readable=zones,
        history_starts=starts,
        index=state.index,
        format=state.format,
        seeded=state.seeded,
        members=state.members,
        learners=state.learners,
        zones=_select(state.zones, zones),
        signing=_select(state.signing, zones),
        serial_policies=_select(state.serial_policies, zones),
        zone_metadata=_select(state.zone_metadata, zones),
        settings_indexes=_select(state.settings_indexes, zones),
        borrowed_servers=_select(state.borrowed_servers, zones),
        former_records=_select(state.former_records, zones),
        services=services,
        aliases=aliases,
        schedule=schedule,
        leases=leases,
        class_rrsets=class_rrsets,
        events=events,
        events_next=events_next,
        **objects,
    )


def _history_starts(state: State, zones: frozenset[Name]) -> dict[str, tuple[int, int]]:
    return {to_text(zone): _history_start(state, zone) for zone in zones}


def _history_start(state: State, zone: Name) -> tuple[int, int]:
    lifetime = zone_lifetime(state, zone)
    return lifetime.created_index, lifetime.first_event


def find_newer_zones(state: State, entry: AuditEntry, zones: Iterable[Name]) -> list[Name]:
    """Return, sorted, those of these zones that an entry may concern, and whose history begins after it."""
    concerned = (zone for zone in zones if not entry.zones or to_text(zone) in entry.zones)
    return sorted(zone for zone in concerned if (entry.index, 0) < _history_start(state, zone))


def with_followers(view: ZoneView) -> State:
    """Return a view in which services and ALIAS records follow changes. It is for trials, and must not be shown."""
    services = Map({fqdn: view.source.services[fqdn] for fqdn in view.services})
    aliases = Map({fqdn: view.source.aliases[fqdn] for fqdn in view.aliases})
    servers = {"server_users": view.source.server_users, "servers_below": view.source.servers_below}
    return with_watchers(replace(view, services=services, aliases=aliases, **servers))


def _select_publishers[AnyPublisher: Publisher](
    table: "Map[Name, AnyPublisher]", zones: frozenset[Name]
) -> "Map[Name, AnyPublisher]":
    return Map({fqdn: _hide_lookups(publisher) for fqdn, publisher in table.items() if publisher.zone in zones})


def _hide_lookups[AnyPublisher: Publisher](publisher: AnyPublisher) -> AnyPublisher:
    """Keep only the agreed addresses of host names that an administrator chose.

    Their look-ups have no limits, so the details may name other clients' zones and what internal resolvers say.
    """
    if all(host.is_limited for host in publisher.hosts.values()):
        return publisher
    hosts = {
        name: host
        if host.is_limited
        else replace(host, reports=(), problem="", lookup=host.lookup and name, names=())
        for name, host in publisher.hosts.items()
    }
    return with_hosts(publisher, hosts)


def readable_audit(state: State) -> AuditLog:
    """Return the audit log; for a view only the history of its zones. This reads the whole log."""
    log = state.whole.audit
    if not isinstance(state, ZoneView):
        return log
    own = ((number, entry) for number, entry in log.entries.items() if number >= log.first_own)
    return AuditLog(Map({number: entry for number, entry in own if _shows_entry(state, entry)}), log.next)


def find_readable_entry(state: State, index: int) -> AuditEntry | None:
    """Return the audit entry for a log index; for a view only if it is in the history of its zones."""
    entry = find_entry(state.whole.audit, index)
    if entry is None or not isinstance(state, ZoneView):
        return entry
    return entry if _shows_entry(state, entry) else None


def find_entry_of_zones(state: State, index: int, readable: frozenset[Name] | None) -> AuditEntry | None:
    """Like ``find_readable_entry`` in the view of these zones, which takes long to build. None stands for all zones."""
    if readable is not None:
        state = ZoneView(source=state, history_starts=_history_starts(state, readable))
    return find_readable_entry(state, index)


def _shows_entry(view: ZoneView, entry: AuditEntry) -> bool:
    return bool(entry.zones) and all(view.shows_history(zone, entry.index) for zone in entry.zones)


def _select[T](by_zone: "Map[Name, T]", zones: frozenset[Name]) -> "Map[Name, T]":
    return Map({zone: by_zone[zone] for zone in zones if zone in by_zone})


def _follow(
    shown: "tuple[Map[int, Event], int]",
    source: "Map[int, Event]",
    kept: range,
    first_new: int,
    is_readable: Callable[[Event], bool],
) -> "tuple[Map[int, Event], int]":
    """Update the shown items and their next number: add new ones of the source, drop those before ``kept``."""
    items = shown[0].mutate()
    end = shown[1]
    while kept and len(items) and items[end - len(items)].index < source[kept.start].index:
        del items[end - len(items)]
    for number in range(max(first_new, kept.start), kept.stop):
        if is_readable(source[number]):
            items[end] = source[number]
            end += 1
    return items.finish(), end
