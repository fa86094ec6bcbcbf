"""Apply the commands of secondary zones (RFC 1034 section 4.3.5) and of catalogs that the cluster follows.

The timers are in the State, so they survive a change of leader, and a zone expires on all nodes at once. Until its
first transfer a zone has a placeholder SOA and is not served.
"""

import re
from collections.abc import Iterable, Iterator, Mapping

from immutables import Map
from msgspec.structs import replace

from node.state.apply import zones
from node.state.apply.classes import iter_class_rrsets
from node.state.draft import Draft
from node.state.kinds import Change, Edit, Kind
from node.state.model.command import ChangeZone, DeleteZone, PutZone, ZoneSettings
from node.state.model.command_base import applies
from node.state.model.secondary_types import (
    FinishRefresh,
    FollowCatalog,
    PromoteZone,
    RequestRefresh,
    SecondaryState,
    SecondaryZone,
    SerialConfirmation,
    UpdateTimers,
)
from node.state.model.zone_settings import soa_settings
from node.state.publishers import count_publishers, iter_publishers
from node.state.removed_records import REMOVED_RECORDS_MAX
from node.state.shares import fits_share
from node.state.state import Refused, Result, State
from node.state.zone_lifetimes import lifetime_with_serial, with_continued_serial
from node.state.zone_queries import is_catalog, zone_above
from node.util.addresses import is_server
from node.util.shell import quote_word
from node.util.text import one_line
from node.util.times import is_in_future
from node.zone.budget import LIMITED_STEPS_MAX, charge_for_loop
from node.zone.catalog import CATALOG_NAME_BYTES_MAX, INVALID, new_owner
from node.zone.name import ROOT, Name, format_name, is_within, parent, to_text
from node.zone.serial import is_newer
from node.zone.zone import Delta, Zone, list_replacements, with_serial

ZONES_MAX = 10_000
"""Maximum number of secondary zones. Each refresh looks at all of them in the event loop."""
PRIMARIES_MAX = 16
MEMBERS_PER_ENTRY = 100
_MEMBER_STEPS = 500
INTERVAL_S_MIN = 2
"""Minimum seconds between two checks of a zone."""
INTERVAL_S_MAX = 86_400
"""Maximum seconds between two checks of a zone."""
RETRY_S_MIN = 60
"""Minimum seconds for the retry of an SOA: each failed check costs a log entry."""
TIMERS_PER_ENTRY = 500
OVERDUE = "overdue"
"""The problem of a zone that expired before any transfer ended."""
PROBLEM_CHARACTERS_MAX = 500
_PLACEHOLDER = ZoneSettings((INVALID,), INVALID, default_ttl=5)


def source_problem(source: SecondaryZone) -> str | None:
    """Return why a definition is invalid, or None."""
    if not 0 < len(source.primaries) <= PRIMARIES_MAX or not all(map(is_server, source.primaries)):
        return (
            f"a secondary zone must have 1 to {PRIMARIES_MAX} primaries, each with the IP address of one server"
        )
    if len(source.tsig) > 255:
        return "the name of a TSIG key can have at most 255 characters"
    if source.tls and not re.fullmatch(r"[\w:-]{1,63}(\.[\w-]{1,63}){0,15}", source.tls, re.ASCII):
        return (
            "tls must be the name in the certificate of the primary, "
            f'such as "ns.example.net", not {source.tls[:80]!r}'
        )
    if source.is_catalog and len(source.name) > CATALOG_NAME_BYTES_MAX:
        return f"the name of a catalog can have at most {CATALOG_NAME_BYTES_MAX - 2} characters"
    return None


def followed_members(state: State, catalog: Name) -> list[Name]:
    """Return the zones that a catalog added, sorted."""
    return sorted(name for name, row in state.secondary_zones.items() if row.catalog == catalog)


def _store(draft: Draft, secondary: SecondaryState) -> None:
    draft.put_row("secondary_zones", secondary.spec.name, secondary)


def _with_source(draft: Draft, row: SecondaryState, source: SecondaryZone) -> SecondaryState:
    """Return the row with another source, to be refreshed at once."""
    entry = draft.entry
    return replace(
        row, spec=source, index=draft.index, at_ms=entry.at_ms, actor=entry.actor, requested=draft.index
    )


