"""Large changes in parts, which take effect together with the last log entry."""

from collections.abc import Callable, Iterable, Iterator
from itertools import filterfalse, groupby

import msgspec

from node.state.command import (
    BatchCommand,
    ChangeZone,
    CommitImport,
    DeleteService,
    PutZone,
    StageImport,
    Step,
    ZoneSettings,
)
from node.state.command_types import Change, DeleteRRset, PutRRset
from node.state.state import State
from node.zone.name import Name, iter_ancestors, sort_key
from node.zone.rrset import AAAA, CNAME, DNAME, DS, NS, SOA, A, RRset
from node.zone.zone import serial_of

ENTRY_RRSETS_MAX = 1_000
"""RRsets that one entry changes: up to 0.2 s if each is in another zone. No heartbeats are sent meanwhile."""
PART_CHANGES = 500
PART_BYTES = 512 * 1024


def change_bytes(change: Change) -> int:
    """Return about how long a change is in a log entry."""
    if isinstance(change, DeleteRRset):
        return len(change.name) + 20
    rrset = change.rrset
    return len(rrset.name) + 4 * len(rrset.comment) + 40 + sum(len(rdata) + 5 for rdata in rrset.rdatas)


def signed_names(change: Change, zone: Name, *, is_hashed: bool) -> int:
    """Return how many names the change may sign: with NSEC3 also those above, as in ip6.arpa."""
    if not is_hashed:
        return 1
    return max(1, len(sort_key(_target(change).name)) - len(sort_key(zone)))


def _target(change: Change) -> DeleteRRset | RRset:
    return change if isinstance(change, DeleteRRset) else change.rrset


def _order_ds(changes: Iterable[Change]) -> Iterator[Change]:
    """Let a DS go before the NS records beside it, and come after them: each part is checked on its own."""
    last = []
    for _, at_name in groupby(changes, lambda each: _target(each).name):
        for change in sorted(at_name, key=lambda each: _target(each).type != DS):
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
    *,
    is_hashed: bool,
) -> Iterator[StageImport]:
    """Yield the commands that stage the changes of a zone, at least one."""
    part: list[Change] = []
    number = part_bytes = part_names = 0
    for change in _order_ds(changes):
        size, names = change_bytes(change), signed_names(change, zone, is_hashed=is_hashed)
        if part and (part_names + names > PART_CHANGES or part_bytes + size > PART_BYTES):
            yield StageImport(id_, zone, number, tuple(part), if_serial, create)
            part, number, part_bytes, part_names = [], number + 1, 0, 0
        part.append(change)
        part_bytes += size
        part_names += names
    yield StageImport(id_, zone, number, tuple(part), if_serial, create)


def batch_parts(parts: Iterable[StageImport]) -> Iterator[BatchCommand]:
    """Yield the parts of several zones in entries of limited size."""
    batch: list[StageImport] = []
    changes = size = 0
    for part in parts:
        part_bytes = len(msgspec.msgpack.encode(part))
        if batch and (changes + len(part.changes) > PART_CHANGES or size + part_bytes > PART_BYTES):
            yield BatchCommand(tuple(batch))
            batch, changes, size = [], 0, 0
        batch.append(part)
        changes += len(part.changes)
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
        if isinstance(step, ChangeZone) or (isinstance(step, PutZone) and step.zone not in state.zones)
    }
    if _fits_entry(state, list(zones.values())):
        return (), BatchCommand(steps)
    taken = _taken_by({step.fqdn for step in steps if isinstance(step, DeleteService)})
    parts: list[StageImport] = []
    first: list[Step] = []
    rest: list[Step] = []
    for number, original in enumerate(steps):
        step, zone_id = zones.get(number), f"{id_}.{number}"
        if step is None:
            rest.append(original)
            continue
        present, signing = state.zones.get(step.zone), state.signing.get(step.zone)
        create = step.settings if isinstance(step, PutZone) else None
        serial = present.serial if present is not None else None
        is_hashed = signing is not None and signing.nsec3
        changes, later = _changes(step), tuple(filter(taken, _changes(step)))
        ordered = sorted(filterfalse(taken, changes), key=_alias_order)
        staged = list(stage_changes(zone_id, step.zone, ordered, serial, create, is_hashed=is_hashed))
        parts += staged
        # A copy was made of the zone as it is now, so it comes before all other steps.
        (rest if present is None else first).append(
            CommitImport(zone_id, step.zone, len(staged), _given_serial(step))
        )
        if later:
            rest.append(ChangeZone(step.zone, later))
        if isinstance(step, PutZone) and step.serial_policy is not None:
            rest.append(PutZone(step.zone, step.settings, serial_policy=step.serial_policy))
    return tuple(batch_parts(parts)), BatchCommand((*first, *rest))


def _alias_order(change: Change) -> int:
    """Delete CNAMEs first and add them last, so that no part has one beside other data."""
    if _target(change).type != CNAME:
        return 0
    return -1 if isinstance(change, DeleteRRset) else 1


def _taken_by(services: set[Name]) -> Callable[[Change], bool]:
    """Return a test for changes that must wait until these services are deleted: they replace or hide one."""
    above = {name for fqdn in services for name in iter_ancestors(fqdn)}

    def is_taken(change: Change) -> bool:
        target = _target(change)
        if target.type in (NS, DS, DNAME):
            return target.name in above
        return target.type in (A, AAAA, CNAME) and target.name in services

    return is_taken


def _fits_entry(state: State, steps: list[ChangeZone | PutZone]) -> bool:
    changes = [change for step in steps for change in _changes(step)]
    is_signable = sum(len(_changes(step)) for step in steps if step.zone in state.signing) <= PART_CHANGES
    return is_signable and len(changes) <= ENTRY_RRSETS_MAX and sum(map(change_bytes, changes)) <= PART_BYTES


def _changes(step: ChangeZone | PutZone) -> tuple[Change, ...]:
    return step.changes if isinstance(step, ChangeZone) else tuple(map(PutRRset, step.rrsets))


def _given_serial(step: ChangeZone | PutZone) -> int | None:
    """Return the serial in the SOA of a new zone."""
    given = step.rrsets if isinstance(step, PutZone) else ()
    return next((serial_of(each) for each in given if each.type == SOA), None)
