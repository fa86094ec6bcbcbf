"""Restore a backup through the log.

While it is being restored, a backup is kept in ``State.restoring`` and not served. With the last piece it takes effect
and the cluster is seeded. It restores zones, records, services, push targets, leases, quotas, users, the hashes of
tokens and the audit log. The members are those of the new cluster, and log indexes start again. Serials continue above
those in the backup, so that secondaries with a later version follow. Votes are not restored; verdicts stay until a
majority decides otherwise.
"""

from collections.abc import Iterable, Iterator
from typing import Any

import msgspec
from immutables import Map

from node.health.hosts import HostState
from node.health.selection import record_of
from node.health.service import Endpoint, RecordValue, ServiceDefaults, host_names, service_problem
from node.state import snapshot
from node.state.all_kinds import KINDS, later_tables
from node.state.apply import aliases, classes, hosts, secondary_zones, users
from node.state.apply.schedule import SCHEDULE
from node.state.apply.signing import settings_problem
from node.state.apply.votes import reevaluate_older_services
from node.state.changes.audit_log import with_restored, with_summaries
from node.state.draft import Draft
from node.state.endpoints import checked_service, has_address_rows
from node.state.kinds import Kind, key_text
from node.state.model.command import RestorePieces, StartRestore
from node.state.model.command_base import applies, names_in
from node.state.snapshot import BadState
from node.state.state import (
    AliasState,
    AuditEntry,
    AuditSummary,
    Delivery,
    EndpointState,
    Lease,
    RestoreProgress,
    Result,
    ServiceState,
    State,
    ZoneSigning,
)
from node.state.zone_lifetimes import RESTORED
from node.state.zone_queries import is_signed_elsewhere
from node.util import format_rules, stable_msgpack
from node.util.fields import find_problem
from node.zone import serial as serials
from node.zone.lease import LeaseKey
from node.zone.name import Name, from_text, is_canonical, is_within, to_text
from node.zone.rrset import (
    NS,
    SOA,
    RRset,
    rrset_problem,
    type_to_text,
)
from node.zone.zone import Zone, soa_with_serial, with_new_rrsets, with_serial

NOT_EMPTY = "the cluster already has data; a backup can only be restored into an empty cluster"


SERIAL_STEP_MAX = 2**30
PIECE_BYTES = 64 * 1024
"""Bytes of a piece in the log. A piece ends with the row that reaches this size, so it may be larger."""
_REMOVED_PER_ROW = 50
"""Removed records in one row of a delivery. A record has up to 64 KiB, an entry of the log up to 4 MiB."""
_SKIPPED_TABLES = (
    "receivers",
    "incidents",
    "incident_progress",
    "vote_epochs",
    "token_sessions",
    "join_tokens",
    "stale_publishers",
    "long_entries",
    "zone_lifetimes",
    "settings_indexes",
    "former_records",
)
_RESTORED_TABLES = tuple(
    table for table in snapshot.ROW_TABLES if table not in (*snapshot.EVENT_TABLES, *_SKIPPED_TABLES)
)
"""Events, their receivers, votes, sessions, join tokens, lifetimes and former records belong to the former cluster.

So do incidents and log indexes. All host names are read again.
"""


def pieces_for_log(pieces: Iterable[bytes]) -> Iterator[bytes]:
    """Yield the pieces that go through the log: without events and request IDs, and of limited size.

    Raises ``BadState``.
    """
    for piece in pieces:
        kind, value = snapshot.split_piece(piece)
        if kind in ("format", "zone", "end"):
            yield piece
        elif kind == "deliveries":
            rows: list[msgspec.Raw] = []
            for target, delivery in snapshot.decode_value(value, list[tuple[str, Delivery]]):
                rows += _delivery_rows(target, delivery)
            yield from _batches(kind, rows)
        elif kind == "leases":
            # The list of a directory may not fit into an entry, and a restore makes it again.
            leases = snapshot.decode_value(value, list[tuple[LeaseKey, Lease]])
            rows = [
                msgspec.Raw(_encode((key, msgspec.structs.replace(lease, rrsets=())))) for key, lease in leases
            ]
            yield from _batches(kind, rows)
        elif kind in ("rrsets", "service-defaults", "audit", "audit-summaries", *_RESTORED_TABLES):
            yield from _batches(kind, snapshot.decode_value(value, list[msgspec.Raw]))


