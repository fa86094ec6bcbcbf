"""Where DNS still sends clients to a server, and until when resolvers may do so from their caches."""

import re
from collections.abc import Iterable, Iterator
from functools import cache
from typing import NamedTuple

from node.health.selection import record_of
from node.health.service import HostName, parse_endpoint
from node.state.former_records import HOST_TYPES, servers_in, servers_outside_zone
from node.state.state import FormerRecord, ServiceState, State, addresses_of, iter_publishers
from node.util.cancellation import until_cancelled
from node.zone.name import Name, iter_ancestors
from node.zone.rrset import AAAA, ALIAS, ANY, CNAME, DNAME, NS, A, RRset, served_rrset


class Publication(NamedTuple):
    """An RRset that points to a server. The type ALIAS means that it has the addresses of a host name."""

    name: Name
    type: int
    ttl: int


class Exposure(NamedTuple):
    """What keeps a server in use."""

    published: list[Publication]
    """Sorted; empty if no answer has the server."""
    former: list[FormerRecord]
    """The former records that may point to the server, including expired ones; the latest expiry first."""

    @property
    def until_ms(self) -> int:
        """When caches have forgotten the ``former`` records, in ms since 1970 UTC; 0 if there are none."""
        return self.former[0].until_ms if self.former else 0


def find_exposure(state: State, server: str) -> Exposure:
    """Return where an IP address or host name is published, and where it was. This reads all records.

    A host name counts where records or services lead to it, and where other names have one of its addresses. Its own
    records do not count. Raises ``ValueError``.
    """
    wanted = server_bytes(server)
    host = Name(wanted) if isinstance(parse_endpoint(server), HostName) else None
    addresses = {
        rdata for rrset in (find_address_rrsets(state, host) if host else ()) for rdata in rrset.rdatas
    }

    def counts(name: Name, data: bytes) -> bool:
        return data == wanted or (data in addresses and name != host)

    former = [row for row in iter_former_records(state) if row.type == ANY or counts(row.name, row.server)]
    key, former_names = str(parse_endpoint(server)), {row.name for row in former if row.type != ANY}
    endpoints = (
        (stored, key)
        for fqdn, stored in until_cancelled(state.services.items())
        if fqdn in former_names or key in dict(stored.endpoints)
    )
    former += (find_bypasses(state, endpoints) | find_earlier_redirections(state, former)).difference(former)
    former.sort(key=lambda row: (-row.until_ms, row.name, row.type))
    publications = find_publications(state, {wanted, *addresses})
    published = {row for data, rows in publications.items() for row in rows if counts(row.name, data)}
    return Exposure(sorted(published), former)


def find_bypasses(state: State, endpoints: Iterable[tuple[ServiceState, str]]) -> set[FormerRecord]:
    """Return the former records by which resolvers may reach these endpoints without asking their services.

    Example: www was a CNAME to lb.example.net before it became a service. A resolver that still has the CNAME does
    not notice a drain. We cannot know where such a record leads, so it counts unless it names another endpoint.
    """

    @cache
    def redirections_in(apex: Name) -> dict[tuple[Name, int], list[FormerRecord]]:
        rows: dict[tuple[Name, int], list[FormerRecord]] = {}
        for row in _iter_redirections(state, apex):
            rows.setdefault((row.name, row.type), []).append(row)
        return rows

    bypasses: set[FormerRecord] = set()
    for stored, key in endpoints:
        redirections = redirections_in(stored.zone)
        if not redirections:
            continue
        fqdn, *ancestors = iter_ancestors(stored.service.fqdn)
        sources = [*_iter_redirection_keys(state, fqdn)]
        sources += ((Name(b"\x01*" + above), CNAME) for above in ancestors)
        addresses = set(addresses_of(stored, key))
        other_hosts = {
            server_bytes(name)
            for name, host in stored.hosts.items()
            if name != key and host.addresses and addresses.isdisjoint(host.addresses)
        }
        for source in sources:
            # Later rows are the service's own answers, or those of a wildcard that no longer covered its name.
            earlier = (row for row in redirections.get(source, ()) if row.index <= stored.index)
            bypasses.update(row for row in earlier if row.type != CNAME or row.server not in other_hosts)
    return bypasses


