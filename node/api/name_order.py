"""Zone names in canonical order, kept sorted.

Zones store names in a hash map. Their order (RFC 4034 section 6.1) is calculated once and then updated with
each change, so that a page of a list is fast.
"""

import threading
from bisect import bisect_left, bisect_right, insort
from collections import OrderedDict
from collections.abc import Iterator

from node.util.cancellation import raise_if_cancelled, require_thread, until_cancelled
from node.zone.name import Name, sort_key
from node.zone.zone import Delta, Zone, sort_names

ORDERS_MAX = 64
LARGE_ZONE_RRSETS = 2_000
_BEHIND_ALL_LABELS = b"\xff" * 64


class NameOrder:
    """Remembers the ordered names of the zones that were listed last."""

    def __init__(self) -> None:
        self._orders: OrderedDict[Name, tuple[Zone, list[Name]]] = OrderedDict()
        self._lock = threading.Lock()
        self._sorting = threading.Lock()

    def after(self, zone: Zone, name: Name | None) -> Iterator[Name]:
        """Yield the zone's names from ``name`` on (it included), or all of them."""
        names = self._names(zone)
        start = 0 if name is None else bisect_left(names, sort_key(name), key=sort_key)
        for position in until_cancelled(range(start, len(names))):
            yield names[position]

    def below(self, zone: Zone, name: Name) -> Iterator[Name]:
        """Yield ``name`` and every name of the zone below it."""
        prefix = sort_key(name)
        for candidate in self.after(zone, name):
            if sort_key(candidate)[: len(prefix)] != prefix:
                return
            yield candidate

    def children(self, zone: Zone, name: Name) -> Iterator[Name]:
        """Yield the names directly below ``name``, passing over what lies below each of them."""
        names = self._names(zone)
        prefix = sort_key(name)
        position = bisect_right(names, prefix, key=sort_key)
        while position < len(names):
            key = sort_key(names[position])
            if key[: len(prefix)] != prefix:
                return
            raise_if_cancelled()
            yield names[position]
            # Jump past the child's whole subtree: no label sorts after this one, which is longer than any.
            position = bisect_left(names, (*key, _BEHIND_ALL_LABELS), key=sort_key)

    def _names(self, zone: Zone) -> list[Name]:
        """Return the zone's names in order; the list is never changed.

        Large zones are sorted one at a time, so that the same names are not sorted twice at once. Small ones never
        wait for that.
        """
        if zone.rrset_count <= LARGE_ZONE_RRSETS:
            return self._brought_up(zone)
        require_thread()
        with self._sorting:
            return self._brought_up(zone)

    def _brought_up(self, zone: Zone) -> list[Name]:
        with self._lock:
            cached_zone, names = self._orders.get(zone.name, (None, []))
        if cached_zone is not zone:
            deltas = None if cached_zone is None else _deltas_since(zone, cached_zone)
            if deltas is None:
                names = list(until_cancelled(sort_names(until_cancelled(zone.nodes))))
            else:
                names = _updated(zone, names, deltas)
        with self._lock:
            self._orders[zone.name] = (zone, names)
            self._orders.move_to_end(zone.name)
            if len(self._orders) > ORDERS_MAX:
                self._orders.popitem(last=False)
        return names


def _deltas_since(zone: Zone, older: Zone) -> list[Delta] | None:
    """Return the deltas between two versions of a zone, or None if the history does not cover them."""
    if not older.history:
        return None
    last = older.history[-1]
    for count, delta in enumerate(reversed(zone.history)):
        if delta is last or (delta.index, delta.serial_to) == (last.index, last.serial_to):
            return list(zone.history[len(zone.history) - count :])
    return None


def _updated(zone: Zone, names: list[Name], deltas: list[Delta]) -> list[Name]:
    """Update an ordered list for added and removed names, including empty non-terminals."""
    touched: set[Name] = set()
    for delta in deltas:
        touched.update(rrset.name for rrset in (*delta.removed, *delta.added))
    names = list(names)  # other threads may still be reading the old list
    for name in touched:
        for ancestor in _up_to(name, zone.name):
            key = sort_key(ancestor)
            position = bisect_left(names, key, key=sort_key)
            is_listed = position < len(names) and names[position] == ancestor
            if is_listed and ancestor not in zone.nodes:
                del names[position]
            elif not is_listed and ancestor in zone.nodes:
                insort(names, ancestor, key=sort_key)
    return names


def _up_to(name: Name, apex: Name) -> Iterator[Name]:
    while name != apex:
        yield name
        name = Name(name[1 + name[0] :])
    yield apex
