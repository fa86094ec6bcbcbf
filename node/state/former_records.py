"""Remember until when resolvers may have records that DNS no longer gives, or now gives with a shorter TTL.

Example: www has 192.0.2.7 with TTL 3600. At 10:00 the TTL falls to 5, and at 10:01 the address is removed. That makes
two rows, which end at 11:00 and at 10:01:05. Readers take the latest end, so an end never moves back.

Writing never drops a row, as the time of an entry may come from a wrong clock. Rows that do not fit are folded into
one. The leader drops a zone's rows when they have expired according to the clocks of a majority.
``node.state.exposure`` reads the rows.
"""

import zlib
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from functools import reduce
from itertools import chain
from operator import attrgetter, or_

from immutables import Map
from msgspec.structs import replace

from node.health.selection import SERVICE_TYPES, record_of
from node.health.service import HostName, RecordValue
from node.state.publishers import find_publisher, iter_publishers, mirrored_names, record_values
from node.state.state import AliasState, FormerRecord, FormerRecords, Publisher, ServiceState, State
from node.state.tree import find_class_addresses
from node.state.zone_queries import has_begun_signing
from node.util.times import is_in_future
from node.zone.address_hints import SVCB_TYPES, iter_literal_hints
from node.zone.budget import try_charge
from node.zone.name import ROOT, Name, iter_ancestors
from node.zone.name_tree import NO_NODE
from node.zone.rrset import (
    AAAA,
    ALIAS,
    ANY,
    CNAME,
    DNAME,
    MX,
    NS,
    SOA,
    SRV,
    A,
    RRset,
    names_in,
    served_rrset,
)
from node.zone.zone import Zone, negative_ttl

ROWS_MAX = 256
"""Maximum number of rows of a zone, not counting the recent ones."""
RECENT_ROWS_MAX = 48
COMPARED_NAMES_MAX = 10_000
"""A larger zone that is replaced or deleted as a whole gets one row for all of its records."""
CACHED_S_MAX = 7 * 86_400
"""Maximum seconds for which resolvers cache a record, whatever its TTL (RFC 8767 section 4)."""
KEPT_MS = 86_400_000
"""Rows stay this long after their end, to show that a server is safe to switch off."""

_NAPTR = 35
HOST_TYPES = frozenset({CNAME, DNAME, MX, NS, SRV, _NAPTR, *SVCB_TYPES})
"""The types that send clients to a host name."""

_ADDRESS_TYPES = frozenset({A, AAAA})
_HOUR_MS = 3_600_000
_NAME_STEPS = 3
_ROW_STEPS = 2
_FREE_BYTES_MAX = 512
"""Searching an RRset of up to this many bytes for servers costs no extra budget steps."""
_BYTES_PER_STEP = 4
_FILTER_BYTES = 2_048
_NO_ROWS = FormerRecords()
_end_of = attrgetter("until_ms")

_Loss = tuple[Name, int, bytes, int]
"""Name, type, server and TTL of a record that resolvers may still have; see ``FormerRecord``.

``(apex, ANY, b"", ttl)`` stands for any record of the zone. It is used if the records are unknown or too many to list.
"""


def servers_in(rrset: RRset) -> Collection[bytes]:
    """Return the packed addresses and the host names to which a served RRset sends clients."""
    if rrset.type in _ADDRESS_TYPES:
        return rrset.rdatas
    if rrset.type not in HOST_TYPES:
        return ()
    names = (name for rdata in rrset.rdatas for name in names_in(rrset.type, rdata))
    servers: list[bytes] = [name for name in names if name != ROOT]
    if rrset.type in SVCB_TYPES:
        servers += [address for rdata in rrset.rdatas for _, address in iter_literal_hints(rdata)]
    return servers


def servers_outside_zone(state: State, publisher: Publisher) -> list[tuple[int, bytes]]:
    """Return ``(type, server)`` for each answer of a service or ALIAS that is not stored in our zones.

    These are CNAME targets that are chosen for each query, the addresses of servers for classes, and records that only
    a push target has. Host names whose addresses are published have the type ALIAS.
    """
    values: Iterable[RecordValue] = () if publisher.zone in state.zones else record_values(publisher)
    if publisher.definition.answer == "cname":
        if isinstance(publisher, ServiceState) and publisher.service.chooses_endpoints:
            values = map(HostName, publisher.published)
        return list(map(record_of, values))
    hosts = [(ALIAS, record_of(HostName(key))[1]) for key in publisher.published if key in publisher.hosts]
    return [*map(record_of, values), *map(record_of, _list_class_addresses(state, publisher)), *hosts]


