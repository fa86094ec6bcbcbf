"""AXFR and IXFR.

A zone version never changes, so a transfer is consistent however long it takes. All nodes have the same
serials, so a secondary may transfer from any of them.
"""

from collections import Counter
from collections.abc import Iterable, Iterator

from node.dns.message import pack_stream
from node.dns.query import Query
from node.zone.rrset import RRSIG, SOA, RRset, served_rrset
from node.zone.serial import is_newer
from node.zone.zone import Delta, Zone

MESSAGE_BYTES = 16_384
"""Maximum size of a message: compression pointers reach no further."""


def axfr(query: Query, zone: Zone, soa: RRset, limit: int = MESSAGE_BYTES) -> Iterator[bytes]:
    """Yield the whole zone between two copies of its SOA (RFC 5936 section 2.2), in any order."""
    return pack_stream(query, _zone_records(zone, soa), limit)


def ixfr(query: Query, zone: Zone, soa: RRset, serial: int, limit: int = MESSAGE_BYTES) -> Iterator[bytes]:
    """Yield the changes since a serial; the whole zone if the serial is unknown or the zone is shorter."""
    if serial == zone.serial or is_newer(serial, zone.serial):
        return pack_stream(query, [soa], limit)
    deltas = changes_since(zone, serial)
    if deltas is None or sum(len(delta.removed) + len(delta.added) for delta in deltas) > zone.rrset_count:
        return axfr(query, zone, soa, limit)
    return pack_stream(query, _change_records(deltas, soa), limit)


def changes_since(zone: Zone, serial: int) -> tuple[Delta, ...] | None:
    """Return the changes from a serial to this zone version, or None if the history does not have it."""
    newest = []
    for delta in reversed(zone.history):  # most secondaries lack only the last few
        newest.append(delta)
        if delta.serial_from == serial and not delta.shares_serial:
            return tuple(reversed(newest))
    return None


def _zone_records(zone: Zone, soa: RRset) -> Iterator[RRset]:
    yield soa
    for node in zone.nodes.values():
        for rrset in node.rrsets:
            if rrset.is_served and rrset.type != SOA:
                yield from _records(served_rrset(rrset))
    yield soa


def _change_records(deltas: tuple[Delta, ...], soa: RRset) -> Iterator[RRset]:
    """Yield each change as the old SOA, removed records, the new SOA, added records (RFC 1995 section 4)."""
    yield soa
    for delta in map(_condense, _group_by_entry(deltas)):
        removed = _served_rrsets(delta.removed)
        added = _served_rrsets(delta.added)
        yield from _select_soa(delta.removed)
        yield from _missing_records(removed, added)
        yield from _select_soa(delta.added)
        yield from _missing_records(added, removed)
    yield soa


def _group_by_entry(deltas: Iterable[Delta]) -> list[list[Delta]]:
    groups: list[list[Delta]] = []
    for delta in deltas:
        if not groups or not (delta.shares_serial or delta.index == groups[-1][-1].index):
            groups.append([])
        groups[-1].append(delta)
    return groups


def _condense(deltas: list[Delta]) -> Delta:
    """Return the changes of one log entry as one change (RFC 1995 section 5).

    A secondary may serve each version that it gets, so it must not get the intermediate ones. For example, if
    an ALIAS replaces an A record, the version in between has no address.
    """
    if len(deltas) == 1:
        return deltas[0]
    removed = Counter(rrset for delta in deltas for rrset in delta.removed)
    added = Counter(rrset for delta in deltas for rrset in delta.added)
    first = deltas[0]
    last = deltas[-1]
    return Delta(first.serial_from, last.serial_to, last.index, tuple(removed - added), tuple(added - removed))


def _served_rrsets(rrsets: Iterable[RRset]) -> list[RRset]:
    return [served_rrset(rrset) for rrset in rrsets if rrset.is_served and rrset.type != SOA]


def _select_soa(rrsets: Iterable[RRset]) -> list[RRset]:
    return [rrset for rrset in rrsets if rrset.type == SOA]


def _missing_records(rrsets: list[RRset], others: list[RRset]) -> Iterator[RRset]:
    """Yield the records that ``others`` lacks, so that a change of one record transfers one record."""
    present = {(other.name, other.type, other.ttl): set(other.rdatas) for other in others}
    for rrset in rrsets:
        kept = present.get((rrset.name, rrset.type, rrset.ttl), set())
        rdatas = tuple(rdata for rdata in rrset.rdatas if rdata not in kept)
        if rdatas:
            yield from _records(RRset(rrset.name, rrset.type, rrset.ttl, rdatas))


def _records(rrset: RRset) -> Iterator[RRset]:
    """Yield an RRset record by record; a signature has the TTL in its rdata (RFC 4034 section 3)."""
    for rdata in rrset.rdatas:
        ttl = int.from_bytes(rdata[4:8], "big") if rrset.type == RRSIG else rrset.ttl
        yield RRset(rrset.name, rrset.type, ttl, (rdata,))