# --- operators ------------------------------------------------------------------------------------


def _apply(draft: Draft, edit: Edit[SecondaryZone]) -> Refused | None:
    """Create or delete a secondary zone, or change where a zone and the members of a catalog come from.

    ``force`` allows a zone that is the cluster's own. The rows have timers, so this does not use ``store``.
    """
    name = edit.key
    source = edit.after
    if source is None:
        result = delete_zone(draft, DeleteZone(name))
        return result if isinstance(result, Refused) else None
    if edit.before is None:
        refusal = _own_zone_refusal(draft, source, may_replace=edit.force) or _add(draft, source)
    elif edit.before.is_catalog != source.is_catalog:
        detail = f"{format_name(name)} is {'a' if edit.before.is_catalog else 'no'} catalog"
        refusal = draft.refused("conflict", detail, "delete the zone first")
    else:
        refusal = _member_refusal(draft, draft.state.secondary_zones[name])
    if refusal or edit.before == source:
        return refusal
    members = followed_members(draft.state, name) if source.is_catalog else []
    for zone in (name, *members):
        row = draft.state.secondary_zones[zone]
        own = replace(source, name=zone, is_catalog=row.spec.is_catalog)
        _store(draft, _with_source(draft, row, own))
    _add_event(draft, "zone.primaries_changed", name, primaries=" ".join(source.primaries))
    return None


def restored_zones(rows: dict[Name, SecondaryState], content: State, index: int) -> dict[Name, SecondaryState]:
    """Return the zones of a backup, to be refreshed at once. Raises ``ValueError``."""
    if any(row.catalog is not None and row.catalog not in content.zones for row in rows.values()):
        raise ValueError("the catalog of a secondary zone is missing")
    return {name: replace(row, requested=index, forced=row.forced and index) for name, row in rows.items()}


def _can_undo(change: Change[SecondaryZone], before: State, after: State) -> bool:
    """Return whether this change of a secondary zone can be undone.

    That excludes the members of catalogs, and zones that were or became the cluster's own, because an undo
    would lose their records.
    """
    name = change.key
    if catalog_of(before, name) is not None or catalog_of(after, name) is not None:
        return False
    if change.before is None:
        return name not in before.zones
    members = followed_members(before, name) if change.before.is_catalog else []
    return not any(zone in after.zones and zone not in after.secondary_zones for zone in (name, *members))


def catalog_of(state: State, zone: Name) -> Name | None:
    """Return the catalog that added a secondary zone, or None."""
    row = state.secondary_zones.get(zone)
    return None if row is None else row.catalog


SECONDARY_ZONE = Kind(
    name="secondary-zone",
    noun="secondary zone",
    spec=SecondaryZone,
    table="secondary_zones",
    count_max=None,  # each catalog has a share of ``ZONES_MAX``
    list_command="qdns zone list",
    describe=lambda source: f"from {' '.join(source.primaries)}",
    problem=source_problem,
    apply=_apply,
    read_scope="read",
    write_scope="cluster:admin",
    view=lambda rows, readable: Map({zone: rows[zone] for zone in readable if zone in rows}),
    is_zone=True,
    shown_as="zone",
    in_file=True,
    can_undo=_can_undo,
)


def _own_zone_refusal(draft: Draft, source: SecondaryZone, *, may_replace: bool) -> Refused | None:
    state = draft.state
    name = source.name
    text = format_name(name)
    if name not in state.zones:
        return None
    if name in state.catalogs or source.is_catalog:
        return draft.refused("conflict", f"{text} already exists")
    if name in state.signing:
        return draft.refused("conflict", f"the cluster signs {text}", f"qdns dnssec unsign {quote_word(text)}")
    if any(key.zone == name for key in state.leases):
        return draft.refused("conflict", f"{text} has leased records or directories", "delete them first")
    if any(class_rrset.zone == name for class_rrset in iter_class_rrsets(state)):
        return draft.refused("conflict", f"{text} has records for client classes", "delete them first")
    if not may_replace:
        detail = f"{text} is the cluster's own zone, and the primary's records would replace its records"
        return draft.refused(
            "conflict", detail, f"qdns zone follow {quote_word(text)} --primary ADDRESS --replace"
        )
    return None