def _list_class_addresses(state: State, publisher: Publisher) -> list[str]:
    """Return the addresses that classes get in place of the published ones."""
    by_server = (
        find_class_addresses(state, publisher) if state.classes and publisher.zone in state.zones else {}
    )
    if not by_server:
        return []
    try_charge(len(by_server))
    published = set(record_values(publisher))
    return [address for (_, server), address in by_server.items() if server in published]


def with_former_records(
    before: State,
    after: State,
    changed_zones: Mapping[Name, Collection[Name] | None],
    class_names: Collection[Name],
    publishers: Collection[Name],
    index: int,
    at_ms: int,
) -> "Map[Name, FormerRecords]":
    """Return ``State.former_records`` after an entry; the same object if no record left. Never raises ``OverBudget``.

    ``changed_zones``, ``class_names`` and ``publishers`` say where the States may differ; see ``Draft``.
    """
    table = after.former_records
    losses: dict[Name, list[_Loss]] = {}
    for apex, names in sorted(changed_zones.items()):  # the budget must run out at the same zone on all nodes
        old = before.zones.get(apex)
        if old is not None:
            lost = _zone_losses(old, after.zones.get(apex), names)
            if (
                before.signing is not after.signing
                and has_begun_signing(after, apex)
                and not has_begun_signing(before, apex)
            ):
                lost += _unsigned_class_losses(before, apex)
            if lost:
                losses[apex] = lost
        elif before.restored != after.restored:
            # The former cluster may have answered with anything until now.
            losses[apex] = [(apex, ANY, b"", after.zones[apex].longest_ttl)]

    if class_names or publishers:
        for apex, loss in _iter_losses_outside_zones(before, after, class_names, publishers):
            losses.setdefault(apex, []).append(loss)

    if not losses:
        return table
    # An entry is never earlier than the one before it, whatever the clock of its node said.
    previous = before.events.get(before.events_next - 1)
    if previous is not None and previous.at_ms > at_ms:
        at_ms = previous.at_ms

    for apex, lost in sorted(losses.items()) if len(losses) > 1 else losses.items():
        table = table.set(apex, with_rows(table.get(apex, _NO_ROWS), apex, lost, index, at_ms))
    return table


def without_former_names(
    table: "Map[Name, FormerRecords]", new_zones: Iterable[Name], at_ms: int
) -> "Map[Name, FormerRecords]":
    """Fold the rows of new zones. Each may have another owner now, who must not see the names of the deleted zone."""
    for apex in new_zones:
        if (former := table.get(apex)) is not None:
            folded = _fold(apex, former.rows, at_ms)
            table = table.set(apex, replace(former, recent=(), older=(), folded=folded))
    return table


def _zone_losses(before: Zone, after: Zone | None, names: Collection[Name] | None) -> list[_Loss]:
    old_nodes = before.nodes
    if names is None:
        if len(old_nodes) > COMPARED_NAMES_MAX or not try_charge(_NAME_STEPS * len(old_nodes)):
            return [(before.name, ANY, b"", before.longest_ttl)]
        names = old_nodes
    pairs: list[tuple[RRset, RRset | None]] = []
    steps = 0
    for name in names:
        old_node = old_nodes.get(name)
        if old_node is None:
            continue
        new_node = NO_NODE if after is None else after.nodes.get(name, NO_NODE)
        for old in old_node.plain:
            new = new_node.get(old.type)
            if new is not old:
                pairs.append((old, new))
                # Compare values: whether equal RRsets are one object depends on a node's last snapshot.
                if old.type in HOST_TYPES and new != old:
                    steps += max(0, sum(map(len, old.rdatas)) - _FREE_BYTES_MAX) // _BYTES_PER_STEP
    # One charge for all, as the order of the names differs between nodes.
    if steps and not try_charge(steps):
        return [(before.name, ANY, b"", before.longest_ttl)]
    return [loss for old, new in pairs for loss in rrset_losses(old, new)]


def rrset_losses(old: RRset, new: RRset | None) -> list[_Loss]:
    """Return what resolvers may still have of an RRset, and will not get again with the same TTL."""
    if old.disabled or old.type == ALIAS:
        return []
    if old.type in _ADDRESS_TYPES:  # most writes and all failovers
        kept = () if new is None or new.disabled or new.ttl < old.ttl else set(new.rdatas)
        return [(old.name, old.type, rdata, old.ttl) for rdata in old.rdatas if rdata not in kept]
    if old.type == SOA:  # it changes with each serial, and matters for negative responses only
        is_shorter = new is None or negative_ttl(new) < negative_ttl(old)
        return [(old.name, SOA, b"", negative_ttl(old))] if is_shorter else []

    old = served_rrset(old)
    servers = servers_in(old)
    if new is not None and not new.disabled and (new := served_rrset(new)).ttl >= old.ttl:
        if set(new.rdatas).issuperset(old.rdatas):
            return []
        servers = set(servers).difference(servers_in(new))
    return [(old.name, old.type, server, old.ttl) for server in servers or (b"",)]


