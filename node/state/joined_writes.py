"""Apply a log entry that holds several writes, which may share one version of their zone.

The entry is a list of ordinary entries. Raft has reserved the indexes before its own, so three writes in the entry 12
are applied at 10, 11 and 12. Each has its own result, request ID, event, audit entry and delta.

Plain writes to different names cannot affect each other, so each zone is changed, signed and checked only once.
If that does more than change these names, it is dropped, and the writes are applied one by one as usual.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import chain
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

from node.state import machine
from node.state.apply import deduplication, quotas, zones
from node.state.apply.name_server_addresses import find_touched_servers
from node.state.changes.audit import finish_with_audit
from node.state.draft import Draft
from node.state.model.command import BadCommand, ChangeZone, Entry, decode
from node.state.model.command_types import DeleteRRset
from node.state.state import Accepted, Applied, Changed, Refused, State, merge_changes, with_index
from node.state.zone_queries import is_read_only
from node.util import format_rules
from node.zone.budget import ADMIN_STEPS_MAX, CHECKPOINT_STEPS, Budget
from node.zone.dnssec.keys import NO_KEYRING, Keyring
from node.zone.name import Name, is_wildcard, iter_ancestors, parent
from node.zone.rrset import AAAA, ANY, CNAME, GENERATED_TYPES, MX, PTR, SRV, TXT, A, RRset
from node.zone.zone import Replacement, Zone, measure_rrsets, with_split_change
from raft.formats import FORMAT

WRITES_MAX: Final = 24
"""No heartbeats are sent while an entry is applied. So many quick writes take less than one long entry may."""
_STEPS_MAX: Final = WRITES_MAX * CHECKPOINT_STEPS
"""An administrator's write is not quick. After so much work, it is postponed to an entry of its own."""
_PREFIX: Final = b"\x06"
"""The format that added such entries. An ordinary entry goes on with a map, not a list."""
_DHCID: Final = 49
_PLAIN_TYPES: Final = frozenset({A, AAAA, CNAME, MX, PTR, SRV, TXT, _DHCID})
"""These do not decide which records other names may have."""
_decode_parts = msgspec.msgpack.Decoder(list[bytes]).decode


class PlainWrite(NamedTuple):
    """An entry that changes common types at one name, and has conditions only about that name."""

    entry: Entry
    command: ChangeZone
    name: Name


@dataclass(slots=True)
class _Plan:
    """A write that has been checked against the State before all of them."""

    write: PlainWrite
    draft: Draft
    replacements: list[Replacement]
    refusal: Refused | None = None
    has_changed: bool = False


class _OneByOne(Exception):
    """The writes cannot share a version."""


def join(parts: list[bytes]) -> bytes:
    """Return the log entry for these encoded entries. It needs a spacer for each but the last."""
    return _PREFIX + msgspec.msgpack.encode(parts)


def split(data: bytes) -> list[bytes]:
    """Return the parts of a joined entry, and an empty list for any other entry."""
    if not data.startswith(_PREFIX):
        return []
    try:
        return _decode_parts(data[1:])
    except msgspec.DecodeError:
        return []


def read_plain_write(data: bytes, format_: int) -> PlainWrite | None:
    """Decode an entry; return None unless it is a plain write."""
    try:
        entry = decode(data, format_)
    except BadCommand:
        return None
    command = entry.command
    if not isinstance(command, ChangeZone) or entry.purpose is not None or entry.long_after_index is not None:
        return None
    plain = ChangeZone(
        command.zone,
        command.changes,
        command.prerequisites,
        command.create,
        command.if_index,
        keep_leases=command.keep_leases,
        accept_loss=command.accept_loss,
        is_limited=command.is_limited,
    )
    places = [change if isinstance(change, DeleteRRset) else change.rrset for change in command.changes]
    if any(place.type not in _PLAIN_TYPES and place.type != ANY for place in places):
        return None
    names = {place.name for place in places}
    for prerequisite in command.prerequisites:
        if prerequisite.kind.startswith("directory"):
            return None
        names.add(prerequisite.name)
    if command != plain or len(names) != 1 or command.zone in names:
        return None
    return PlainWrite(entry, command, names.pop())


