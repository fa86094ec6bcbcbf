"""The answers from before a write that resolvers may still have.

Former records cover what the write removed. What it added needs no stored row: the history of the zone says which
RRset, wildcard or negative response resolvers got before.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from itertools import chain, takewhile

from node.health.selection import record_of
from node.state.event_queries import entry_time_ms, iter_events_after
from node.state.exposure import find_bypasses, find_earlier_redirections, server_bytes
from node.state.former_records import CACHED_S_MAX
from node.state.model.class_types import ChangeClassRRset
from node.state.model.command import ChangeZone, Command, CommitImport, DeleteEndpoint, steps_of
from node.state.model.command_types import DeleteRRset, EndpointKey, SetOverrides
from node.state.publishers import addresses_of, find_publisher, record_values
from node.state.state import FormerRecord, ServiceState, State
from node.state.wildcard_fallthrough import HasSecondaries
from node.state.zone_queries import find_apex, zone_above
from node.zone.name import Name, from_text, iter_ancestors, parent
from node.zone.rrset import AAAA, ALIAS, ANY, CNAME, DNAME, GENERATED_TYPES, NS, SOA, A, RRset, served_rrset
from node.zone.zone import Delta, Zone, negative_ttl


@dataclass(slots=True)
class WriteScope:
    """The names and endpoints that a write concerns.

    They count even if the write changed nothing, for example when a script repeats it.
    """

    index: int
    """Its log index; 0 if it changed nothing."""
    has_secondaries: HasSecondaries
    zones: set[Name] = field(default_factory=set)
    imported_zones: set[Name] = field(default_factory=set)
    types: dict[Name, set[int]] = field(default_factory=dict)
    """The types at each name; ANY for all."""
    withdrawn: list[EndpointKey] = field(default_factory=list)
    """The endpoints that it drains, forces down or deletes."""
    is_withdrawal: bool = False
    """Whether the write only withdraws endpoints."""

    def add(self, name: Name, type_: int) -> None:
        """Add an RRset. A CNAME replaces all other types, and an ALIAS writes several."""
        self.types.setdefault(name, set()).add(ANY if type_ in (CNAME, ALIAS) else type_)

    def has(self, name: Name, type_: int) -> bool:
        """Return whether the write concerns an RRset, or replaces it with another type."""
        types = self.types.get(name)
        return types is not None and (type_ in types or ANY in types or type_ == CNAME)


def find_scope(
    state: State, index: int, commands: Iterable[Command], has_secondaries: HasSecondaries = lambda _zone: True
) -> WriteScope:
    """Return the scope of the accepted commands of a request; ``index`` is 0 if they changed nothing."""
    scope = WriteScope(index, has_secondaries)
    has_other_steps = False
    for command in commands:
        for step in steps_of(command):
            scope.zones.update(step.own_zones())
            for fqdn in step.own_services():
                scope.add(fqdn, ANY)
            withdrawn = _find_withdrawn(step)
            scope.withdrawn += withdrawn
            has_other_steps |= not withdrawn

            match step:
                case ChangeZone() | ChangeClassRRset():
                    for change in step.changes:
                        named = change if isinstance(change, DeleteRRset) else change.rrset
                        scope.add(named.name, named.type)
                case CommitImport():
                    scope.imported_zones.add(step.zone)
    scope.is_withdrawal = bool(scope.withdrawn) and not has_other_steps

    for event in takewhile(lambda event: event.index == index, iter_events_after(state, index - 1)):
        if event.zone:
            scope.zones.add(from_text(event.zone))
        if "service" in event.data:
            scope.add(from_text(event.data["service"]), ANY)

    publishers = (find_publisher(state, name) for name in scope.types)
    scope.zones.update(publisher.zone for publisher in publishers if publisher is not None)
    return scope


def _find_withdrawn(step: Command) -> tuple[EndpointKey, ...]:
    if isinstance(step, SetOverrides) and step.kind != "up":
        return step.endpoints
    return (EndpointKey(step.fqdn, step.address),) if isinstance(step, DeleteEndpoint) else ()


def find_write_records(state: State, scope: WriteScope, now_ms: int) -> list[FormerRecord]:
    """Return the rows that a write waits for, in any order. Those of the write itself may have wrong times."""
    servers = {server for key in scope.withdrawn for server in _iter_servers(state, key)}
    if scope.is_withdrawal:
        # Older answers without the server do not matter: www had TTL 1800 before it got the address that is drained.
        rows = [
            row
            for apex, former in state.former_records.items()
            for row in former.rows
            if row.server in servers or row.index == scope.index or (row.type == ANY and apex in scope.zones)
        ]
        return [*rows, *_find_redirections(state, scope, rows)]

    rows = [*_iter_replaced_answers(state, scope, now_ms), *_iter_varying_answers(state, scope, now_ms)]
    rows += _iter_uncovered_wildcards(state, scope, now_ms)
    for row in rows:
        scope.add(row.name, row.type)
    servers |= _extend_by_losses(state, scope)
    servers.discard(b"")

    rows += _find_former_rows(state, scope, servers, now_ms)
    return [*rows, *_find_redirections(state, scope, rows)]


def _extend_by_losses(state: State, scope: WriteScope) -> set[bytes]:
    """Add the RRsets that lost records through the write to its scope, and return the servers of those records."""
    servers = set()
    services = set(filter(state.services.__contains__, scope.types)) if scope.index else ()
    for former in filter(None, map(state.former_records.get, scope.zones)):
        for row in former.rows:
            # Replaced endpoints leave DNS by a later entry.
            if row.index == scope.index or (row.index > scope.index and row.name in services):
                servers.add(row.server)
                scope.add(row.name, row.type)
    return servers


def _find_former_rows(state: State, scope: WriteScope, servers: set[bytes], now_ms: int) -> list[FormerRecord]:
    """Return the stored rows that are about the RRsets of the write, or about these servers."""
    rows: list[FormerRecord] = []
    # A drain may change no record, because the check has just withdrawn the endpoint. So rows match by server.
    for apex, former in state.former_records.items():
        if apex in scope.imported_zones:
            rows += former.rows
        elif apex in scope.zones:
            rows += (
                row
                for row in former.rows
                if row.type == ANY or row.server in servers or scope.has(row.name, row.type)
            )
        elif servers and former.until_ms > now_ms:
            rows += (row for row in former.rows if row.server in servers or row.index == scope.index)
    return rows


def _find_redirections(state: State, scope: WriteScope, rows: list[FormerRecord]) -> set[FormerRecord]:
    """Return the former records by which resolvers may still reach the servers of a write's rows."""
    keys = set(scope.withdrawn)
    # Other services may have published the same server, such as one that has the drained service as an endpoint.
    address_of = {server: key.address for key in scope.withdrawn for server in _iter_servers(state, key)}
    keys.update(EndpointKey(row.name, address_of[row.server]) for row in rows if row.server in address_of)
    endpoints = ((state.services[key.fqdn], key.address) for key in keys if key.fqdn in state.services)
    return find_bypasses(state, endpoints) | find_earlier_redirections(state, rows)