def _unsigned_class_losses(state: State, apex: Name) -> list[_Loss]:
    """Return the records of client classes in a zone that becomes signed, as losses.

    From now on, their TTL is at most that of the records for all other clients.
    """
    try_charge(len(state.class_rrsets))
    rows = (row for rows in state.class_rrsets.values() for row in rows if row.zone == apex)
    losses = [loss for row in rows for loss in rrset_losses(row.rrset, None)]
    if not state.class_rrsets:
        return losses

    # The same goes for those that an ALIAS inherits. There can be very many, so they are not listed.
    try_charge(len(state.services) + len(state.aliases))
    for _, publisher in iter_publishers(state):
        if publisher.zone == apex and any(
            name in state.class_rrsets for name in mirrored_names(state, publisher)
        ):
            losses.append((apex, ANY, b"", publisher.ttl))
    return losses


def _iter_inherited_losses(
    before: State, after: State, old: Publisher, new: Publisher | None
) -> Iterator[_Loss]:
    """Yield the records of classes that an ALIAS had from its service, if it now has another one or a lower TTL."""
    fqdn = old.definition.fqdn
    sources = mirrored_names(before, old)
    if new is not None and new.ttl >= old.ttl and mirrored_names(after, new) == sources:
        return

    for row in chain.from_iterable(before.class_rrsets.get(source, ()) for source in sources):
        if row.rrset.type in (A, AAAA):
            yield from (
                (fqdn, row.rrset.type, server, min(row.rrset.ttl, old.ttl)) for server in row.rrset.rdatas
            )


def _iter_wildcard_losses(before: State, new: Publisher, rows_left: int) -> Iterator[_Loss]:
    """Yield what a wildcard answered for the name of a new service or ALIAS, although no record left the zone.

    Plain records get no such rows: a zone may get thousands of them at once, and folded rows prolong every wait.
    Rows beyond ``rows_left`` would be folded anyway, so they are not built.
    """
    fqdn = new.definition.fqdn
    zone = before.zones[new.zone]
    # A wildcard answers only below the closest name that exists (RFC 4592 section 3.3.1).
    encloser = next((above for above in iter_ancestors(fqdn) if (zone.node(above) or NO_NODE).is_visible), fqdn)
    if encloser == fqdn:
        return
    wildcard = Name(b"\x01*" + encloser)
    of_classes = (row.rrset for row in before.class_rrsets.get(wildcard, ()) if row.zone == zone.name)
    for rrset in (*(zone.node(wildcard) or NO_NODE).plain, *of_classes):
        if rrset.type in SERVICE_TYPES and rrset.is_served:
            rows_left -= len(rrset.rdatas)
            if rows_left >= 0 and try_charge(len(rrset.rdatas)):
                yield from ((fqdn, rrset.type, server, rrset.ttl) for server in servers_in(rrset))
            else:
                yield zone.name, ANY, b"", rrset.ttl


def _iter_losses_outside_zones(
    before: State, after: State, class_names: Collection[Name], publishers: Collection[Name]
) -> Iterator[tuple[Name, _Loss]]:
    if before.restored != after.restored:
        for rows in after.class_rrsets.values():
            yield from ((row.zone, (row.zone, ANY, b"", row.rrset.ttl)) for row in rows)
        for stored in after.services.values():
            yield stored.zone, (stored.zone, ANY, b"", stored.service.ttl)
        return

    for name in class_names:
        kept = {row.key: row.rrset for row in after.class_rrsets.get(name, ())}
        for row in before.class_rrsets.get(name, ()):
            if (rrset := kept.get(row.key)) is not row.rrset:
                yield from ((row.zone, loss) for loss in rrset_losses(row.rrset, rrset))

    wildcard_rows: Counter[Name] = Counter()
    for fqdn in sorted(publishers):  # the budget must run out at the same name on all nodes
        old = find_publisher(before, fqdn)
        new = find_publisher(after, fqdn)
        if old is None and new is not None and new.zone in before.zones:
            for loss in _iter_wildcard_losses(before, new, ROWS_MAX - wildcard_rows[new.zone]):
                wildcard_rows[new.zone] += 1
                yield new.zone, loss

        # Skip new publishers, and those with only plain addresses in one of our zones: ``_zone_losses`` finds these.
        if old is None or (old.zone in before.zones and _has_only_plain_addresses(before, old)):
            continue
        servers = set(servers_outside_zone(before, old))
        if new is not None and new.ttl >= old.ttl:
            servers.difference_update(servers_outside_zone(after, new))
        yield from ((old.zone, (fqdn, type_, server, old.ttl)) for type_, server in servers)
        if before.class_rrsets:
            yield from ((old.zone, loss) for loss in _iter_inherited_losses(before, after, old, new))