def apply(
    state: State, index: int, data: bytes, newest: int = FORMAT, keyring: Keyring = NO_KEYRING
) -> Applied:
    """Apply any encoded entry, like ``node.state.machine.apply``."""
    parts = split(data) if format_rules.joins_writes(state.format) else []
    first_index = index + 1 - len(parts)
    if not 1 < len(parts) <= WRITES_MAX or first_index <= state.index:
        return machine.apply(state, index, data, newest, keyring)  # it refuses a list

    outcomes: list[Applied] = []
    writes = [read_plain_write(part, min(newest, state.format)) for part in parts]
    for run in _iter_runs(writes):
        start = len(outcomes)
        try:
            outcomes += _apply_together(state, first_index + start, run, keyring)
        except _OneByOne:
            for number in range(start, start + max(1, len(run))):
                write = writes[number]
                is_quick = write is not None and write.entry.is_quick
                if is_quick or sum([applied.steps for applied in outcomes]) <= _STEPS_MAX:
                    outcomes.append(machine.apply(state, first_index + number, parts[number], newest, keyring))
                else:
                    outcomes.append(machine.postponed(state, first_index + number))
                state = outcomes[-1].state
        state = outcomes[-1].state

    changed = merge_changes([applied.changed for applied in outcomes])
    assert changed is not None
    results = tuple([applied.result for applied in outcomes])
    steps = tuple([applied.steps for applied in outcomes])
    return Applied(state, results[-1], changed, sum(steps), joined_results=results, joined_steps=steps)


def _iter_runs(writes: list[PlainWrite | None]) -> Iterator[list[PlainWrite]]:
    """Yield consecutive writes with different names and request IDs; an empty list for each other entry."""
    run: list[PlainWrite] = []
    taken: set[object] = set()
    for write in writes:
        keys: set[object] = set()
        if write is not None:
            request_id = write.entry.request_id
            keys = {write.name} if request_id is None else {write.name, (request_id.client, request_id.key)}
        if run and (write is None or not taken.isdisjoint(keys)):
            yield run
            run = []
            taken = set()
        if write is None:
            yield []
        else:
            run.append(write)
            taken |= keys
    if run:
        yield run