def _iter_servers(state: State, key: EndpointKey) -> Iterator[bytes]:
    stored = state.services.get(key.fqdn)
    yield from map(server_bytes, {key.address, *(() if stored is None else addresses_of(stored, key.address))})


def _make_row(name: Name, type_: int, ttl: int, index: int, at_ms: int) -> FormerRecord:
    cached_s = min(ttl, CACHED_S_MAX)
    return FormerRecord(name, type_, b"", cached_s, index, at_ms + 1000 * cached_s)


def _iter_replaced_answers(state: State, scope: WriteScope, now_ms: int) -> Iterator[FormerRecord]:
    """Yield rows for the answers that lacked what the write, or the last change of its names, added."""
    for zone in filter(None, map(state.zones.get, scope.zones)):
        if scope.index and not zone.history and zone.nodes[zone.name].index >= scope.index:
            yield from _iter_new_zone_answers(state, zone, scope.index, now_ms)

        indexes = {scope.index, *(node.index for node in map(zone.node, scope.types) if node is not None)}
        for delta in zone.history:
            is_own = delta.index == scope.index
            is_import = not delta.added and not delta.removed
            if delta.index not in indexes and not (is_import and zone.name in scope.imported_zones):
                continue

            at_ms = now_ms if is_own else entry_time_ms(state.whole, delta.index)
            if is_import and (is_own or zone.name in scope.imported_zones):
                yield _make_row(zone.name, ANY, zone.longest_ttl, delta.index, at_ms)
            for added, (name, type_, ttl) in _iter_additions(zone, delta):
                if not (is_own or scope.has(added.name, added.type)):
                    continue
                is_absent = type_ == SOA or name != added.name
                if is_absent and (service := _find_emptied_service(state, scope, added, delta.index)):
                    yield _make_row(added.name, added.type, service.service.ttl, delta.index, at_ms)
                else:
                    yield _make_row(name, type_, ttl, delta.index, at_ms)