def find_earlier_redirections(state: State, former: Iterable[FormerRecord]) -> set[FormerRecord]:
    """Return the CNAME, DNAME and NS records that redirected names before these answers, perhaps to the same server.

    This covers the names that ``find_bypasses`` does not: ALIAS records, plain records and deleted services.
    """
    last_indexes: dict[Name, int] = {}
    address_names: set[Name] = set()
    for row in former:
        if row.type in (A, AAAA, ALIAS):
            address_names.add(row.name)
        if row.type in (A, AAAA, ALIAS, CNAME):
            last_indexes[row.name] = max(row.index, last_indexes.get(row.name, 0))
    before_index: dict[tuple[Name, int], int] = {}
    for name, index in last_indexes.items():
        if name not in state.services:
            for source in _iter_redirection_keys(state, name):
                before_index[source] = max(index, before_index.get(source, 0))
    possible_zones = {above for name in last_indexes for above in iter_ancestors(name)}
    return {
        row
        for apex in until_cancelled(possible_zones)
        for row in _iter_redirections(state, apex)
        if row.index < before_index.get((row.name, row.type), 0)
        # A CNAME to another of these names leads to the server only while that name does.
        if row.type != CNAME or row.server not in address_names
    }


def _iter_redirections(state: State, apex: Name) -> Iterator[FormerRecord]:
    """Yield the former CNAME, DNAME and delegation records of a zone, which may have been deleted."""
    for row in state.former_records[apex].rows if apex in state.former_records else ():
        if row.type in (CNAME, DNAME) or (row.type == NS and row.name != apex):
            yield row


def _iter_redirection_keys(state: State, name: Name) -> Iterator[tuple[Name, int]]:
    """Yield the name and type of each RRset in a name's zone that would send its resolvers elsewhere."""
    for above in iter_ancestors(name):
        yield above, CNAME if above == name else DNAME
        if above in state.zones:
            return
        yield above, NS


def find_address_rrsets(state: State, host: Name) -> list[RRset]:
    """Return the A and AAAA RRsets that our zones serve for a host name."""
    zone = next((state.zones[above] for above in iter_ancestors(host) if above in state.zones), None)
    rrsets = () if zone is None else filter(None, (zone.get(host, A), zone.get(host, AAAA)))
    return [rrset for rrset in rrsets if rrset.is_served]


def server_bytes(text: str) -> bytes:
    """Return an IP address or host name as ``FormerRecord.server`` has it. Raises ``ValueError``."""
    parsed = parse_endpoint(text)
    return record_of(parsed if isinstance(parsed, HostName) else str(parsed))[1]


def find_publications(state: State, servers: Iterable[bytes]) -> dict[bytes, set[Publication]]:
    """Return where each of these servers is published, if anywhere. This reads all records."""
    wanted = frozenset(servers)
    publications: dict[bytes, set[Publication]] = {}
    if not wanted:
        return publications
    for rrset in map(served_rrset, _iter_candidates(state, wanted)):
        for server in wanted.intersection(servers_in(rrset) if rrset.is_served else ()):
            publications.setdefault(server, set()).add(Publication(rrset.name, rrset.type, rrset.ttl))
    for fqdn, publisher in until_cancelled(iter_publishers(state)):
        for type_, server in servers_outside_zone(state, publisher):
            if server in wanted:
                publications.setdefault(server, set()).add(Publication(fqdn, type_, publisher.ttl))
    return publications


def _iter_candidates(state: State, servers: frozenset[bytes]) -> Iterator[RRset]:
    """Yield the RRsets that may have one of the servers. A zone may have a million, so this does not parse them."""
    pattern = re.compile(b"|".join(map(re.escape, sorted(servers))), re.IGNORECASE)
    for zone in state.zones.values():
        for node in until_cancelled(zone.nodes.values()):
            for rrset in node.plain:
                if rrset.type in (A, AAAA):
                    if not servers.isdisjoint(rrset.rdatas):
                        yield rrset
                elif rrset.type in HOST_TYPES and any(map(pattern.search, rrset.rdatas)):
                    yield rrset
    for rows in state.class_rrsets.values():
        yield from (row.rrset for row in rows)


def iter_former_records(state: State) -> Iterator[FormerRecord]:
    """Yield the rows of all zones, in any order."""
    for former in until_cancelled(state.former_records.values()):
        yield from former.rows
