"""Keep the entries of the audit log within limits.

Each owner has a share of the log. An owner is one actor, or all tokens of one user together (``owner_of``).
An owner that exceeds its share loses its own data, oldest first:

1. The former and new values of its entries go, which undo needs. Who changed what and when stays.
2. Its entries go. Until they are ``KEPT_DAYS`` old, a summary for each day says how many there were, of which
   kinds, and in which zones.

When the whole log is full, expired entries go first, and then those of owners with large shares.
"""

from collections.abc import Iterator
from itertools import groupby
from typing import Final

from msgspec.structs import replace

from node.state.shares import Share, make_shares, owner_of
from node.state.state import AuditEntry, AuditLog, AuditSummary

KEPT_DAYS: Final = 30
ACTOR_ENTRIES_MAX: Final = 10_000
ACTOR_BYTES_MAX: Final = 8 * 1024 * 1024
BYTES_MAX: Final = 32 * 1024 * 1024
"""Maximum bytes of the entries of all actors, without their undo data."""
ACTOR_UNDO_BYTES_MAX: Final = 16 * 1024 * 1024
UNDO_BYTES_MAX: Final = 32 * 1024 * 1024
SUMMARIES_MAX: Final = 5_000
SUMMARY_ZONES_MAX: Final = 16
_DAY_MS = 86_400_000
_ENTRY_BYTES = 500
"""Estimated bytes of memory for an entry without its texts."""


def entry_size(entry: AuditEntry) -> int:
    """Return about how many bytes an entry takes without its undo data."""
    size = _ENTRY_BYTES + len(entry.actor) + len(entry.reason) + sum(map(len, entry.zones))
    # The request often equals the first event, and then shares its values.
    for event in entry.events if entry.request in entry.events[:1] else (entry.request, *entry.events):
        size += len(event.kind) + len(event.subject)
        # Keys count, too: those of a changed endpoint contain its host name.
        size += sum(map(len, event.data)) + sum(map(len, event.data.values()))
    for name, _ in entry.rrsets:
        size += len(name)
    return size


