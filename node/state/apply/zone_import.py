"""Apply large zone changes in parts.

A log entry has a limited size, and applying it must be fast. So parts of a large change go into a copy of the zone,
and the commit replaces the zone with the copy. Addresses that health checks changed meanwhile are kept. Any other
change makes the commit fail.
"""

import msgspec

from node.health.selection import managed_types
from node.state.apply import leases, quotas, zones
from node.state.apply.signing import PASS_STEPS, put_restored_zone
from node.state.auto_hints import with_hints
from node.state.draft import Draft, publishers_in
from node.state.model.command import ChangeZone, CommitImport, ExpireImports, StageImport
from node.state.model.command_base import applies
from node.state.model.zone_settings import apex_rrsets
from node.state.publishers import describe_owner, find_publisher
from node.state.state import Refused, Result, StagedImport
from node.state.zone_queries import is_signed_elsewhere
from node.util.capacity import client_share, unreserved
from node.zone.address_hints import SVCB_TYPES
from node.zone.budget import charge, charge_for_loop
from node.zone.name import Name, to_text
from node.zone.rrset import AAAA, GENERATED_TYPES, SOA, A, RRset, is_same, type_to_text
from node.zone.serial import is_newer
from node.zone.zone import Delta, Replacement, Zone, list_replacements, new_zone, with_serial

IMPORTS_MAX = 5_000
"""Maximum imports under way. One entry can commit all of them, in about half a second."""
IMPORT_RRSETS_MAX = 5_000_000
ALL_RRSETS_MAX = 20_000_000
"""Maximum RRsets of all imports together."""
ZONE_IMPORTS_MAX = 2
"""Maximum imports of one zone. A further one replaces the oldest, so one zone cannot use up the limits of all."""
ID_CHARACTERS_MAX = 64


@applies(StageImport)
def stage(draft: Draft, command: StageImport) -> Result:
    """Apply one part to the copy."""
    staged = draft.state.imports.get(command.id)
    if staged is not None and (staged.zone.name, staged.parts - 1) == (command.zone, command.part):
        return draft.accepted(staged.base_serial)  # a retry
    begun = _start(draft, command) if staged is None else staged
    if isinstance(begun, Refused):
        return begun
    if (begun.zone.name, begun.parts) != (command.zone, command.part):
        return draft.refused(
            "conflict", f"part {command.part} of the import is out of order; expected part {begun.parts}"
        )
    overlay = zones.apply_changes(
        draft, begun.zone, ChangeZone(command.zone, command.changes, serial=begun.zone.serial)
    )
    if isinstance(overlay, Refused):
        return overlay
    replacements = list_replacements(overlay)
    zone = draft.next_version(begun.zone, with_hints(draft.state, begun.zone, replacements), begun.zone.serial)
    draft.limit_followers(zone, replacements)
    if zone.rrset_count > IMPORT_RRSETS_MAX:
        return draft.refused("invalid", f"a zone can be imported with at most {IMPORT_RRSETS_MAX} RRsets")
    error = None if command.defers_quota else quotas.refuse_large_copy(draft, zone)
    if error:
        return error
    # The copy needs no history: the commit starts a new one.
    zone = msgspec.structs.replace(with_serial(zone, zone.serial, ()), forgotten_index=0)
    draft.put_import(command.id, StagedImport(zone, begun.base_serial, begun.parts + 1, draft.index))
    return draft.accepted(begun.base_serial)