def _delivery_rows(name: str, delivery: Delivery) -> Iterator[msgspec.Raw]:
    """Yield a delivery in rows that fit into an entry of the log, each with some of the removed records."""
    removed = delivery.removed_records
    for first in range(0, max(1, len(removed)), _REMOVED_PER_ROW):
        records = removed[first : first + _REMOVED_PER_ROW]
        part = msgspec.structs.replace(delivery, removed_records=records, failures=(), attempts=())
        yield msgspec.Raw(_encode((name, part)))


def _batches(kind: str, rows: list[msgspec.Raw]) -> Iterator[bytes]:
    batch: list[msgspec.Raw] = []
    size = 0
    for row in rows:
        batch.append(row)
        size += len(bytes(row))
        if size >= PIECE_BYTES:
            yield _encode([kind, batch])
            batch = []
            size = 0
    if batch:
        yield _encode([kind, batch])


# --- at apply -------------------------------------------------------------------------------------


@applies(StartRestore)
def start_restore(draft: Draft, command: StartRestore) -> Result:
    """Start to restore a backup into an empty cluster."""
    state = draft.state
    if state.seeded:
        return _refuse_seeded(draft, command.checksum)
    if state.restoring is not None:
        if state.restoring.checksum == command.checksum:
            return draft.accepted()
        return draft.refused("conflict", f"another backup ({state.restoring.source}) is already being restored")
    if state.zones or state.services or any(kind.rows(state) for kind in KINDS.values()):
        return draft.refused("conflict", NOT_EMPTY)
    if command.format > state.format:
        text = f"the backup's state has format {command.format}, and this cluster has {state.format}"
        return draft.refused("conflict", text)
    if not command.members or not 0 < command.serial_step <= SERIAL_STEP_MAX:
        return draft.refused("invalid", "a backup needs nodes and a step for the serials")
    restoring = RestoreProgress(command.checksum, command.members, command.serial_step, command.source, State())
    draft.update(restoring=restoring)
    draft.add_event("restore.started", "cluster", source=command.source, restore=command.checksum)
    return draft.accepted()


def add_pieces(draft: Draft, command: RestorePieces) -> Result:
    """Add the next pieces; known ones are skipped."""
    restoring = draft.state.restoring
    if restoring is None or restoring.checksum != command.checksum:
        if draft.state.seeded:
            return _refuse_seeded(draft, command.checksum)
        return draft.refused("conflict", "this backup is not being restored")
    if command.first > restoring.next:
        return draft.refused("conflict", f"piece {restoring.next} of the backup is missing")
    try:
        for piece in command.pieces[restoring.next - command.first :]:
            restoring = _add_piece(draft, restoring, piece)
    except (BadState, msgspec.DecodeError, ValueError, KeyError) as error:
        return draft.refused("invalid", f"the backup cannot be restored: {error}")
    draft.update(restoring=restoring)
    return draft.accepted()


def is_complete(command: RestorePieces) -> bool:
    """Return whether the last piece is among these."""
    return bool(command.pieces) and command.pieces[-1].startswith(_END)