def _member_refusal(draft: Draft, secondary: SecondaryState) -> Refused | None:
    if secondary.catalog is None:
        return None
    detail = f"{format_name(secondary.spec.name)} comes from the catalog {format_name(secondary.catalog)}"
    return draft.refused("conflict", detail, "change the catalog on its primary")


def _add(draft: Draft, source: SecondaryZone, catalog: Name | None = None) -> Refused | None:
    """Add a secondary zone. An existing zone is served until the first transfer replaces it."""
    present = draft.state.secondary_zones.values()
    own = sum(other.catalog == catalog for other in present) if len(present) >= ZONES_MAX else 0
    total = len(present) + 1 if catalog is None else len(present)  # a catalog takes no member's place
    if not fits_share(total, own + 1, ZONES_MAX):
        return draft.refused("conflict", f"there are {ZONES_MAX} secondary zones, which is the limit")
    zone = draft.state.zones.get(source.name)
    secondary = SecondaryState(source, draft.index, forced=draft.index)
    _store(
        draft,
        secondary if zone is None else replace(secondary, status="loaded", refreshed_ms=draft.entry.at_ms),
    )
    draft.writable.add(source.name)
    if zone is not None:
        draft.put_row("zone_lifetimes", zone.name, lifetime_with_serial(draft.state, zone))
        draft.put_zone(zone, ())  # refuses it if it has a service
        return None
    result = zones.put_zone(draft, PutZone(source.name, _PLACEHOLDER))
    return result if isinstance(result, Refused) else None


@applies(DeleteZone)
def delete_zone(draft: Draft, command: DeleteZone) -> Result:
    """Delete any zone. The members of a catalog stay, as secondary zones on their own."""
    secondary = draft.state.secondary_zones.get(command.zone)
    if secondary is None:
        return zones.delete_zone(draft, command)
    if secondary.spec.is_catalog:
        for name in followed_members(draft.state, command.zone):
            _store(draft, replace(draft.state.secondary_zones[name], catalog=None, label=b""))
    draft.put_row("secondary_zones", command.zone, None)
    return _member_refusal(draft, secondary) or zones.delete_zone(draft, command)


@applies(PromoteZone)
def promote_zone(draft: Draft, command: PromoteZone) -> Result:
    """End the transfers and keep the records, also expired ones: the primary may be lost."""
    secondary = draft.state.secondary_zones.get(command.zone)
    if secondary is None:
        return draft.refused(
            "not-found", f"there is no secondary zone {format_name(command.zone)}", "qdns zone list"
        )
    error = zones.check_index(draft, "zone", command.if_index, secondary.index)
    if error:
        return error
    names = followed_members(draft.state, command.zone) if secondary.spec.is_catalog else [command.zone]
    for name in (command.zone, *names):
        if draft.state.secondary_zones[name].status == "empty":
            return draft.refused(
                "conflict",
                f"{format_name(name)} was never transferred",
                f"qdns zone show {quote_word(format_name(name))}",
            )
    for name in names:
        draft.put_row("secondary_zones", name, None)
        zone = draft.state.zones[name]
        serial = with_continued_serial(draft.state, zone).serial  # from now on, the serials are our own
        if serial == zone.serial:
            draft.put_zone(zone, ())
        else:
            draft.put_zone(_with_new_history(draft, zone, serial))
        draft.note_aliases(Zone(name, 0), draft.state.zones[name])  # they had no effect so far
        draft.end_imports(name)
        _add_event(draft, "zone.promoted", name, serial=str(serial))
    return delete_zone(draft, DeleteZone(command.zone)) if secondary.spec.is_catalog else draft.accepted()


def _add_event(draft: Draft, kind: str, zone: Name, **data: str) -> None:
    draft.add_event(kind, to_text(zone), zone=to_text(zone), **data)


# --- refreshes ------------------------------------------------------------------------------------


@applies(RequestRefresh)
def request_refresh(draft: Draft, command: RequestRefresh) -> Result:
    """Mark zones so that the leader refreshes them."""
    for secondary in filter(None, map(draft.state.secondary_zones.get, command.zones)):
        forced = draft.index if command.force else secondary.forced
        _store(draft, replace(secondary, requested=draft.index, forced=forced))
    return draft.accepted()