def _has_only_plain_addresses(state: State, publisher: Publisher) -> bool:
    if isinstance(publisher, AliasState) or publisher.hosts or publisher.service.answer == "cname":
        return False
    return not (state.classes and publisher.class_addresses)


def with_rows(former: FormerRecords, apex: Name, losses: list[_Loss], index: int, at_ms: int) -> FormerRecords:
    """Add rows. Most writes only append to the few recent ones; sorting all rows would cost more than the write."""
    try_charge(_ROW_STEPS * len(losses))
    older = former.older
    folded = former.folded
    until_ms = former.until_ms
    added = []
    # Sorted, because the losses come out of sets and maps.
    for name, type_, server, ttl in sorted(set(losses)) if len(losses) > 1 else losses:
        cached_s = min(ttl, CACHED_S_MAX)
        row = FormerRecord(name, type_, server, cached_s, index, at_ms + 1000 * cached_s)
        until_ms = max(until_ms, row.until_ms)
        if type_ == ANY:
            folded = _fold(apex, (row, folded or row), at_ms)  # ``row`` stands in if nothing is folded yet
        else:
            added.append(row)
    recent = former.recent + tuple(added)
    if len(recent) > RECENT_ROWS_MAX:
        rows = sorted(older + recent, key=_end_of)
        recent = ()
        older = tuple(rows[-ROWS_MAX:])
        if excess := rows[:-ROWS_MAX]:
            folded = _fold(apex, (*excess, folded or excess[0]), at_ms)
    return FormerRecords(recent, older, folded, max(former.at_ms, at_ms), until_ms)


def _fold(apex: Name, rows: Sequence[FormerRecord], now_ms: int) -> FormerRecord:
    """Merge rows into one row of the type ANY, which ends when the last of them does.

    Rows that have already ended must not prolong later waits. So their TTL is ignored while another row is still
    running, and they do not mark the servers of the result as unknown.
    """
    last = max(rows, key=_end_of)
    ttl = max([row.ttl for row in rows if row.until_ms > now_ms], default=last.ttl)
    filters = (int.from_bytes(row.server) if row.type == ANY else _filter_of(row.server) for row in rows)
    are_known = all(row.server for row in rows if row.type == ANY and row.until_ms > now_ms)
    servers = reduce(or_, filters).to_bytes(_FILTER_BYTES) if are_known else b""
    return FormerRecord(apex, ANY, servers, ttl, max([row.index for row in rows]), last.until_ms)


def _filter_of(server: bytes) -> int:
    """Return the Bloom filter of a single server. Each half of its CRC-32 selects one bit."""
    high_half, low_half = divmod(zlib.crc32(server), 1 << 16)
    filter_bits = 8 * _FILTER_BYTES
    return (1 << (high_half % filter_bits)) | (1 << (low_half % filter_bits))


def has_server(folded: FormerRecord, server: bytes) -> bool:
    """Return whether the Bloom filter of a folded row has a server. It errs only towards yes."""
    return not _filter_of(server) & ~int.from_bytes(folded.server)


def needs_expiry(former: FormerRecords, now_ms: int) -> bool:
    """Return whether the rows of a zone can be dropped, or were written while the clock was ahead."""
    # Whole hours, so that one entry serves many zones.
    return former.until_ms + KEPT_MS < now_ms - now_ms % _HOUR_MS or is_in_future(former.at_ms, now_ms)


def after_expiry(former: FormerRecords, now_ms: int) -> FormerRecords | None:
    """Return the corrected rows of a zone that ``needs_expiry``, or None to drop them.

    A TTL whose start lies in the future starts now.
    """
    if not is_in_future(former.at_ms, now_ms):
        return None

    def correct(row: FormerRecord) -> FormerRecord:
        return replace(row, until_ms=min(row.until_ms, now_ms + 1000 * row.ttl))

    folded = None if former.folded is None else correct(former.folded)
    corrected = FormerRecords(tuple(map(correct, former.recent)), tuple(map(correct, former.older)), folded)
    return replace(corrected, at_ms=now_ms, until_ms=max(map(_end_of, corrected.rows)))


def longest_cached_s(state: State, zone: Name, longest_ttl: int, now_s: int) -> int:
    """Return for how many seconds resolvers may keep present or former records of a zone with this longest TTL."""
    rows = state.former_records.get(zone, _NO_ROWS).rows
    remaining_s = (min(row.ttl, (row.until_ms + 999) // 1000 - now_s) for row in rows)  # rounded up
    return max([longest_ttl, *remaining_s])