def finish_restore(draft: Draft, restoring: RestoreProgress) -> None:
    """Let the whole restored content take effect at once; the members are known by now."""
    content = restoring.content
    names = {member.name for member in draft.state.members}
    lost = sorted(_unknown_nodes(content, names))
    # Putting a zone must know who writes and signs it, but must not yet see services and push targets.
    draft.update(signing=content.signing, catalogs=content.catalogs, secondary_zones=content.secondary_zones)
    draft.writable.update(content.zones)
    for name in sorted(content.zones):
        draft.put_zone(_with_foreign_serial(draft, content.zones[name], restoring.serial_step))
    draft.created.clear()  # the catalogs list them already
    for fqdn in sorted(content.services):
        draft.mark_service(fqdn)
        if content.services[fqdn].hosts:
            draft.stale_publishers.add(fqdn)
    draft.update(**{table: getattr(content, table) for table in _RESTORED_TABLES})
    if format_rules.raises_serials_after_restore(draft.state.format):
        floor = serials.add(content.serial_floor.get(RESTORED, 0), restoring.serial_step)
        draft.put_row("serial_floor", RESTORED, floor)
    for fqdn, alias in sorted(content.aliases.items()):
        draft.put_alias(
            AliasState(alias.definition, _restored_host(alias.host), draft.index, draft.index, alias.retired)
        )
        draft.stale_publishers.add(fqdn)
    draft.update(
        services=Map({fqdn: _restored_service(draft, row, names) for fqdn, row in content.services.items()}),
        service_defaults=content.service_defaults,
        audit=content.audit,
        restoring=None,
        restored=restoring.checksum,
    )
    reevaluate_older_services(draft)
    draft.add_event(
        "restore.completed",
        "cluster",
        source=restoring.source,
        restore=restoring.checksum,
        zones=str(len(content.zones)),
        services=str(len(content.services)),
        targets=str(len(content.targets)),
        unknown_nodes=" ".join(lost),
    )


def _with_foreign_serial(draft: Draft, zone: Zone, serial_step: int) -> Zone:
    """Return a secondary zone, or one that is signed elsewhere, with the serial that it came with."""
    if not is_signed_elsewhere(draft.state, zone) and zone.name not in draft.state.secondary_zones:
        return zone
    # ``_start_zone`` raised every serial before it was known whose zone this is.
    return with_serial(zone, (zone.serial - serial_step) % serials.MODULUS, ())


def _sign_again(draft: Draft, zone: Zone, signing: ZoneSigning, serial_step: int) -> Zone:
    """Sign the new serial. This is not left to the last entry, because that would be slow with many zones."""
    signer = signing.signer(zone.name, draft.keyring)
    if signer is None:
        return zone
    if zone.get(zone.name, SOA) is None:
        raise BadState(f"the zone {to_text(zone.name)} has no SOA record")
    before = with_serial(zone, (zone.serial - serial_step) % serials.MODULUS, ())
    return signer.with_serial(before, zone.serial, ())


def _refuse_seeded(draft: Draft, restore: str) -> Result:
    # A retry of the restore that has just been completed succeeds.
    if draft.state.restored == restore:
        return draft.accepted()
    return draft.refused(
        "conflict", "the cluster has already been seeded; a backup can only be restored into an empty cluster"
    )


def _add_piece(draft: Draft, restoring: RestoreProgress, piece: bytes) -> RestoreProgress:
    """Validate the next piece and add it to the restored content. Raises ``BadState`` and decoding errors."""
    stable_msgpack.require_shallow(piece)
    kind, value = snapshot.split_piece(piece)
    format_ = draft.state.format
    if (restoring.next == 0) != (kind == "format"):
        raise BadState("its pieces are out of order")
    if kind == "format" and snapshot.decode_value(value, int) > format_:
        raise BadState("its format is newer than that of the cluster")

    if kind == "zone":
        restoring = _start_zone(restoring, snapshot.decode_value(value, snapshot.ZoneHead, format_))
    elif kind == "rrsets":
        restoring = _add_rrsets(
            draft, restoring, snapshot.decode_value(value, list[tuple[int, RRset]], format_)
        )
    elif kind == "audit":
        entries = snapshot.decode_value(value, list[tuple[int, AuditEntry]], format_)
        restoring = _with_content(restoring, audit=with_restored(restoring.content.audit, entries))
    elif kind == "audit-summaries":
        summaries = snapshot.decode_value(value, list[AuditSummary], format_)
        restoring = _with_content(restoring, audit=with_summaries(restoring.content.audit, summaries))
    elif kind == "service-defaults":
        (defaults,) = snapshot.decode_value(value, list[ServiceDefaults], format_)
        if problem := find_problem(defaults):
            raise BadState(f"defaults of services: {problem}")
        restoring = _with_content(restoring, service_defaults=defaults)
    elif kind in _RESTORED_TABLES and kind not in later_tables(format_):
        rows = _restored_rows(kind, snapshot.decode_rows(kind, value, format_), restoring.content, draft.index)
        maps = {kind: getattr(restoring.content, kind).update(rows)}
        if kind == "signing":
            zones = restoring.content.zones
            step = restoring.serial_step
            signed = {name: _sign_again(draft, zones[name], signing, step) for name, signing in rows.items()}
            maps["zones"] = zones.update(signed)
        restoring = _with_content(restoring, **maps)
    elif kind == "end":
        for type_ in (SOA, NS):
            lacking = [name for name, zone in restoring.content.zones.items() if zone.get(name, type_) is None]
            if lacking:
                raise BadState(f"the zone {to_text(min(lacking))} has no {type_to_text(type_)} record")
    elif kind != "format":
        raise BadState(f"it has an unknown part {kind!r}")

    return msgspec.structs.replace(restoring, next=restoring.next + 1)


