"""Split a large change into parts, which take effect together with the last log entry.

No heartbeats are sent while an entry is applied, so one entry cannot change a large zone. Instead,
``StageImport`` commands change a copy of the zone part by part, and nobody answers from that copy. One
``CommitImport`` then puts it in place (see ``node.state.apply.zone_import``). Each part must leave a valid
zone, so the order of the changes matters here.
"""

from collections.abc import Callable, Iterable, Iterator
from itertools import filterfalse, groupby

import msgspec

from node.state.model.command import (
    BatchCommand,
    ChangeZone,
    CommitImport,
    DeleteService,
    PutZone,
    StageImport,
    Step,
    ZoneSettings,
)
from node.state.model.command_base import ZoneCommand
from node.state.model.command_types import Change, DeleteRRset, PutRRset
from node.state.state import State, ZoneSigning
from node.zone.dnssec.signer import signed_names
from node.zone.name import Name, iter_ancestors
from node.zone.rrset import AAAA, ALIAS, CNAME, DNAME, DS, NS, SOA, A, RRset, comparison_steps, unserved_bytes
from node.zone.zone import serial_of

ENTRY_RRSETS_MAX = 1_000
"""Maximum RRsets that one entry changes: up to 0.2 s if each is in another zone."""
PART_CHANGES = 500
PART_BYTES = 512 * 1024
_STEPS_PER_CHANGE = 200


def change_bytes(change: Change) -> int:
    """Return about how long a change is in a log entry."""
    if isinstance(change, DeleteRRset):
        return len(change.name) + 20
    rrset = change.rrset
    records_bytes = sum(len(rdata) + 5 for rdata in rrset.rdatas) + unserved_bytes(rrset)
    return len(rrset.name) + 40 + records_bytes


def change_weight(change: Change, zone: Name, signing: ZoneSigning | None) -> int:
    """Return the number of plain changes that a change counts as, so that a part stays within any client's budget.

    Many records count as more, and so do long names. In a signed zone the name before it is signed again, and with
    NSEC3 the names above. Slow keys multiply that.
    """
    target = _target(change)
    steps = 4 * len(target.name)
    if isinstance(target, RRset):
        steps += 3 * comparison_steps(target.type, target.rdatas) + len(target.rdatas)
    weight = 1
    if signing is not None:
        weight = 2 * signing.name_weight * signed_names(target.name, zone, is_hashed=signing.nsec3)
    return weight + steps // _STEPS_PER_CHANGE


def _target(change: Change) -> DeleteRRset | RRset:
    return change if isinstance(change, DeleteRRset) else change.rrset


def _order_ds(changes: Iterable[Change]) -> Iterator[Change]:
    """Remove a DS before the NS records beside it, and add one after them: each part is checked on its own."""
    last = []
    for _, at_name in groupby(changes, lambda change: _target(change).name):
        for change in sorted(at_name, key=lambda change: _target(change).type != DS):
            if isinstance(change, PutRRset) and change.rrset.type == DS and not change.rrset.disabled:
                last.append(change)
            else:
                yield change
    yield from last


def stage_changes(
    id_: str,
    zone: Name,
    changes: Iterable[Change],
    if_serial: int | None,
    create: ZoneSettings | None,
    signing: ZoneSigning | None,
) -> Iterator[StageImport]:
    """Yield the commands that stage the changes of a zone, at least one."""
    part: list[Change] = []
    number = part_bytes = part_weight = 0
    for change in _order_ds(changes):
        size = change_bytes(change)
        weight = change_weight(change, zone, signing)
        if part and (part_weight + weight > PART_CHANGES or part_bytes + size > PART_BYTES):
            yield StageImport(id_, zone, part=number, changes=tuple(part), if_serial=if_serial, create=create)
            part = []
            number = number + 1
            part_bytes = 0
            part_weight = 0
        part.append(change)
        part_bytes += size
        part_weight += weight
    yield StageImport(id_, zone, part=number, changes=tuple(part), if_serial=if_serial, create=create)


def parents_first(step: ZoneCommand) -> int:
    """Return a sort key that puts the step of a zone before those of its subzones.

    A subzone's step can change the delegation in its parent. A later step for the parent would take that for a
    change by somebody else, and be refused.
    """
    return len(list(iter_ancestors(step.zone)))


def _weight_in(state: State, zone: Name, changes: Iterable[Change]) -> int:
    signing = state.signing.get(zone)
    return sum(change_weight(change, zone, signing) for change in changes)