def _unchanged(draft: Draft, command: FinishRefresh | FollowCatalog) -> SecondaryState | Refused:
    """Return the zone's row, or a refusal if its source or its serial changed since the transfer began."""
    secondary = draft.state.secondary_zones.get(command.zone)
    if (
        secondary is None
        or secondary.index > command.since
        or draft.state.zones[command.zone].serial != command.if_serial
    ):
        return draft.refused("precondition", f"{format_name(command.zone)} changed during its transfer")
    return secondary


@applies(FinishRefresh)
def finish_refresh(draft: Draft, command: FinishRefresh) -> Result:
    """Store the new version or the failure, and set the timers."""
    before = _unchanged(draft, command)
    name = command.zone
    now_ms = draft.entry.at_ms
    if isinstance(before, Refused):
        return before
    draft.writable.add(name)
    problem = one_line(command.problem, PROBLEM_CHARACTERS_MAX)
    # A request that came during this refresh may be about a newer version, so it stays open.
    requested = before.requested if before.requested > command.since else 0
    forced = before.forced if before.forced > command.since else 0
    secondary = replace(before, checked_ms=now_ms, requested=requested, problem=problem)
    if command.serial is None:
        secondary = _after_failure(draft, secondary)
        if command.staged in draft.state.imports:
            draft.put_import(command.staged, None)
    else:
        error = _store_version(draft, command, command.serial, is_first=before.status == "empty")
        if error:
            return error
        if before.failures:
            _add_event(draft, "zone.refreshed", name, serial=str(command.serial))
        due_ms = now_ms + refresh_interval_ms(draft.state.zones[name])
        secondary = replace(
            secondary, status="loaded", refreshed_ms=now_ms, due_ms=due_ms, failures=0, forced=forced
        )
    _store(draft, secondary)
    if secondary.status != before.status:
        draft.put_zone(draft.state.zones[name], ())  # its answers change
    return draft.accepted(command.serial)


def _after_failure(draft: Draft, secondary: SecondaryState) -> SecondaryState:
    """Retry after 2, 8, 32 ... seconds, at most after the SOA retry, and a last time before the zone expires."""
    name = secondary.spec.name
    now_ms = draft.entry.at_ms
    settings = soa_settings(draft.state.zones[name])
    if not secondary.failures:
        _add_event(draft, "zone.refresh_failed", name, problem=secondary.problem)
    backoff_s = 2 * 4 ** min(secondary.failures, 10)
    due_ms = now_ms + _interval_ms(min(max(settings.retry_s, RETRY_S_MIN), backoff_s))
    if is_in_future(secondary.refreshed_ms, now_ms):
        secondary = replace(secondary, refreshed_ms=now_ms)
    elif secondary.status == "expired" and is_in_future(expiry_ms(draft.state, secondary), now_ms):
        secondary = replace(secondary, status="loaded")  # it expired by a clock that was ahead
    end_ms = expiry_ms(draft.state, secondary)
    if secondary.status == "loaded" and now_ms >= end_ms:
        secondary = _expire(draft, secondary)
    if now_ms < end_ms:
        due_ms = min(due_ms, end_ms)
    return replace(secondary, failures=secondary.failures + 1, due_ms=due_ms)


def _expire(draft: Draft, secondary: SecondaryState) -> SecondaryState:
    name = secondary.spec.name
    expire_s = soa_settings(draft.state.zones[name]).expire_s
    _add_event(draft, "zone.expired", name, expire_s=str(expire_s), problem=secondary.problem)
    return replace(secondary, status="expired")


@applies(UpdateTimers)
def update_timers(draft: Draft, command: UpdateTimers) -> Result:
    """Set the timers of unchanged zones, and expire overdue zones even if a transfer is running."""
    if len(command.confirmed) + len(command.overdue) > TIMERS_PER_ENTRY:
        return draft.refused("invalid", f"an entry has the timers of up to {TIMERS_PER_ENTRY} zones")
    for confirmation in command.confirmed:
        if is_news(draft.state, confirmation):
            name = confirmation.zone
            at_ms = confirmation.at_ms
            due_ms = at_ms + refresh_interval_ms(draft.state.zones[name])
            secondary = draft.state.secondary_zones[name]
            _store(draft, replace(secondary, refreshed_ms=at_ms, checked_ms=at_ms, due_ms=due_ms))
    for name in command.overdue:
        overdue = draft.state.secondary_zones.get(name)
        if overdue is not None and is_overdue(draft.state, overdue, draft.entry.at_ms):
            problem = overdue.problem or OVERDUE
            _store(draft, _expire(draft, replace(overdue, problem=problem)))
            draft.writable.add(name)
            draft.put_zone(draft.state.zones[name], ())  # its answers change
    return draft.accepted()