def with_entry(log: AuditLog, entry: AuditEntry) -> AuditLog:
    """Add an entry, and drop what exceeds the limits."""
    changes = entry.changes
    owner = owner_of(entry.actor)
    log = replace(
        log,
        entries=log.entries.set(log.next, entry),
        next=log.next + 1,
        shares=log.shares.with_item(owner, log.next, entry_size(entry)),
        undo_shares=log.undo_shares.with_item(owner, log.next, len(changes)) if changes else log.undo_shares,
    )
    # The writer's own limit comes before the common one, so that others lose data only if that is not enough.
    # ``max`` lets the new entry keep its undo data even if that alone exceeds the limit.
    while changes and log.undo_shares.by_owner[owner].size > max(ACTOR_UNDO_BYTES_MAX, len(changes)):
        log = _without_undo_data(log, owner)
    while log.undo_shares.size > UNDO_BYTES_MAX:
        log = _without_undo_data(log, log.undo_shares.find_oversized(owner))
    while _is_too_large(log.shares.by_owner[owner]):
        # Dropping 1 % at once costs less than dropping one entry with each write.
        count = max(1, log.shares.by_owner[owner].count // 100)
        log = _without_entries(log, owner, count, entry.at_ms)
    while log.shares.size > BYTES_MAX:
        log = _without_entries(log, _owner_to_shorten(log, owner, entry.at_ms), 1, entry.at_ms)
    return log


def _is_too_large(share: Share) -> bool:
    return share.count > ACTOR_ENTRIES_MAX or (share.size > ACTOR_BYTES_MAX and share.count > 1)


def _owner_to_shorten(log: AuditLog, writer: str, now_ms: int) -> str:
    """Return the owner that loses an entry when the log is full.

    If the oldest entry has expired, this is its owner. Otherwise it is an owner with a large share.
    """
    number, owner = min((share.oldest, owner) for owner, share in log.shares.by_owner.items())
    return owner if _is_old(log.entries[number].at_ms, now_ms) else log.shares.find_oversized(writer)


def _is_old(at_ms: int, now_ms: int) -> bool:
    return now_ms - at_ms > KEPT_DAYS * _DAY_MS


def _without_undo_data(log: AuditLog, owner: str) -> AuditLog:
    """Drop the oldest undo data of an owner."""
    number = log.undo_shares.by_owner[owner].oldest
    entry = log.entries[number]
    return replace(
        log,
        entries=log.entries.set(number, replace(entry, changes=b"", lost_changes=True)),
        undo_shares=log.undo_shares.without_oldest(owner, [len(entry.changes)]),
    )


def _without_entries(log: AuditLog, owner: str, count: int, now_ms: int) -> AuditLog:
    """Drop the oldest entries of an owner."""
    entries = log.entries.mutate()
    dropped = [entries.pop(number) for number in log.shares.list_oldest(owner, count)]
    undo_sizes = [len(entry.changes) for entry in dropped if entry.changes]
    log = replace(
        log,
        entries=entries.finish(),
        dropped=log.dropped + count,
        shares=log.shares.without_oldest(owner, [entry_size(entry) for entry in dropped]),
        undo_shares=log.undo_shares.without_oldest(owner, undo_sizes),
    )
    recent = (entry for entry in dropped if not _is_old(entry.at_ms, now_ms))
    for day, of_day in groupby(recent, lambda entry: entry.at_ms // _DAY_MS):
        if (day, owner) not in log.summaries:
            log = _without_old_summaries(log, now_ms)
        summary = _summarize(owner, list(of_day), log.summaries.get((day, owner)))
        log = replace(log, summaries=log.summaries.set((day, owner), summary))
    return log


def _summarize(owner: str, entries: list[AuditEntry], old: AuditSummary | None) -> AuditSummary:
    """Add dropped entries of one day to their summary."""
    old = old or AuditSummary(
        actor=owner, first_ms=entries[0].at_ms, last_ms=entries[0].at_ms, count=0, kinds=(), zones=()
    )
    times = [old.first_ms, old.last_ms]
    kinds = set(old.kinds)
    zones = list(old.zones)
    for entry in entries:
        times.append(entry.at_ms)
        zones += entry.zones
        kinds.update(event.kind for event in entry.events)
    first_zones = tuple(dict.fromkeys(zones))[:SUMMARY_ZONES_MAX]
    return AuditSummary(
        actor=owner,
        first_ms=min(times),
        last_ms=max(times),
        count=old.count + len(entries),
        kinds=tuple(sorted(kinds)),
        zones=first_zones,
    )


def _without_old_summaries(log: AuditLog, now_ms: int) -> AuditLog:
    """Drop the summaries that are old enough, and the oldest one if no further one would fit."""
    summaries = log.summaries
    for key in sorted(summaries):
        if len(summaries) < SUMMARIES_MAX and not _is_old(summaries[key].last_ms, now_ms):
            break
        summaries = summaries.delete(key)
    return replace(log, summaries=summaries)


def with_rows(log: AuditLog, rows: list[tuple[int, AuditEntry]]) -> AuditLog:
    """Add entries of a snapshot with their numbers, oldest first."""
    sizes = ((owner_of(entry.actor), number, entry_size(entry)) for number, entry in rows)
    undo_sizes = (
        (owner_of(entry.actor), number, len(entry.changes)) for number, entry in rows if entry.changes
    )
    return replace(
        log,
        entries=log.entries.update(rows),
        shares=make_shares(sizes, log.shares),
        undo_shares=make_shares(undo_sizes, log.undo_shares),
    )


def with_summaries(log: AuditLog, summaries: list[AuditSummary]) -> AuditLog:
    """Add summaries of a snapshot."""
    by_key = {(summary.first_ms // _DAY_MS, summary.actor): summary for summary in summaries}
    return replace(log, summaries=log.summaries.update(by_key))


def with_restored(log: AuditLog, rows: list[tuple[int, AuditEntry]]) -> AuditLog:
    """Add entries of a backup as they are. Raises ``ValueError``."""
    numbers = [log.next - 1, *(number for number, _ in rows)]
    if numbers != sorted(set(numbers)):
        raise ValueError("the entries of the audit log are out of order")
    if not rows:
        return log
    log = with_rows(log, rows)
    number = numbers[-1]
    return replace(log, next=number + 1, dropped=number - len(log.entries), first_own=number + 1)


def iter_newest(log: AuditLog, before: int | None = None) -> Iterator[tuple[int, AuditEntry]]:
    """Yield the entries before a number, or all, with their numbers; newest first."""
    for number in sorted(log.entries, reverse=True):
        if before is None or number < before:
            yield number, log.entries[number]


def find_entry(log: AuditLog, index: int) -> AuditEntry | None:
    """Return the entry for a log index of this cluster.

    Each write asks for its own entry, so the cost depends only on how many entries are newer.
    """
    # A restore brings entries with the log indexes of another cluster. They lie before ``first_own``.
    # Dropped entries leave gaps in the numbers, perhaps of millions, so the walk ends where reading all is cheaper.
    for number in reversed(range(max(log.first_own, log.next - len(log.entries)), log.next)):
        entry = log.entries.get(number)
        if entry is not None and entry.index <= index:
            return entry if entry.index == index else None
    own = (entry for number, entry in log.entries.items() if entry.index == index and number >= log.first_own)
    return next(own, None)