def _start(draft: Draft, command: StageImport) -> StagedImport | Refused:
    """Copy or create the zone."""
    if not 0 < len(command.id) <= ID_CHARACTERS_MAX:
        return draft.refused("invalid", f"the id of an import must have 1 to {ID_CHARACTERS_MAX} characters")
    if command.part:
        hint = "import the zone again"
        return draft.refused("precondition", f"the import {command.id} is not in progress", hint)
    rivals = sorted((other.index, id_) for id_, other in draft.import_tally.of_zone(command.zone).items())
    if len(rivals) >= ZONE_IMPORTS_MAX:
        draft.put_import(rivals[0][1], None)
    charge(len(draft.state.imports) // 6)
    if shortage := _find_shortage(draft):
        hint = "try again when they have finished; abandoned imports expire after a while"
        return draft.refused("conflict", shortage, hint)
    zone = draft.state.zones.get(command.zone)
    if zone is not None:
        if command.create is not None or (command.if_serial is not None and command.if_serial != zone.serial):
            return zones.serial_problem(draft, zone, command.if_serial or 0)
        return StagedImport(with_serial(zone, zone.serial, ()), zone.serial, 0, draft.index)
    if command.create is None:
        return zones.zone_not_found(draft, command.zone)
    error = zones.settings_problem(draft, command.create)
    if error:
        return error
    first = new_zone(command.zone, apex_rrsets(command.zone, command.create), draft.index)
    return StagedImport(first, None, 0, draft.index)


def _find_shortage(draft: Draft) -> str:
    """Return why no further import can start; an empty text if one can.

    Clients that may not write everything have the share of a ``Capacity``, and cannot use its reserve. The log does not
    say who has started an import, so those of a client's zones count as its own.
    """
    tally = draft.import_tally
    totals = (len(draft.state.imports), tally.rrset_count)
    limits = [(totals, IMPORTS_MAX, ALL_RRSETS_MAX, "the limit")]
    if draft.entry.has_small_budget:
        writable_zones = frozenset(draft.entry.writable_zones or ())
        own = [staged.zone.rrset_count for zone in writable_zones for staged in tally.of_zone(zone).values()]
        limits += [
            (
                (len(own), sum(own)),
                client_share(IMPORTS_MAX),
                client_share(ALL_RRSETS_MAX),
                "the limit for your zones",
            ),
            (
                totals,
                unreserved(IMPORTS_MAX),
                unreserved(ALL_RRSETS_MAX),
                "the limit except for administrators",
            ),
        ]
    for (imports, rrsets), imports_max, rrsets_max, whose in limits:
        if imports >= imports_max or rrsets >= rrsets_max:
            return f"imports of {imports_max} zones or {rrsets_max} RRsets are under way, which is {whose}"
    return ""


def commit(draft: Draft, command: CommitImport) -> Result:
    """Replace the zone with the copy."""
    staged = draft.state.imports.get(command.id)
    if staged is None or staged.zone.name != command.zone:
        return draft.refused(
            "precondition", f"the import {command.id} is not in progress", "import the zone again"
        )
    if staged.parts != command.parts:
        return draft.refused(
            "conflict", f"only {staged.parts} of {command.parts} parts of the import have arrived"
        )
    zone = draft.state.zones.get(command.zone)
    if (zone is None) != (staged.base_serial is None):
        return draft.refused(
            "precondition", f"the zone {to_text(command.zone)} was created or deleted in the meantime"
        )
    draft.put_import(command.id, None)
    if zone is None:
        return _create(draft, command, staged)
    rebased = _rebase(draft, zone, staged)
    if isinstance(rebased, Refused):
        return rebased
    return _replace(draft, command, zone, _with_alias_addresses(draft, zone, rebased))


def _create(draft: Draft, command: CommitImport, staged: StagedImport) -> Result:
    error = zones.shadow_problem(draft, command.zone)
    if error:
        return error
    serial = 1 if command.serial is None else command.serial % 2**32
    zone = with_serial(staged.zone, serial, ())
    if not command.signing:
        draft.put_zone(zone)
    elif error := put_restored_zone(draft, zone, command.signing):
        return error
    serial = draft.state.zones[command.zone].serial  # it may continue that of a deleted zone
    text = to_text(command.zone)
    draft.add_event("zone.created", text, zone=text, serial=str(serial))
    return draft.accepted(serial)


def _replace(draft: Draft, command: CommitImport, zone: Zone, copy: Zone) -> Result:
    raises_serial = (
        command.keeps_serial and command.serial is not None and is_newer(command.serial, zone.serial)
    )
    # With the same serial on both sides, equal digests mean that the import changes no records.
    if not raises_serial and draft.with_serial(copy, zone.serial, ()).digest == zone.digest:
        return draft.accepted(zone.serial)
    for fqdn in sorted(publishers_in(draft, zone.name)):
        hidden_by = zones.find_hiding_rrset(copy, fqdn)
        if hidden_by is not None and (fqdn in copy.aliases or fqdn not in zone.aliases):
            what = f"{to_text(hidden_by.name)} {type_to_text(hidden_by.type)}"
            return draft.refused("conflict", f"{what} would hide {describe_owner(draft.state, fqdn)}")
    serial = draft.next_serial(
        zone, command.serial, keep=raises_serial or is_signed_elsewhere(draft.state, copy)
    )
    # The history starts again here: IXFR from an older serial gets the whole zone.
    mark = Delta(serial_from=serial, serial_to=serial, index=draft.index, removed=(), added=())
    after = draft.with_serial(copy, serial, (mark,))
    draft.put_zone(after)
    signing = draft.state.signing.get(zone.name)
    if signing is not None and signing.step in PASS_STEPS:
        # The copy lacks what the leader's pass has done meanwhile. A new index starts the pass again.
        signing = msgspec.structs.replace(signing, index=draft.index)
        draft.update(signing=draft.state.signing.set(zone.name, signing))
    leases.end_obsolete_leases(draft, after)
    text = to_text(zone.name)
    counts = {"rrsets_before": str(zone.rrset_count), "rrsets": str(after.rrset_count)}
    draft.add_event("zone.imported", text, zone=text, serial=str(serial), **counts)
    return draft.accepted(serial)


def _rebase(draft: Draft, zone: Zone, staged: StagedImport) -> Zone | Refused:
    """Return the copy with the addresses that health checks have changed since."""
    assert staged.base_serial is not None
    if zone.serial == staged.base_serial:
        return staged.zone

    charge(zone.history_rrsets // 2)
    deltas = _deltas_since(zone, staged.base_serial)
    signing = draft.state.signing.get(zone.name)
    if deltas and signing is not None and signing.index >= deltas[0].index:
        deltas = None  # another key signs the zone now, or will soon
    if deltas is None:
        return zones.serial_problem(draft, zone, staged.base_serial)

    touched = set()
    for delta in deltas:
        rewritten = {(old.name, old.type) for old in delta.removed} & {
            (new.name, new.type) for new in delta.added
        }
        for rrset in (*delta.removed, *delta.added):
            place = (rrset.name, rrset.type)
            if rrset.type in SVCB_TYPES and place in rewritten and is_same(rrset, zone.get(*place)):
                continue  # only its automatic hints changed
            # The serial and the cluster's signatures follow from other changes, so they are no conflict.
            if rrset.type != SOA and (signing is None or rrset.type not in GENERATED_TYPES):
                touched.add(place)
    if not all(_is_managed(draft, *place) for place in touched):
        return zones.serial_problem(draft, zone, staged.base_serial)

    overlay: dict[tuple[Name, int], RRset | None] = {
        (name, type_): zone.get(name, type_)
        for name, type_ in sorted(touched)
        if name in staged.zone.aliases or name not in zone.aliases  # else the import removes the ALIAS
    }
    error = zones.cname_problem(draft, staged.zone, overlay)
    if error:
        return error

    replacements = list_replacements(overlay)
    return draft.next_version(
        staged.zone, with_hints(draft.state, staged.zone, replacements), staged.zone.serial
    )


def _with_alias_addresses(draft: Draft, zone: Zone, copy: Zone) -> Zone:
    """Return the copy with the addresses of each ALIAS that stays: one part may delete it, and another add it again."""
    replacements = [
        Replacement(name, type_, zone.get(name, type_))
        for name in sorted(charge_for_loop(copy.aliases, 3))
        for type_ in (A, AAAA)
        if name in zone.aliases and copy.get(name, type_) != zone.get(name, type_)
    ]
    if not replacements:
        return copy
    return draft.next_version(copy, with_hints(draft.state, copy, replacements), copy.serial)


def _deltas_since(zone: Zone, serial: int) -> tuple[Delta, ...] | None:
    for number, delta in enumerate(zone.history):
        if delta.serial_from == serial and not delta.shares_serial:
            return zone.history[number:]
    return None


def _is_managed(draft: Draft, name: Name, type_: int) -> bool:
    """Return whether a service or ALIAS writes the RRset."""
    publisher = find_publisher(draft.state, name)
    return publisher is not None and type_ in managed_types(publisher.definition)


@applies(ExpireImports)
def drop(draft: Draft, command: ExpireImports) -> Result:
    """Drop imports that were not continued."""
    for id_, index in command.imports:
        staged = draft.state.imports.get(id_)
        if staged is not None and staged.index == index:
            draft.put_import(id_, None)
            text = to_text(staged.zone.name)
            draft.add_event("import.expired", text, zone=text, parts=str(staged.parts))
    return draft.accepted()