def _with_content(restoring: RestoreProgress, **fields: Any) -> RestoreProgress:
    return msgspec.structs.replace(restoring, content=msgspec.structs.replace(restoring.content, **fields))


def _start_zone(restoring: RestoreProgress, head: snapshot.ZoneHead) -> RestoreProgress:
    content = restoring.content
    _require_names(head.name)
    if head.name in content.zones:
        raise BadState(f"the zone {to_text(head.name)} appears twice")
    serial = serials.add(head.serial % serials.MODULUS, restoring.serial_step)
    restoring = _with_content(restoring, zones=content.zones.set(head.name, Zone(head.name, serial)))
    return msgspec.structs.replace(restoring, zone=head.name)


def _add_rrsets(draft: Draft, restoring: RestoreProgress, rows: list[tuple[int, RRset]]) -> RestoreProgress:
    if restoring.zone is None:
        raise BadState("records come before their zone")
    zone = restoring.content.zones[restoring.zone]
    seen: set[tuple[Name, int]] = set()
    for _, rrset in rows:
        _require_fit(zone, rrset, seen)
    rrsets = [soa_with_serial(rrset, zone.serial) if rrset.type == SOA else rrset for _, rrset in rows]
    zones = restoring.content.zones.set(zone.name, with_new_rrsets(zone, rrsets, draft.index))
    return _with_content(restoring, zones=zones)


def _restored_rows(table: str, pairs: list[Any], content: State, index: int) -> dict[Any, Any]:
    """Return validated rows of a table by key. Raises ``ValueError``."""
    rows = [row for _, row in pairs]
    match table:
        case "services":
            return _checked_services(rows)
        case "aliases":
            return _checked_aliases(rows, content)
        case "deliveries":
            return _restored_deliveries(pairs, content, index)
        case "leases":
            return _restored_leases(pairs, index)
        case "serial_policies" | "zone_metadata":
            _require_names(*(name for name, _ in pairs))
            return dict(pairs)
        case "borrowed_servers":
            _require_names(*(name for zone, servers in pairs for name in (zone, *servers)))
            return dict(pairs)
        case "signing":
            return _restored_signing(pairs, content, index)
        case "class_maps" | "class_rrsets":
            return classes.restored_rows(table, rows, content, index)
        case "classes":
            restored = _restored_objects(classes.CLASS, rows, content, index)
            classes.check_restored(restored, content)
            return restored
        case "secondary_zones":
            restored = _restored_objects(secondary_zones.SECONDARY_ZONE, rows, content, index)
            return secondary_zones.restored_zones(restored, content, index)
        case "used_setup_links" | "serial_floor":
            return dict(pairs)
        case "users":
            return users.without_sessions(_restored_objects(users.USER, rows, content, index), index)
        case _:
            return _restored_objects(_kind_of(table), rows, content, index)


def _kind_of(table: str) -> Kind[Any]:
    return next(kind for kind in KINDS.values() if kind.table == table)


def _checked_services(rows: list[ServiceState]) -> dict[Name, ServiceState]:
    by_name = {}
    for stored in rows:
        _require_service(stored)
        by_name[stored.service.fqdn] = stored
    return by_name


def _checked_aliases(rows: list[AliasState], content: State) -> dict[Name, AliasState]:
    by_name = {}
    for alias in rows:
        _require_alias(content, alias)
        by_name[alias.definition.fqdn] = alias
    return by_name


