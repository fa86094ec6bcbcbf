"""Gives an imported zone other name servers."""

from collections.abc import Iterable, Iterator, Sequence

from node.zone.name import Name
from node.zone.rrset import NS, SOA, RRset, make_rrset


def with_nameservers(rrsets: Iterable[RRset], apex: Name, names: Sequence[Name]) -> Iterator[RRset]:
    """Replace the zone's NS records and the primary server in its SOA record."""
    ttl = 86_400
    for rrset in rrsets:
        if rrset.name != apex or rrset.type not in (NS, SOA):
            yield rrset
        elif rrset.type == SOA:
            # The data begins with the name of the primary server: labels after their lengths, up to a zero.
            rdata = rrset.rdatas[0]
            end = 0
            while rdata[end]:
                end += 1 + rdata[end]
            yield make_rrset(apex, SOA, rrset.ttl, [names[0] + rdata[end + 1 :]])
        else:
            ttl = rrset.ttl
    yield make_rrset(apex, NS, ttl, tuple(names))