def _find_emptied_service(state: State, scope: WriteScope, added: RRset, index: int) -> ServiceState | None:
    """Return the service that got this RRset back at ``index``, if its empty answers had only its own TTL.

    The nodes lower the negative TTL for a service without addresses, but secondaries and push targets do not.
    """
    stored = state.services.get(added.name)
    if stored is None or stored.index >= index or stored.hosts or added.type not in (A, AAAA):
        return None
    is_pushed = any(row.spec.covers(stored.zone) for row in state.whole.targets.values())
    return None if is_pushed or scope.has_secondaries(stored.zone) else stored


def _iter_new_zone_answers(state: State, zone: Zone, index: int, now_ms: int) -> Iterator[FormerRecord]:
    for denying in filter(None, (zone, zone_above(state, zone.name))):
        yield _make_row(denying.name, SOA, _negative_ttl(denying), index, now_ms)


def _iter_additions(zone: Zone, delta: Delta) -> Iterator[tuple[RRset, tuple[Name, int, int]]]:
    """Yield each RRset that got records, with name, type and TTL of an answer that resolvers got before."""
    former = {(rrset.name, rrset.type): served_rrset(rrset) for rrset in delta.removed if rrset.is_served}
    for rrset in delta.added:
        if not rrset.is_served or rrset.type == SOA or rrset.type in GENERATED_TYPES:
            continue
        if old := former.get((rrset.name, rrset.type)):
            if old.rdatas != served_rrset(rrset).rdatas:
                yield rrset, (old.name, old.type, old.ttl)
        elif rrset.type in (NS, DNAME):  # it hides all names below it
            yield rrset, (zone.name, ANY, zone.longest_ttl)
        elif (rrset.name, CNAME) not in former:
            yield from ((rrset, answer) for answer in _iter_absent_answers(zone, rrset.name, rrset.type))


def _iter_absent_answers(zone: Zone, name: Name, type_: int) -> Iterator[tuple[Name, int, int]]:
    """Yield name, type and TTL of what may have answered while an RRset did not exist."""
    yield zone.name, SOA, _negative_ttl(zone)
    if name == zone.name:
        return
    # A new name with only an AAAA record also ends the wildcard's A record, which sent clients to another server.
    hidden_types = (A, AAAA, CNAME) if type_ in (A, AAAA) else (type_, CNAME)
    for above in takewhile(lambda ancestor: len(ancestor) >= len(zone.name), iter_ancestors(parent(name))):
        wildcard = zone.node(Name(b"\x01*" + above))
        for other in () if wildcard is None else wildcard.plain:
            if other.name != name and (type_ == CNAME or other.type in hidden_types):
                yield other.name, other.type, other.ttl