def _apply_together(
    state: State, first_index: int, writes: list[PlainWrite], keyring: Keyring
) -> list[Applied]:
    """Apply writes with one version of each zone, and the work of as many quick entries. Raises ``_OneByOne``."""
    by_zone: dict[Name, list[_Plan]] = {write.command.zone: [] for write in writes}
    if len(by_zone) == len(writes) or not all(_may_share_version(state, apex) for apex in by_zone):
        raise _OneByOne

    def limit_steps() -> None:
        if budget.steps > len(writes) * CHECKPOINT_STEPS:
            raise _OneByOne

    budget = Budget(ADMIN_STEPS_MAX, is_enforced=False, checkpoint=limit_steps)
    with budget:
        plans = [
            _plan(Draft(state, index, write.entry, keyring), write)
            for index, write in enumerate(writes, first_index)
        ]
        for plan in plans:
            by_zone[plan.write.command.zone].append(plan)
        changes = []
        for of_zone in by_zone.values():
            state, changed = _put_version(state, of_zone, keyring)
            changes.append(changed)
        outcomes = list(_finish_each(state, plans))
    limit_steps()  # only the sum is the same on all nodes, not the places of the checkpoints
    outcomes[-1] = replace(outcomes[-1], changed=merge_changes([outcomes[-1].changed, *changes]))
    return [replace(applied, steps=budget.steps // len(writes)) for applied in outcomes]


def _may_share_version(state: State, apex: Name) -> bool:
    zone = state.zones.get(apex)
    if zone is None or state.restoring is not None:
        return False
    return not is_read_only(state, zone) and (apex, "leases") not in state.usage


def _plan(draft: Draft, write: PlainWrite) -> _Plan:
    """Return what a write would change, or its refusal. The other writes leave its name alone, so this is final."""
    zone = draft.base.zones[write.command.zone]
    is_repeated = deduplication.find_earlier_result(draft.base, draft.index, write.entry) is not None
    if is_repeated or machine.bad_name(write.command) is not None or _is_followed(draft.base, zone, write.name):
        raise _OneByOne
    overlay = zones.apply_changes(draft, zone, write.command)
    if isinstance(overlay, Refused):
        return _Plan(write, draft, [], overlay)
    # The deletion of a whole name includes its signatures.
    if not _PLAIN_TYPES.issuperset([type_ for _, type_ in overlay if type_ not in GENERATED_TYPES]):
        raise _OneByOne
    return _Plan(write, draft, [Replacement(*key, rrset, draft.index) for key, rrset in overlay.items()])


def _is_followed(state: State, zone: Zone, name: Name) -> bool:
    """Return whether automatic hints, a service or an ALIAS may depend on a name.

    That must be known before the work, as following has a budget of its own. The watches are those of
    ``node.state.host_targets.zone_changes``.
    """
    if name in zone.hint_followers:
        return True
    if (zone.name, "below") not in state.watchers:
        return False
    subtrees = [above for above in iter_ancestors(name) if len(above) > len(zone.name)]
    if is_wildcard(name):
        subtrees.append(parent(name))
    return (name, "name") in state.watchers or any((above, "below") in state.watchers for above in subtrees)


def _put_version(state: State, plans: list[_Plan], keyring: Keyring) -> tuple[State, Changed]:
    """Put the next version of one zone into the State, if anything differs, and set ``has_changed`` of its plans.

    Raises ``_OneByOne`` if that has any other effect, or is refused.
    """
    last = plans[-1]
    zone = state.zones[last.write.command.zone]
    changes = tuple(chain.from_iterable(plan.write.command.changes for plan in plans))
    # No name server may be touched, so ``accept_loss`` only saves a second search for them.
    command = ChangeZone(zone.name, changes, accept_loss=True)
    entry = Entry(command, last.write.entry.at_ms, writable_zones=(zone.name,), has_small_budget=True)
    draft = Draft(state, last.draft.index, entry, keyring)
    replacements = [replacement for plan in plans for replacement in plan.replacements]
    after = draft.next_version(zone, replacements, draft.next_serial(zone))
    if after is zone and not draft.is_refused:
        return state, Changed()
    if after is zone or not after.history:
        raise _OneByOne

    rrsets = after.history[-1].removed + after.history[-1].added
    edited = {rrset.name for rrset in rrsets if rrset.type in _PLAIN_TYPES}
    for plan in plans:
        plan.has_changed = plan.write.name in edited
    indexes = {plan.write.name: plan.draft.index for plan in plans if plan.has_changed}
    if not indexes:
        raise _OneByOne
    # Push targets compare the index of a removed record with that of the zone's history.
    draft.index = max(indexes.values())
    draft.put_zone(with_split_change(zone, after, indexes), indexes)
    _require_no_other_effect(draft, zone.name, after.history[-1].removed)
    names = tuple(dict.fromkeys([(zone.name, rrset.name) for rrset in rrsets]))
    return draft.state, Changed(names=names, digests=((zone.name, after.digest - zone.digest),))


def _require_no_other_effect(draft: Draft, apex: Name, removed: tuple[RRset, ...]) -> None:
    # One write must not make up for another one that a quota or a name server's protection would refuse.
    # So what was removed still counts, with a name for each label that it can have.
    usage = quotas.zone_usage(draft.state, apex)
    records, size = measure_rrsets(list(removed))
    usage["records"] += records
    usage["bytes"] += size + quotas.NAME_BYTES * sum([len(rrset.name) - len(apex) for rrset in removed]) // 2
    if find_touched_servers(draft) or quotas.find_excess(draft.state, apex, dict.fromkeys(usage, 0), usage):
        raise _OneByOne
    if any(step(draft) for step in machine.AFTER_COMMAND) or draft.is_refused or draft.event_count:
        raise _OneByOne
    base = draft.base
    if replace(draft.state, zones=base.zones, deliveries=base.deliveries) != base:
        raise _OneByOne


def _finish_each(state: State, plans: list[_Plan]) -> Iterator[Applied]:
    """Add the event, the audit entry and the cached result of each write to the State that has the new versions."""
    serials: dict[Name, int] = {}
    for plan in plans:
        draft = plan.draft
        apex = plan.write.command.zone
        if plan.has_changed:
            zone = state.zones[apex]
            serials[apex] = zone.serial
            draft.state = state
            draft.adopt_change(zone, plan.write.name)
            applied = finish_with_audit(draft, Accepted(draft.index, True, zone.serial))
        else:
            serial = serials.get(apex, draft.base.zones[apex].serial)
            result = plan.refusal or Accepted(draft.index, False, serial)
            applied = Applied(with_index(state, draft.index), result, Changed())
        applied = deduplication.with_cached_result(applied, draft.entry)
        state = applied.state
        yield applied
