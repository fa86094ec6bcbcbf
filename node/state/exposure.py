"""Where DNS still sends clients to a server, and until when resolvers may do so from their caches."""

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from node.health.selection import record_of
from node.health.service import HostName, parse_endpoint
from node.state.former_records import HOST_TYPES, servers_in, servers_outside_zone
from node.state.state import FormerRecord, State, iter_publishers
from node.util.cancellation import until_cancelled
from node.zone.name import Name
from node.zone.rrset import AAAA, ANY, A, RRset, served_rrset


class Publication(NamedTuple):
    """An RRset that has a server. The type ALIAS means that it has the addresses of a host name."""

    name: Name
    type: int
    ttl: int


class Exposure(NamedTuple):
    """What keeps a server in use."""

    published: list[Publication]
    """Sorted; empty if no answer has the server."""
    former: list[FormerRecord]
    """The rows that have the server or may have it, also those that have ended; the latest end first."""

    @property
    def until_ms(self) -> int:
        """When caches have forgotten the ``former`` records, in ms since 1970 UTC; 0 if there are none."""
        return self.former[0].until_ms if self.former else 0


def find_exposure(state: State, server: str) -> Exposure:
    """Return where an IP address or host name is published, and where it was. This reads all records.

    A host name counts where records or services lead to it; its own records do not. Raises ``ValueError``.
    """
    parsed = parse_endpoint(server)
    _, wanted = record_of(parsed if isinstance(parsed, HostName) else str(parsed))
    published = {
        Publication(rrset.name, rrset.type, rrset.ttl)
        for rrset in map(served_rrset, _iter_candidates(state, wanted))
        if rrset.is_served and wanted in servers_in(rrset)
    }
    for fqdn, publisher in until_cancelled(iter_publishers(state)):
        for type_, outside in servers_outside_zone(state, publisher):
            if outside == wanted:
                published.add(Publication(fqdn, type_, publisher.ttl))
    former = (row for row in iter_former_records(state) if row.server == wanted or row.type == ANY)
    return Exposure(sorted(published), latest_first(former))


def _iter_candidates(state: State, server: bytes) -> Iterator[RRset]:
    """Yield the RRsets that may have a server. A zone may have a million, so this does not parse them."""
    lower = server.lower()
    for zone in state.zones.values():
        for node in until_cancelled(zone.nodes.values()):
            for rrset in node.plain:
                if rrset.type in (A, AAAA):
                    if server in rrset.rdatas:
                        yield rrset
                elif rrset.type in HOST_TYPES and lower in b"".join(rrset.rdatas).lower():
                    yield rrset
    for rows in state.class_rrsets.values():
        yield from (row.rrset for row in rows)


def iter_former_records(state: State) -> Iterator[FormerRecord]:
    """Yield the rows of all zones, in any order."""
    for former in until_cancelled(state.former_records.values()):
        yield from former.rows


def latest_first(rows: Iterable[FormerRecord]) -> list[FormerRecord]:
    """Sort rows by their end, the latest first."""
    return sorted(rows, key=lambda row: (-row.until_ms, row.name, row.type, row.server))