def _iter_uncovered_wildcards(state: State, scope: WriteScope, now_ms: int) -> Iterator[FormerRecord]:
    """Yield a row for the NODATA responses of deleted names, if a wildcard now has addresses for them."""
    for name in scope.types if scope.index else ():
        apex = find_apex(state, name)
        if apex is None or state.zones[apex].node(name) is not None or find_publisher(state, name) is not None:
            continue
        negative, *wildcards = _iter_absent_answers(state.zones[apex], name, A)
        if wildcards:
            yield _make_row(*negative, scope.index, now_ms)


def _negative_ttl(zone: Zone) -> int:
    soa = zone.get(zone.name, SOA)
    return 0 if soa is None else negative_ttl(soa)


def _iter_varying_answers(state: State, scope: WriteScope, now_ms: int) -> Iterator[FormerRecord]:
    """Yield rows for answers that the write changed although no zone did: by class, site or weight."""
    index = scope.index
    if not index:
        return

    # If the write changed a class, any client may belong to another one now.
    events = takewhile(lambda event: event.index == index, iter_events_after(state, index - 1))
    has_other_clients = any(event.kind.startswith("class.") and not event.zone for event in events)

    answers = chain(
        _iter_service_answers(state, scope, has_other_clients=has_other_clients),
        _iter_empty_publisher_answers(state, scope),
        _iter_class_answers(state, scope, has_other_clients=has_other_clients),
    )
    for name, type_, ttl in answers:
        yield _make_row(name, type_, ttl, index, now_ms)


def _has_other_answers(stored: ServiceState, scope: WriteScope) -> bool:
    undrains = (endpoint.undrained_index for _, endpoint in stored.endpoints)  # they change answers later
    if scope.index in (stored.index, stored.published_index, *undrains):
        return True
    # "Force up" and the end of a maintenance can change which sites are healthy, while the records stay.
    return stored.service.prefer != "none" and scope.has(stored.service.fqdn, ANY)


def _iter_service_answers(
    state: State, scope: WriteScope, *, has_other_clients: bool
) -> Iterator[tuple[Name, int, int]]:
    """Yield name, type and TTL of the answers of services that the write changes, now or later."""
    for fqdn in state.services if has_other_clients else filter(state.services.__contains__, scope.types):
        stored = state.services[fqdn]
        if _has_other_answers(stored, scope) or (has_other_clients and stored.service.prefer == "nearest"):
            yield fqdn, CNAME if stored.service.answer == "cname" else A, stored.ttl

        zone = state.zones.get(stored.zone)
        if zone is not None and stored.index == scope.index:
            # A new endpoint is published later, and may be the first of its family.
            new_keys = [
                key for key, endpoint in stored.endpoints if endpoint.is_new and key not in stored.hosts
            ]
            if any(zone.get(fqdn, record_of(key)[0]) is None for key in new_keys):
                yield zone.name, SOA, _negative_ttl(zone)


def _iter_empty_publisher_answers(state: State, scope: WriteScope) -> Iterator[tuple[Name, int, int]]:
    """Yield name, type and TTL of the answers that a service or ALIAS without records replaces.

    Its name exists nevertheless, so a wildcard no longer answers for it.
    """
    for publisher in filter(None, (find_publisher(state, name) for name in scope.types)):
        if publisher.index == scope.index and publisher.zone in state.zones and not record_values(publisher):
            yield from _iter_absent_answers(state.zones[publisher.zone], publisher.definition.fqdn, A)


def _iter_class_answers(
    state: State, scope: WriteScope, *, has_other_clients: bool
) -> Iterator[tuple[Name, int, int]]:
    """Yield name, type and TTL of the affected class records, and of what clients outside the class get."""
    for name in state.class_rrsets if has_other_clients else scope.types:
        for row in state.class_rrsets.get(name, ()):
            zone = state.zones.get(row.zone)
            if zone is None or not (has_other_clients or row.index == scope.index):
                continue

            type_ = row.rrset.type
            yield name, type_, row.rrset.ttl
            common = zone.get(name, type_)
            if common is None:
                yield from _iter_absent_answers(zone, name, type_)
            else:
                yield name, type_, common.ttl
