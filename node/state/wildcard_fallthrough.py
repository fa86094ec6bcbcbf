"""Finds services and ALIAS records for which other servers answer worse than the nodes while they have no address.

The nodes answer NODATA for such a name. Zone transfers and pushes carry only records, so elsewhere a name
without any does not exist. That gives NXDOMAIN, which sends nobody anywhere, unless a wildcard answers instead
(RFC 4592). And other servers give such an answer the negative TTL of the whole zone.
"""

from bisect import bisect_left
from collections.abc import Callable, Collection, Iterable, Iterator

from node.health.selection import EndpointFacts, managed_types, record_of, select
from node.state.publishers import has_publisher, iter_publishers, possible_values
from node.state.state import AliasState, Publisher, State
from node.util.shell import quote_word
from node.zone.name import Name, format_name, iter_ancestors, parent, wildcard_of
from node.zone.name_tree import NO_NODE
from node.zone.rrset import AAAA, CNAME, GENERATED_TYPES, SOA, A
from node.zone.zone import Zone, negative_ttl

HasSecondaries = Callable[[Name], bool]


def find_wildcard(state: State, publisher: Publisher) -> Name | None:
    """Return the wildcard whose addresses other servers would give if this publisher had none, or None."""
    zone = state.zones.get(publisher.zone)
    fqdn = publisher.definition.fqdn
    if zone is None or fqdn == zone.name:
        return None

    node = zone.node(fqdn) or NO_NODE
    own_types = managed_types(publisher.definition)
    if node.visible_children or _has_records(zone, fqdn, own_types):
        return None

    # Empty non-terminals vanish with the name: without a.b.example.org, *.example.org may answer for it.
    vanishing = node.is_visible
    for encloser in iter_ancestors(parent(fqdn)):
        above = zone.node(encloser) or NO_NODE
        if encloser == zone.name or above.visible_children > vanishing or _has_records(zone, encloser):
            break
        vanishing = above.is_visible

    wildcard = wildcard_of(encloser)
    rrsets = (zone.get(wildcard, type_) for type_ in (A, AAAA, CNAME))
    return wildcard if wildcard != fqdn and any(rrset and rrset.is_served for rrset in rrsets) else None


def _has_records(zone: Zone, name: Name, ignored_types: Collection[int] = ()) -> bool:
    rrsets = (zone.node(name) or NO_NODE).plain
    return any(rrset.is_served and rrset.type not in (*ignored_types, *GENERATED_TYPES) for rrset in rrsets)


def can_be_empty(publisher: Publisher) -> bool:
    """Return whether a publisher has no address, or can lose all of them without a write."""
    if isinstance(publisher, AliasState) or not publisher.published:
        return True
    service = publisher.service
    unresolved = list(publisher.hosts) if service.answer == "addresses" else []
    all_down = [
        EndpointFacts(endpoint.key, verdict="down", is_unresolved=endpoint.key in unresolved, is_listening=True)
        for endpoint in service.endpoints
    ]
    # At worst, ``last_good`` is on a host name that loses its addresses, and all other servers are replicas.
    return not select(service, all_down, unresolved or publisher.published).published


def is_served_elsewhere(state: State, zone: Name, wildcard: Name, has_secondaries: HasSecondaries) -> bool:
    """Return whether a secondary or push target is known to get a wildcard of a zone."""
    whole = state.whole
    is_published = has_publisher(whole, wildcard)  # every target gets the records of services
    targets = (row.spec for row in whole.targets.values())
    is_pushed = any(target.covers(zone) and (target.records == "all" or is_published) for target in targets)
    return is_pushed or has_secondaries(zone)


def describe_fallthrough(publisher: Publisher, wildcard: Name) -> str:
    """Return the warning, worded so that it can follow the publisher's name."""
    # No other record can be at the name of a CNAME.
    remedy = (
        "give the service a fallback" if publisher.definition.answer == "cname" else "add a TXT record to it"
    )
    return (
        f"while it has no address, secondaries and push targets answer from {format_name(wildcard)}; {remedy}"
    )


def describe_long_denial(state: State, publisher: Publisher, has_secondaries: HasSecondaries) -> str:
    """Return a warning if other servers let resolvers cache an empty answer for longer than the publisher's TTL."""
    zone = state.zones.get(publisher.zone)
    soa = None if zone is None else zone.get(zone.name, SOA)
    longest_ttl, target = max(_iter_negative_ttls(state.whole, publisher.zone), default=(0, ""))
    if soa is not None and negative_ttl(soa) > publisher.ttl and has_secondaries(publisher.zone):
        longest_ttl = negative_ttl(soa)
        where = "secondaries let"
        remedy = f"with qdns zone set {quote_word(format_name(publisher.zone))} --negative-ttl {publisher.ttl}"
    elif longest_ttl > publisher.ttl:
        # A client that is limited to zones does not learn the names of push targets.
        where = f"the push target {target} lets" if state is state.whole else "a push target lets"
        remedy = "in the zone's SOA record there"
    else:
        return ""
    return (
        f"{format_name(publisher.definition.fqdn)}: while it lacks IPv4 or IPv6 addresses, "
        f"{where} resolvers cache that for {longest_ttl} s, not for {publisher.ttl} s; "
        f"you can lower the negative TTL {remedy}"
    )


def _iter_negative_ttls(state: State, zone: Name) -> Iterator[tuple[int, str]]:
    """Yield the negative TTL that each push target is known to give in a zone, with the target's name."""
    for name, delivery in state.deliveries.items():
        position = bisect_left(delivery.negative_ttls, (zone, 0))
        for listed_zone, ttl in delivery.negative_ttls[position : position + 1]:
            if listed_zone == zone:
                yield ttl, name


def can_lose_family(publisher: Publisher) -> bool:
    """Return whether a publisher can lose its last IPv4 or IPv6 address without a write."""
    if isinstance(publisher, AliasState) or can_be_empty(publisher):
        return True
    types = {record_of(value)[0] for value in possible_values(publisher)}
    return len(types) > 1 and not publisher.service.separate_families


def iter_fallthroughs(state: State, publishers: Iterable[Publisher]) -> Iterator[tuple[Publisher, Name]]:
    """Yield those of the publishers that a wildcard can replace, each with that wildcard."""
    for publisher in publishers:
        wildcard = find_wildcard(state, publisher)
        if wildcard is not None and can_be_empty(publisher):
            yield publisher, wildcard


def publishers_in(state: State, zone: Name) -> list[Publisher]:
    """Return the services and ALIAS records of a zone, in the order of their names' bytes. It visits all publishers."""
    by_name = {fqdn: publisher for fqdn, publisher in iter_publishers(state) if publisher.zone == zone}
    return [by_name[fqdn] for fqdn in sorted(by_name)]
