"""Where DNS still sends clients to a server, and until when resolvers may do so from their caches."""

import re
from collections.abc import Iterable, Iterator
from functools import cache
from typing import NamedTuple

from node.health.selection import record_of
from node.health.service import HostName, find_endpoint, parse_server
from node.state.endpoints import keys_of_server
from node.state.former_records import HOST_TYPES, has_server, servers_in, servers_outside_zone
from node.state.publishers import addresses_of, iter_publishers
from node.state.state import FormerRecord, ServiceState, State
from node.state.zone_queries import find_apex
from node.util.cancellation import until_cancelled
from node.zone.name import Name, iter_ancestors
from node.zone.rdata_text import rdata_to_text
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
    zones: set[Name]
    """The zones that have or had the server; none if it is unknown."""
    services: dict[Name, set[str]]
    """The services that have or had the server, each with its ``keys_of_server``."""
    own_addresses: list[str]
    twins: list[str]
    """See ``_find_twins``."""


def find_exposure(state: State, server: str) -> Exposure:
    """Return where an IP address or host name is published, and where it was. This reads all records.

    A host name counts where records or services lead to it, and where other names have one of its addresses. Its own
    records do not count. Raises ``ValueError``.
    """
    parsed = parse_server(server)
    wanted = server_bytes(server)
    host = Name(wanted) if isinstance(parsed, HostName) else None
    own = _find_addresses(state, host) if host else {}
    twins = {} if host else _find_twins(state, str(parsed))
    others = own | twins
    followed = _find_followed_addresses(state, str(parsed))

    def counts(name: Name, data: bytes) -> bool:
        return data == wanted or (data in others and name != host) or name in followed.get(data, ())

    publications = find_publications(state, {wanted, *others, *followed})
    published = {row for data, rows in publications.items() for row in rows if counts(row.name, data)}
    named = [(apex, row) for apex, row in iter_former_records(state) if counts(row.name, row.server)]
    former = [row for _, row in named]

    services = _find_services(state, {str(parsed), *others.values()}, former)
    endpoints = ((state.services[fqdn], str(parsed)) for fqdn in services)
    former += (find_bypasses(state, endpoints) | find_earlier_redirections(state, former)).difference(former)

    zones = {apex for apex, _ in named} | _find_zones(state, services, publications)
    zones, folded = _find_folded(state, {wanted, *others}, zones)
    former += folded

    former.sort(key=lambda row: (-row.until_ms, row.name, row.type))
    return Exposure(sorted(published), former, zones, services, list(own.values()), sorted(twins.values()))


def may_be_withdrawn(state: State, address: str) -> bool:
    """Return whether ``find_exposure`` can find an IP address in some zone, but in no answer.

    This reads only the services and former records, not all records. Raises ``ValueError``.
    """
    text = str(parse_server(address))
    type_, wanted = record_of(text)
    is_known = False
    for fqdn, stored in until_cancelled(state.services.items()):
        if not keys_of_server(stored, {text}):
            continue
        is_known = True
        zone = state.zones.get(stored.zone)
        rrset = None if zone is None else zone.get(fqdn, type_)
        if rrset is not None and rrset.is_served and wanted in rrset.rdatas:
            return False
        if stored.class_addresses and (type_, wanted) in servers_outside_zone(state, stored):
            return False
    return is_known or any(
        row.server == wanted or (row.type == ANY and has_server(row, wanted))
        for _, row in iter_former_records(state)
    )


def _find_followed_addresses(state: State, host: str) -> dict[bytes, set[Name]]:
    """Return the packed addresses that services have for an unpublished host name, each with the services.

    Example: www has the endpoints web1.example.net and pool.example.net, which both have 192.0.2.1. After a drain of
    web1, www still sends clients to that server.
    """
    followed: dict[bytes, set[Name]] = {}
    for fqdn, stored in until_cancelled(state.services.items()):
        if host in stored.hosts and host not in stored.published:
            for address in stored.hosts[host].addresses:
                followed.setdefault(server_bytes(address), set()).add(fqdn)
    return followed


def _find_services(state: State, servers: set[str], former: list[FormerRecord]) -> dict[Name, set[str]]:
    """Return the services that have or had one of these servers, with the keys of its present endpoints."""
    former_names = {row.name for row in former}
    services = {}
    for fqdn, stored in until_cancelled(state.services.items()):
        # Another endpoint, such as a standby, may have an address of the host name.
        followed = {
            address for host in servers & stored.hosts.keys() for address in stored.hosts[host].addresses
        }
        if (keys := keys_of_server(stored, servers | followed)) or fqdn in former_names:
            services[fqdn] = keys
    return services


def _find_zones(
    state: State, services: Iterable[Name], publications: dict[bytes, set[Publication]]
) -> set[Name]:
    zones = {state.services[fqdn].zone for fqdn in services}
    zones.update(apex for rows in publications.values() for row in rows if (apex := find_apex(state, row.name)))
    return zones


def _find_folded(state: State, servers: set[bytes], zones: set[Name]) -> tuple[set[Name], list[FormerRecord]]:
    """Search the rows that stand for many former records of a zone.

    Return ``zones`` with those whose row has one of the servers, and the rows that may be about the servers.
    """
    folded = [row for _, row in iter_former_records(state) if row.type == ANY]
    zones = zones | {row.name for row in folded if any(has_server(row, server) for server in servers)}
    return zones, [row for row in folded if row.name in zones or not row.server]


def _find_twins(state: State, address: str) -> dict[bytes, str]:
    """Return a server's addresses of the other family, packed and as text.

    Example: www has 192.0.2.1 and 2001:db8::1, both named web1. A name counts only within its service, because many
    services may call different machines "primary".
    """
    twins = {}
    for stored in until_cancelled(state.services.values()):
        named = find_endpoint(stored.service, address)
        if named is None or not named.name:
            continue
        for endpoint in stored.service.endpoints:
            type_, data = record_of(endpoint.address)
            if endpoint.name == named.name and {type_, record_of(address)[0]} == {A, AAAA}:
                twins[data] = endpoint.key
    return twins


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


def _find_addresses(state: State, host: Name) -> dict[bytes, str]:
    """Return the addresses that our zones serve for a host name, packed and as text."""
    apex = find_apex(state, host)
    rrsets = () if apex is None else filter(None, (state.zones[apex].get(host, type_) for type_ in (A, AAAA)))
    return {
        data: rdata_to_text(rrset.type, data) for rrset in rrsets if rrset.is_served for data in rrset.rdatas
    }


def server_bytes(text: str) -> bytes:
    """Return an IP address or host name as ``FormerRecord.server`` has it. Raises ``ValueError``."""
    parsed = parse_server(text)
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


def iter_former_records(state: State) -> Iterator[tuple[Name, FormerRecord]]:
    """Yield the rows of all zones, each after its zone, in any order."""
    for apex, former in until_cancelled(state.former_records.items()):
        yield from ((apex, row) for row in former.rows)