def _restored_deliveries(pairs: list[tuple[str, Delivery]], content: State, index: int) -> dict[str, Delivery]:
    deliveries = dict(content.deliveries)
    for name, delivery in pairs:  # a target may have several rows, see ``_delivery_rows``
        deliveries[name] = _restored_delivery(deliveries.get(name, Delivery()), delivery, index)
    return deliveries


def _restored_leases(pairs: list[tuple[LeaseKey, Lease]], index: int) -> dict[LeaseKey, Lease]:
    """Return leases that start again with their whole duration."""
    leases = {}
    for key, lease in pairs:
        _require_names(key.zone, key.name)
        leases[key] = Lease(lease.ttl_s, index, index)
    return leases


def _restored_signing(
    pairs: list[tuple[Name, ZoneSigning]], content: State, index: int
) -> dict[Name, ZoneSigning]:
    by_zone = {}
    for zone, signing in pairs:
        _require_signing(content, zone, signing)
        by_zone[zone] = msgspec.structs.replace(signing, index=index)
    return by_zone


def _restored_objects(kind: Kind[Any], rows: list[Any], content: State, index: int) -> dict[Any, Any]:
    """Return validated rows of plain objects by key, with the log index of this cluster. Raises ``ValueError``."""
    restored = {}
    for row in rows:
        _require_names(*names_in(row))
        key = kind.key(row.spec)
        problem = kind.problem(row.spec)
        if kind.is_zone and key not in content.zones:
            problem = problem or "the zone is missing"
        if kind is SCHEDULE and row.spec.fqdn not in content.services:
            problem = problem or "the service is missing"
        if problem is not None:
            raise BadState(f"the {kind.noun} {key_text(key)[:100]}: {problem}")
        restored[key] = msgspec.structs.replace(row, index=index)
    return restored


def _require_service(service_state: ServiceState) -> None:
    service = service_state.service
    _require_names(service.fqdn, service.zone)
    _require_retired(service_state.retired)
    error = service_problem(service)
    if host_names(service) != tuple(service_state.hosts):
        error = error or "its host names do not match its definition"
    for host in service_state.hosts.values():
        error = error or _host_problem(host)
    error = error or _rows_problem(service_state)
    if error is not None:
        raise BadState(f"{to_text(service.fqdn)}: {error}")


def _rows_problem(service_state: ServiceState) -> str | None:
    service = service_state.service
    rows = service_state.endpoints
    keys = [endpoint.key for endpoint in service.endpoints]
    defined = [key for key, state in rows if not state.host and state.presence == "current"]
    names = service_state.hosts.keys() & keys if has_address_rows(service_state) else ()
    addresses = tuple(key for key, state in rows if state.host in names)
    replaced = [key for key, state in rows if not state.host and state.presence == "replaced"]
    has_all_rows = len(rows) == len(dict(rows)) == len(defined) + len(addresses) + len(replaced)

    if keys != defined or replaced != [endpoint.key for endpoint in service_state.replaced] or not has_all_rows:
        return "its endpoints do not match its definition"
    if problem := hosts.addresses_problem(addresses):
        return problem
    if not set(service_state.published) <= {*keys, *map(str, checked_service(service_state).addresses)}:
        return "it publishes an address that it does not have"
    return None


def _require_alias(content: State, alias: AliasState) -> None:
    fqdn = alias.definition.fqdn
    _require_names(fqdn, alias.zone)
    _require_retired(alias.retired)
    rrset = content.zones[alias.zone].aliases.get(fqdn) if alias.zone in content.zones else None
    error = _host_problem(alias.host)
    if rrset is None or aliases.read_alias(alias.zone, rrset) != alias.definition or fqdn in content.services:
        error = "its ALIAS does not match its records"
    if error is not None:
        raise BadState(f"{to_text(fqdn)}: {error}")


def _require_retired(values: tuple[RecordValue, ...]) -> None:
    """Raise ``ValueError`` if a value cannot be turned into a record.

    A later log entry would fail when it tried to remove such a value from push targets.
    """
    for value in values:
        if not str(value).isascii():  # versions of idna convert such names differently
            raise BadState(f"the host name {str(value)[:255]} is not in ASCII")
        record_of(value)


