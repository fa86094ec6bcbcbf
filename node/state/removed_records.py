"""Remember the records that have left a zone, so that push targets remove them too."""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator
from itertools import islice
from operator import itemgetter

import msgspec

from node.state.state import Delivery, RemovedRecord, State
from node.state.zone_queries import is_catalog
from node.zone.budget import can_afford, charge, charge_for_loop
from node.zone.name import Name
from node.zone.rrset import (
    ALIAS,
    SOA,
    served_rrset,
)
from node.zone.zone import Zone

REMOVED_RECORDS_MAX = 10_000
"""Limit of removed records that are remembered for each push target."""
COMPARED_RRSETS_MAX = 100_000
"""The largest zone, in RRsets, whose contents are compared with an import.

Comparing a larger one would take too long, as no heartbeats are sent while an entry is applied.
"""
_ALWAYS_SEARCHED_NAMES_MAX = 100_000
"""A zone with more names is searched for removed records only if the budget lasts."""
_COMPARISON_STEPS = 3
"""Budget steps to compare one RRset of a zone that an import replaces."""

_Record = tuple[Name, int, bytes]
"""Name, type and data."""


def with_removed_records(
    state: State, index: int, zone: Name, records: Iterable[_Record] | None, *, only_all: bool = False
) -> State:
    """Remember removed records for the push targets that may still have them; see ``RemovedRecord``.

    ``records`` is None if it is too much work to find them. With ``only_all``, they are remembered only for
    the targets that get every record of a zone.
    """
    targets = state.targets
    if not targets:
        return state

    followers = sorted(
        name
        for name, row in charge_for_loop(targets, 1).items()
        if row.spec.covers(zone) and (row.spec.records == "all" or not only_all)
    )
    if not followers or is_catalog(state, zone):
        return state

    removed_records = sorted(islice(records or (), REMOVED_RECORDS_MAX + 1))
    are_too_many = records is None or len(removed_records) > REMOVED_RECORDS_MAX
    removed = [] if are_too_many else [RemovedRecord(index, zone, *record) for record in removed_records]

    deliveries = state.deliveries
    charge(len(removed_records) + len(removed) * (1 + len(followers)) // 2)
    for name in followers:
        pushed = [
            record for record in removed if not targets[name].spec.leaves_out(zone, record.name, record.type)
        ]
        if pushed or are_too_many:
            after = _add_removed_records(deliveries.get(name, Delivery()), pushed, are_too_many=are_too_many)
            deliveries = deliveries.set(name, after)
    return msgspec.structs.replace(state, deliveries=deliveries)


def with_returned_zone(state: State, index: int, zone: Name) -> State:
    """Let push targets remove the records that a zone had before it was deleted, now that it exists again."""
    deliveries = state.deliveries
    for name, delivery in sorted(state.deliveries.items()):
        if any(
            record.zone == zone and not record.index for record in charge_for_loop(delivery.removed_records)
        ):
            records = []
            for record in delivery.removed_records:
                is_waiting = record.zone == zone and not record.index
                records.append(msgspec.structs.replace(record, index=index) if is_waiting else record)
            removed = tuple(records)
            deliveries = deliveries.set(name, msgspec.structs.replace(delivery, removed_records=removed))
    return msgspec.structs.replace(state, deliveries=deliveries)


def is_comparable(zone: Zone) -> bool:
    """Return whether an entry has the time to find the records that an import removed."""
    if zone.rrset_count <= 2 * REMOVED_RECORDS_MAX:
        return True
    return zone.rrset_count <= COMPARED_RRSETS_MAX and _can_search(zone, is_compared=True)


def _search_steps(zone: Zone, *, is_compared: bool) -> int:
    """Return the steps to go through a whole zone. Names count, too: one record with 100 labels makes 100 of them."""
    return len(zone.nodes) // 2 + (_COMPARISON_STEPS * zone.rrset_count if is_compared else 0)


def _can_search(zone: Zone, *, is_compared: bool) -> bool:
    storing_steps = _COMPARISON_STEPS * REMOVED_RECORDS_MAX
    return can_afford(_search_steps(zone, is_compared=is_compared) + storing_steps)


def find_removed_records(
    before: Zone, after: Zone | None, touched: Collection[Name] | None
) -> Iterator[_Record] | None:
    """Return the records that the later version lacks; None if the budget does not last for the search."""
    is_long_search = touched is None and len(before.nodes) > _ALWAYS_SEARCHED_NAMES_MAX
    if is_long_search and not _can_search(before, is_compared=after is not None):
        return None
    return _iter_removed(before, after, touched)


def _iter_removed(before: Zone, after: Zone | None, touched: Collection[Name] | None) -> Iterator[_Record]:
    """Yield the records that the later version lacks, except for SOA and ALIAS, which no push target gets."""
    names: Iterable[Name]
    if touched is None:
        charge(_search_steps(before, is_compared=after is not None))
        names = (name for name, node in before.nodes.items() if node.plain or node.packed)
    else:
        charge(2 * len(touched))
        names = touched

    for name in names:
        old = before.nodes.get(name)
        new = None if after is None else after.nodes.get(name)
        if old is None or old is new:
            continue

        kept = {} if new is None else {rrset.type: served_rrset(rrset).rdatas for rrset in new.rrsets}
        for rrset in map(served_rrset, old.rrsets):
            is_pushed = rrset.type != ALIAS and (name != before.name or rrset.type != SOA)
            if is_pushed and rrset.rdatas != kept.get(rrset.type):
                rdatas = frozenset(kept.get(rrset.type, ()))
                yield from ((name, rrset.type, rdata) for rdata in rrset.rdatas if rdata not in rdatas)


def _add_removed_records(
    delivery: Delivery, more: Collection[RemovedRecord], *, are_too_many: bool
) -> Delivery:
    """Add removed records; beyond the limit only the latest half is kept."""
    removed: Collection[RemovedRecord] = (*delivery.removed_records, *more)
    charge(len(removed) // 50)
    if len(removed) > REMOVED_RECORDS_MAX:
        charge(len(removed) // 2)
        # Drop duplicates first: a record that was removed several times needs only its latest entry.
        keys = ((not record.index, record.zone, record.name, record.type, record.rdata) for record in removed)
        removed = dict(zip(keys, removed, strict=True)).values()
    is_full = len(removed) > REMOVED_RECORDS_MAX
    return msgspec.structs.replace(
        delivery,
        removed_records=_halve_fairly(removed) if is_full else tuple(removed),
        forgotten=delivery.forgotten or are_too_many or is_full,
    )


def _halve_fairly(removed: Collection[RemovedRecord]) -> tuple[RemovedRecord, ...]:
    """Keep half of the limit: the latest records of each zone in turn, so that a busy zone loses only its own."""
    charge(len(removed))
    later: Counter[Name] = Counter()
    ranked = []
    # A record's rank is the number of later records of its zone. The lowest ranks are kept, oldest record first.
    for age, record in enumerate(reversed(list(removed))):
        ranked.append((later[record.zone], age, record))
        later[record.zone] += 1
    kept = sorted(ranked)[: REMOVED_RECORDS_MAX // 2]
    return tuple(record for _, _, record in sorted(kept, key=itemgetter(1), reverse=True))
