"""Differences between two zone versions."""

from collections.abc import Callable, Collection, Iterable, Iterator
from heapq import nsmallest

import msgspec

from node.zone.files.zone_file import iter_lines
from node.zone.name import Name, sort_key
from node.zone.rrset import NS, SOA, RRset, is_same
from node.zone.zone import Zone, soa_with_serial


class RRsetDifference(msgspec.Struct, frozen=True, gc=False):
    """An RRset before and after; None if it does not exist."""

    before: RRset | None
    after: RRset | None

    @property
    def place(self) -> tuple[Name, int]:
        """Name and type."""
        rrset = self.after or self.before
        assert rrset is not None
        return rrset.name, rrset.type


def zone_differences(
    zone: Zone,
    wanted: Iterable[RRset],
    is_left_alone: Callable[[Name, int], bool],
    pause: Callable[[], None],
    *,
    is_signed: bool = False,
) -> list[RRsetDifference]:
    """Return the changes that make the zone hold exactly these RRsets, deletions first.

    SOAs that differ only in the serial are equal. Without an SOA or NS among the wanted RRsets, the zone keeps its own.
    ``is_left_alone`` excludes RRsets. The case of names in records only matters if the wanted version ``is_signed``, as
    some signatures cover it (RFC 6840 section 5.1).
    """
    changed: list[RRsetDifference] = []
    present: set[tuple[Name, int]] = set()
    for number, rrset in enumerate(wanted):
        if number % 1000 == 0:
            pause()
        place = (rrset.name, rrset.type)
        present.add(place)
        old = zone.get(*place)
        if not _is_alike(old, rrset, is_signed=is_signed) and not is_left_alone(*place):
            changed.append(RRsetDifference(old, rrset))
    gone = _gone(zone, present, is_left_alone, pause)
    return [*gone, *changed]


def _gone(
    zone: Zone,
    present: Collection[tuple[Name, int]],
    is_left_alone: Callable[[Name, int], bool],
    pause: Callable[[], None],
) -> list[RRsetDifference]:
    gone = []
    for number, (name, node) in enumerate(zone.nodes.items()):
        if number % 1000 == 0:
            pause()
        for rrset in node.rrsets:
            is_own = name == zone.name and rrset.type in (SOA, NS)
            if (name, rrset.type) not in present and not is_own and not is_left_alone(name, rrset.type):
                gone.append(RRsetDifference(rrset, None))
    return gone


def _is_alike(old: RRset | None, new: RRset, *, is_signed: bool) -> bool:
    if old is not None and old.written is not None:  # a file has no written form
        old = msgspec.structs.replace(old, written=new.written)
    if old is not None and old.type == SOA and new.rdatas:
        old = soa_with_serial(old, 0)
        new = soa_with_serial(new, 0)
    return old == new if is_signed else is_same(old, new)


def iter_diff_lines(differences: Iterable[RRsetDifference], origin: Name, count_max: int) -> Iterator[str]:
    """Yield lines as ``diff`` does, for the first ``count_max`` RRsets by name."""
    # Sorting a million names at once would stop all other threads.
    for difference in nsmallest(count_max, differences, key=_canonical_order):
        before = _lines(difference.before, origin)
        after = _lines(difference.after, origin)
        yield from (f"- {line}" for line in before if line not in after)
        yield from (f"+ {line}" for line in after if line not in before)


def _canonical_order(difference: RRsetDifference) -> tuple[tuple[bytes, ...], int]:
    name, type_ = difference.place
    return sort_key(name), type_


def _lines(rrset: RRset | None, origin: Name) -> list[str]:
    if rrset is None:
        return []
    _origin_line, records = iter_lines((rrset,), origin, whole_names=True)
    return records.splitlines()