def _host_problem(host: HostState) -> str | None:
    """Return why the addresses of a host name are invalid, or None. Raises ``ValueError`` for invalid names."""
    _require_names(*host.names, *(host.zones or ()), *filter(None, [host.publisher]))
    if not host.lookup.isascii():  # versions of idna convert such names differently
        raise BadState(f"the host name {host.lookup[:255]} is not in ASCII")
    from_text(host.lookup or ".")  # raises for a name that cannot be looked up
    if host.ttl is not None and host.ttl < 0:
        return "the TTL of a host name is negative"
    return hosts.addresses_problem(host.addresses)


def _require_signing(content: State, zone: Name, signing: ZoneSigning) -> None:
    _require_names(zone)
    problem = settings_problem(signing)
    if zone not in content.zones or problem is not None:
        raise BadState(f"{to_text(zone)}: {problem or 'its signing settings do not fit'}")


def _restored_delivery(former: Delivery, delivery: Delivery, index: int) -> Delivery:
    """Keep the removed records and whether pushes are paused; a full comparison finds the rest."""
    # Log indexes start again. An index of 0 stays: it marks the records of a deleted zone.
    removed = tuple(
        msgspec.structs.replace(record, index=index if record.index else 0)
        for record in delivery.removed_records
    )
    for record in removed:
        _require_names(record.zone, record.name)
    return Delivery(
        removed_records=(*former.removed_records, *removed),
        forgotten=delivery.forgotten,
        paused=delivery.paused,
        # The fence on the server must go on rising, although this cluster's log indexes are lower.
        fence_base=delivery.fence_base + delivery.applied_index,
    )


def _require_fit(zone: Zone, rrset: RRset, seen: set[tuple[Name, int]]) -> None:
    _require_names(rrset.name)
    if not is_within(rrset.name, zone.name):
        raise BadState(f"{to_text(rrset.name)} is not inside {to_text(zone.name)}")
    error = rrset_problem(rrset, is_stored=True)
    if error is not None:
        raise BadState(f"{to_text(rrset.name)}: {error}")
    key = (rrset.name, rrset.type)
    if key in seen or zone.get(*key) is not None:
        raise BadState(f"an RRset of {to_text(rrset.name)} appears twice")
    seen.add(key)


def _require_names(*names: Name) -> None:
    for name in names:
        if not is_canonical(name):
            raise BadState(f"{name[:20].hex()} is not a name in its canonical form")


def _restored_service(draft: Draft, service_state: ServiceState, names: set[str]) -> ServiceState:
    """Return the service without votes and reports, and with its last verdicts and addresses."""

    def with_known_nodes(endpoint: Endpoint) -> Endpoint:
        probe_from = tuple(name for name in endpoint.probe_from if name in names)
        return msgspec.structs.replace(endpoint, probe_from=probe_from)

    endpoints = tuple(map(with_known_nodes, service_state.service.endpoints))
    return msgspec.structs.replace(
        service_state,
        replaced=tuple(map(with_known_nodes, service_state.replaced)),
        service=msgspec.structs.replace(service_state.service, endpoints=endpoints),
        endpoints=tuple(
            (
                address,
                EndpointState(
                    (),
                    former.verdict,
                    draft.index,
                    is_new=former.is_new,
                    # The hold is not restored. With a manual failback, the mark starts it again.
                    has_failed=former.has_failed or former.hold is not None,
                    host=former.host,
                    presence=former.presence,
                ),
            )
            for address, former in service_state.endpoints
        ),
        hosts={key: _restored_host(host) for key, host in service_state.hosts.items()},
        index=draft.index,
        published_index=draft.index,
    )


def _restored_host(host: HostState) -> HostState:
    return msgspec.structs.replace(host, reports=(), disputed_ms=0)


def _unknown_nodes(content: State, names: set[str]) -> set[str]:
    """Return the nodes that a ``probe_from`` names and that are not among ``names``."""
    probing: set[str] = set()
    for service_state in content.services.values():
        for endpoint in service_state.service.endpoints:
            probing.update(endpoint.probe_from)
    return probing - names


_encode = msgspec.msgpack.Encoder().encode
_END = _encode(["end", ""])[:5]
"""The first bytes of the last piece: the header of the array, and the word "end"."""
