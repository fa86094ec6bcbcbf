"""Apply a log entry that holds several writes, which may share one version of their zone.

The entry is a list of ordinary entries. Raft has reserved the indexes before its own, so three writes in the entry 12
are applied at 10, 11 and 12. Each has its own result, request ID, event, audit entry and delta.

Plain writes to different names cannot affect each other, so the new version is built, signed and checked only once.
If that does more than change these names, it is dropped, and the writes are applied one by one as usual.
"""

from collections.abc import Iterator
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
from node.zone.name import Name
from node.zone.rrset import AAAA, CNAME, GENERATED_TYPES, MX, PTR, SRV, TXT, A
from node.zone.zone import Replacement, Zone, with_split_change
from raft.formats import FORMAT

WRITES_MAX: Final = 24
"""No heartbeats are sent while an entry is applied. So many quick writes take less than one long entry may."""
_PREFIX: Final = b"\x06"
"""The format that added such entries. An ordinary entry goes on with a map, not a list."""
_DHCID: Final = 49
_PLAIN_TYPES: Final = frozenset({A, AAAA, CNAME, MX, PTR, SRV, TXT, _DHCID})
"""These do not decide which records other names may have."""
_decode_parts = msgspec.msgpack.Decoder(list[bytes]).decode


class PlainWrite(NamedTuple):
    """An entry that changes one name, and has conditions only about that name."""

    entry: Entry
    command: ChangeZone
    name: Name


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
    names = {
        change.name if isinstance(change, DeleteRRset) else change.rrset.name for change in command.changes
    }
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
                outcomes.append(machine.apply(state, first_index + number, parts[number], newest, keyring))
                state = outcomes[-1].state
        state = outcomes[-1].state

    changed = merge_changes([applied.changed for applied in outcomes])
    assert changed is not None
    results = tuple([applied.result for applied in outcomes])
    steps = sum(applied.steps for applied in outcomes)
    return Applied(state, results[-1], changed, steps, joined_results=results)


def _iter_runs(writes: list[PlainWrite | None]) -> Iterator[list[PlainWrite]]:
    """Yield consecutive writes to one zone with different names and request IDs; an empty list for each other entry."""
    run: list[PlainWrite] = []
    taken: set[object] = set()
    for write in writes:
        keys: set[object] = set()
        if write is not None:
            request_id = write.entry.request_id
            keys = {write.name} if request_id is None else {write.name, (request_id.client, request_id.key)}
        if run and (write is None or write.command.zone != run[0].command.zone or not taken.isdisjoint(keys)):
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
    """Apply writes with one version of their zone, and the work of as many quick entries. Raises ``_OneByOne``."""
    zone = state.zones.get(writes[0].command.zone) if len(writes) > 1 else None
    if zone is None or state.restoring is not None:
        raise _OneByOne
    if is_read_only(state, zone) or (zone.name, "leases") in state.usage:
        raise _OneByOne

    def limit_steps() -> None:
        if budget.steps > len(writes) * CHECKPOINT_STEPS:
            raise _OneByOne

    drafts = {
        write.name: Draft(state, index, write.entry, keyring) for index, write in enumerate(writes, first_index)
    }
    budget = Budget(ADMIN_STEPS_MAX, is_enforced=False, checkpoint=limit_steps)
    with budget:
        plans = [_plan(drafts[write.name], zone, write) for write in writes]
        replacements = [change for plan in plans if not isinstance(plan, Refused) for change in plan]
        changes = tuple(chain.from_iterable(write.command.changes for write in writes))
        # No name server is touched, so ``accept_loss`` only saves a second search for them.
        command = ChangeZone(zone.name, changes, accept_loss=True)
        entry = Entry(command, writes[-1].entry.at_ms, writable_zones=(zone.name,), has_small_budget=True)
        shared = Draft(state, first_index + len(writes) - 1, entry, keyring)
        changed = _put_version(shared, zone, replacements)
        outcomes = list(_finish_each(shared, zone, drafts, plans))
    limit_steps()  # only the sum is the same on all nodes, not the places of the checkpoints
    whole = merge_changes([outcomes[-1].changed, changed])
    return [*outcomes[:-1], replace(outcomes[-1], changed=whole, steps=budget.steps)]


def _plan(draft: Draft, zone: Zone, write: PlainWrite) -> list[Replacement] | Refused:
    """Return what a write would change, or its refusal. The other writes leave its name alone, so this is final."""
    is_repeated = deduplication.find_earlier_result(draft.base, draft.index, write.entry) is not None
    if is_repeated or write.name in zone.hint_followers or machine.bad_name(write.command) is not None:
        raise _OneByOne
    overlay = zones.apply_changes(draft, zone, write.command)
    if isinstance(overlay, Refused):
        return overlay
    # The deletion of a whole name includes its signatures.
    if not _PLAIN_TYPES.issuperset([type_ for _, type_ in overlay if type_ not in GENERATED_TYPES]):
        raise _OneByOne
    return [Replacement(name, type_, rrset, draft.index) for (name, type_), rrset in overlay.items()]


def _put_version(draft: Draft, zone: Zone, replacements: list[Replacement]) -> Changed:
    """Put the zone's next version into the draft, if anything differs.

    Raises ``_OneByOne`` if that has any other effect, or is refused.
    """
    after = draft.next_version(zone, replacements, draft.next_serial(zone))
    if after is zone and not draft.is_refused:
        return Changed()
    if after is zone or not after.history:
        raise _OneByOne
    delta = after.history[-1]
    rrsets = delta.removed + delta.added
    edited = {rrset.name for rrset in rrsets if rrset.type in _PLAIN_TYPES}
    indexes = {change.name: change.index for change in replacements if change.name in edited}
    if not indexes:
        raise _OneByOne
    draft.index = max(
        indexes.values()
    )  # push targets compare the index of a removed record with that of the history
    draft.put_zone(with_split_change(zone, after, indexes), indexes)

    # One write must not make up for another one that a quota or a name server's protection would refuse.
    usage = quotas.zone_usage(draft.state, zone.name)
    if find_touched_servers(draft) or quotas.find_excess(
        draft.state, zone.name, dict.fromkeys(usage, 0), usage
    ):
        raise _OneByOne
    if any(step(draft) for step in machine.AFTER_COMMAND) or draft.is_refused or draft.event_count:
        raise _OneByOne
    base = draft.base
    if replace(draft.state, zones=base.zones, deliveries=base.deliveries) != base:
        raise _OneByOne
    names = tuple(dict.fromkeys([(zone.name, rrset.name) for rrset in rrsets]))
    return Changed(names=names, digests=((zone.name, after.digest - zone.digest),))


def _finish_each(
    shared: Draft, before: Zone, drafts: dict[Name, Draft], plans: list[list[Replacement] | Refused]
) -> Iterator[Applied]:
    """Add the event, the audit entry and the cached result of each write to the State that has the new version."""
    state = shared.state
    after = state.zones[before.name]
    edited = shared.changed_zones.get(before.name) or ()
    serial = before.serial
    for (name, draft), plan in zip(drafts.items(), plans, strict=True):
        if isinstance(plan, Refused):
            applied = Applied(with_index(state, draft.index), plan, Changed())
        elif name not in edited:
            applied = Applied(with_index(state, draft.index), Accepted(draft.index, False, serial), Changed())
        else:
            serial = after.serial
            draft.state = state
            draft.adopt_change(after, name)
            applied = finish_with_audit(draft, Accepted(draft.index, True, serial))
        applied = deduplication.with_cached_result(applied, draft.entry)
        state = applied.state
        yield applied