def is_news(state: State, confirmation: SerialConfirmation) -> bool:
    """Return whether a confirmation is about the zone as it is now, and later than its last check."""
    secondary = state.secondary_zones.get(confirmation.zone)
    return (
        secondary is not None
        and secondary.status == "loaded"
        and secondary.index <= confirmation.since
        and secondary.checked_ms < confirmation.at_ms
        and state.zones[confirmation.zone].serial == confirmation.serial
    )


def is_overdue(state: State, secondary: SecondaryState, now_ms: int) -> bool:
    """Return whether a zone is still served although its time is up."""
    return secondary.status == "loaded" and now_ms >= expiry_ms(state, secondary)


def refresh_interval_ms(zone: Zone) -> int:
    """Return the time from a successful check to the next."""
    settings = soa_settings(zone)
    return _interval_ms(min(settings.refresh_s, settings.expire_s))


def expiry_ms(state: State, secondary: SecondaryState) -> int:
    """Return when a zone expires without a further refresh."""
    return secondary.refreshed_ms + 1000 * soa_settings(state.zones[secondary.spec.name]).expire_s


def _interval_ms(seconds: int) -> int:
    return 1000 * min(max(seconds, INTERVAL_S_MIN), INTERVAL_S_MAX)


def _store_version(draft: Draft, command: FinishRefresh, serial: int, *, is_first: bool) -> Refused | None:
    zone = draft.state.zones[command.zone]
    if command.staged:
        staged = draft.state.imports.get(command.staged)
        if staged is None or (staged.zone.name, staged.base_serial) != (zone.name, zone.serial):
            return draft.refused("precondition", "the transfer was interrupted and must start again")
        draft.put_import(command.staged, None)
        _replace_zone(draft, staged.zone, serial)
    elif command.changes:
        overlay = zones.apply_changes(draft, zone, ChangeZone(zone.name, command.changes, serial=serial))
        if isinstance(overlay, Refused):
            return overlay
        replacements = list_replacements(overlay)
        if is_newer(serial, zone.serial) and not is_first:
            draft.change_zone(zone, replacements, serial=serial, keep_serial=True, is_whole=True)
        else:
            _replace_zone(draft, draft.next_version(zone, replacements, serial), serial)
    return None


def _replace_zone(draft: Draft, zone: Zone, serial: int) -> None:
    """Replace a zone with a version that does not follow from its history."""
    draft.put_zone(_with_new_history(draft, zone, serial))
    _add_event(draft, "zone.imported", zone.name, serial=str(serial))


def _with_new_history(draft: Draft, zone: Zone, serial: int) -> Zone:
    """Return the zone with a history that starts at this serial. Our own secondaries then need a full transfer."""
    mark = Delta(serial_from=serial, serial_to=serial, index=draft.index, removed=(), added=())
    return with_serial(zone, serial, (mark,))


# --- catalogs -------------------------------------------------------------------------------------


def _is_member(state: State, catalog: Name, name: Name) -> bool:
    return name in state.secondary_zones and state.secondary_zones[name].catalog == catalog


def enclosing_names(state: State, catalog: Name) -> dict[Name, Name]:
    """Return the names above zones that are not from this catalog, each with the first such zone."""
    enclosing: dict[Name, Name] = {}
    for zone in sorted(state.zones):
        if is_catalog(state, zone) or _is_member(state, catalog, zone):
            continue
        name = zone
        while name != ROOT and (name := parent(name)) not in enclosing:
            enclosing[name] = zone
    return enclosing