def batch_parts(state: State, parts: Iterable[StageImport]) -> Iterator[BatchCommand]:
    """Yield the parts of several zones in entries of limited size."""
    batch: list[StageImport] = []
    changes = size = 0
    for part in parts:
        part_bytes = len(msgspec.msgpack.encode(part))
        weight = 1 + _weight_in(state, part.zone, part.changes)
        if batch and (changes + weight > PART_CHANGES or size + part_bytes > PART_BYTES):
            yield BatchCommand(tuple(batch))
            batch = []
            changes = 0
            size = 0
        batch.append(part)
        changes += weight
        size += part_bytes
    yield BatchCommand(tuple(batch))


def split_steps(
    state: State, steps: tuple[Step, ...], id_: str
) -> tuple[tuple[BatchCommand, ...], BatchCommand]:
    """Return the entries that stage the records of a large change, and the one that applies it as a whole.

    A small change needs no staging.
    """
    zones = {
        number: step
        for number, step in enumerate(steps)
        if (isinstance(step, ChangeZone) and step.changes)  # else it only grants leases
        or (isinstance(step, PutZone) and step.zone not in state.zones)
    }
    if _fits_entry(state, list(zones.values())):
        return (), BatchCommand(steps)

    must_wait = _waits_for({step.fqdn for step in steps if isinstance(step, DeleteService)})
    parts: list[StageImport] = []
    first: list[CommitImport] = []
    rest: list[Step] = []
    for number, original in enumerate(steps):
        step = zones.get(number)
        zone_id = f"{id_}.{number}"
        if step is None:
            rest.append(original)
            continue

        present = state.zones.get(step.zone)
        signing = state.signing.get(step.zone)
        create = step.settings if isinstance(step, PutZone) else None
        # The first part is refused if the zone no longer has this serial: the steps were planned for this version.
        serial = present.serial if present is not None else None

        # While the parts are staged, the services that this change deletes still exist. Records that conflict with
        # them are left out, and written in the last entry, after the deletion.
        changes = _changes(step)
        later = tuple(filter(must_wait, changes))
        ordered = sorted(filterfalse(must_wait, changes), key=_alias_order)
        staged = list(stage_changes(zone_id, step.zone, ordered, serial, create, signing))
        parts += staged

        commit = CommitImport(step.zone, zone_id, len(staged), _given_serial(step), limited=step.limited)
        if present is None:
            rest.append(commit)
        else:
            first.append(commit)  # the copy is of the zone as it is now, so no other step may come before
        if later:
            rest.append(ChangeZone(step.zone, later, limited=step.limited))
        if isinstance(step, PutZone) and step.serial_policy is not None:
            rest.append(PutZone(step.zone, step.settings, serial_policy=step.serial_policy))

    first.sort(key=parents_first)
    return tuple(batch_parts(state, parts)), BatchCommand((*first, *rest))


def _alias_order(change: Change) -> int:
    """Delete CNAME and ALIAS records first and add them last, so that no part has one beside data that it excludes."""
    target = _target(change)
    if target.type not in (CNAME, ALIAS):
        return 0
    return -1 if isinstance(target, DeleteRRset) or (target.type == ALIAS and target.disabled) else 1


def _waits_for(services: set[Name]) -> Callable[[Change], bool]:
    """Return a test for changes that must wait until these services are deleted: they replace or hide one."""
    above: set[Name] = set()
    for fqdn in services:
        above.update(iter_ancestors(fqdn))

    def must_wait(change: Change) -> bool:
        target = _target(change)
        if target.type in (NS, DS, DNAME):
            return target.name in above
        return target.type in (A, AAAA, CNAME, ALIAS) and target.name in services

    return must_wait


def _fits_entry(state: State, steps: list[ChangeZone | PutZone]) -> bool:
    weight = signed_weight = size = 0
    for step in steps:
        changes = _changes(step)
        step_weight = _weight_in(state, step.zone, changes)
        weight += step_weight
        signed_weight += step_weight if step.zone in state.signing else 0
        size += sum(map(change_bytes, changes))
    return signed_weight <= PART_CHANGES and weight <= ENTRY_RRSETS_MAX and size <= PART_BYTES


def _changes(step: ChangeZone | PutZone) -> tuple[Change, ...]:
    return step.changes if isinstance(step, ChangeZone) else tuple(map(PutRRset, step.rrsets))


def _given_serial(step: ChangeZone | PutZone) -> int | None:
    """Return the serial in the SOA of a new zone."""
    given = step.rrsets if isinstance(step, PutZone) else ()
    return next((serial_of(rrset) for rrset in given if rrset.type == SOA), None)