def member_problem(
    state: State, catalog: SecondaryZone, name: Name, enclosing: Mapping[Name, Name]
) -> str | None:
    """Return why a catalog may not have this member, or None. ``enclosing`` is from ``enclosing_names``.

    A catalog must not take over the names of other zones (RFC 9432 section 5.2). A zone inside another one
    would answer for its names, also for those that it delegates. A zone above another one would answer for its
    DS, which steers the replacement of its keys. An administrator allows such a member by following it from the
    same primaries.
    """
    secondary = state.secondary_zones.get(name)
    if secondary is not None and secondary.catalog is not None:
        # Only the member's present catalog can hand it over, by naming the new one (RFC 9432 section 4.3.1).
        is_given = catalog.name in (
            secondary.catalog,
            new_owner(state.zones[secondary.catalog], secondary.label),
        )
        return None if is_given else f"it is in the catalog {format_name(secondary.catalog)}"
    if name in state.zones:
        is_followed = secondary is not None and secondary.spec == _member_source(catalog, name)
        return None if is_followed else "it already exists"

    above = zone_above(state, name)
    if above is not None and not _is_member(state, catalog.name, above.name):
        return f"it is inside {format_name(above.name)}"
    if name in enclosing:
        return f"it contains {format_name(enclosing[name])}"

    if any(name in row.spec.zones for row in state.targets.values()):
        return "it is pushed to a push target"
    publishers = charge_for_loop(dict(iter_publishers(state))).items()
    homes = (publisher.zone for fqdn, publisher in publishers if is_within(fqdn, name))
    return "it has a service" if any(len(home) <= len(name) for home in homes) else None


def _member_source(catalog: SecondaryZone, name: Name) -> SecondaryZone:
    return replace(catalog, name=name, is_catalog=False)


def split_members(state: State, members: Iterable[tuple[Name, bytes]]) -> Iterator[list[tuple[Name, bytes]]]:
    """Yield changed members with their labels in parts, each for one ``FollowCatalog`` within the budget."""
    part: list[tuple[Name, bytes]] = []
    part_steps = 0
    for name, label in members:
        steps = _member_steps(state, name, is_deleted=not label)
        if part and (len(part) == MEMBERS_PER_ENTRY or part_steps + steps > LIMITED_STEPS_MAX):
            yield part
            part = []
            part_steps = 0
        part.append((name, label))
        part_steps += steps
    if part:
        yield part


def _member_steps(state: State, name: Name, *, is_deleted: bool) -> int:
    """Estimate the work for a member: it is compared with much of the State, and push targets remember its records."""
    scanned = len(state.zones) + len(state.leases) + len(state.class_rrsets)
    scanned += sum(len(delivery.removed_records) for delivery in state.deliveries.values())
    steps = _MEMBER_STEPS + count_publishers(state) + scanned // 4
    zone = state.zones.get(name)
    if is_deleted and zone is not None and state.targets:
        removed = min(zone.record_count, REMOVED_RECORDS_MAX)
        steps += len(zone.nodes) // 2 + removed * (2 + 3 * len(state.targets))
    return steps


@applies(FollowCatalog)
def follow_catalog(draft: Draft, command: FollowCatalog) -> Result:
    """Add and delete members; those that the catalog may not have are left out."""
    catalog = _unchanged(draft, command)
    if isinstance(catalog, Refused):
        return catalog
    member_count = len(command.members)
    if not catalog.spec.is_catalog or len(command.labels) != member_count or member_count > MEMBERS_PER_ENTRY:
        return draft.refused(
            "invalid", f"an entry has up to {MEMBERS_PER_ENTRY} members of a catalog, with labels"
        )
    enclosing = enclosing_names(draft.state, command.zone)
    for name, label in zip(command.members, command.labels, strict=True):
        old = draft.state.secondary_zones.get(name)
        if label and member_problem(draft.state, catalog.spec, name, enclosing) is None:
            source = _member_source(catalog.spec, name)
            error = None if old else _add(draft, source, command.zone)
            if error:
                return error
            secondary = draft.state.secondary_zones[name]
            if secondary.label not in (b"", label):  # the zone starts again (section 5.4)
                secondary = replace(secondary, forced=draft.index)
            secondary = _with_source(draft, secondary, source)
            _store(draft, replace(secondary, catalog=command.zone, label=label))
        elif not label and old is not None and old.catalog == command.zone:
            draft.put_row("secondary_zones", name, None)
            result = zones.delete_zone(draft, DeleteZone(name))
            if isinstance(result, Refused):
                return result
    return draft.accepted()
