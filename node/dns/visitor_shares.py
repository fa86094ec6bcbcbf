"""The share of the visitors that each pool and server of a tree gets now."""

from collections import Counter, defaultdict
from collections.abc import Iterator

from node.dns.selection import SelectionRules
from node.dns.slots import SLOTS
from node.health.hosts import LEVELS_MAX
from node.health.selection import address_rrsets, record_of
from node.health.service import HostName
from node.health.terms import is_ipv6
from node.state.endpoints import serving_keys
from node.state.publishers import addresses_of, published_addresses, record_values
from node.state.state import ServiceState, State
from node.state.tree import find_pools
from node.zone.name import Name

Shares = dict[tuple[Name, str], float]
"""From 0 to 1, by service and by the key of an endpoint, a fallback, or an address of a host name."""


def find_visitor_shares(state: State, stored: ServiceState) -> Shares:
    """Return how the visitors of a service are spread over its tree. A row that gets none is left out.

    - Visitors have no class, ask each node equally often, and pick any address of their answer.
    - IPv4 and IPv6 addresses each add up to 1. A pool or host name has the share of its IPv4 addresses, unless the
      service has only IPv6.
    - A server of two pools counts for both with its whole share.
    - The result has only the services of ``state``, which may be the view of a client.
    """
    sites = Counter(member.site for member in state.all_members) or Counter([""])
    shares: Shares = defaultdict(float)
    for site, nodes in sites.items():
        for row, share in _iter_shares(state, SelectionRules(state, (site,)), stored, LEVELS_MAX):
            shares[row] += share * nodes / sites.total()
    return {row: share for row, share in shares.items() if share}


def _iter_shares(
    state: State, rules: SelectionRules, stored: ServiceState, levels: int
) -> Iterator[tuple[tuple[Name, str], float]]:
    """Yield the shares at one node. Behind a CNAME, visitors ask for the pool itself."""
    by_record = _find_record_shares(rules, stored)
    if stored.service.answer == "addresses":
        addresses = published_addresses(stored)
        yield from _spread(
            state, stored, {key: by_record.get(record_of(key)[1], 0.0) for key in addresses}
        ).items()
        return

    pools = find_pools(state, stored) if levels else {}
    for key in stored.published:
        share = by_record.get(record_of(HostName(key))[1], 0.0)
        yield (stored.service.fqdn, key), share
        if key in pools:
            for row, part in _iter_shares(state, rules, pools[key], levels - 1):
                yield row, share * part


def _find_record_shares(rules: SelectionRules, stored: ServiceState) -> dict[bytes, float]:
    rule = rules.find(stored)
    shares: dict[bytes, float] = defaultdict(float)
    for rrset in address_rrsets(stored.service, record_values(stored), stored.ttl):
        offers = None if rule is None else rule.find_offers(rrset.type)
        counts = {rrset.rdatas: SLOTS} if offers is None else offers.count_variants()
        for rdatas, count in counts.items():
            for rdata in rdatas:
                shares[rdata] += count / SLOTS / len(rdatas)
    return shares


def _spread(state: State, top: ServiceState, by_address: dict[str, float]) -> Shares:
    """Return the shares of the rows through which a service gets these addresses."""
    has_ipv4 = not all(map(is_ipv6, by_address))
    shares: Shares = {}
    reached = {top.service.fqdn}
    queue = [top]
    for stored in queue:
        pools = find_pools(state, stored)
        for key in serving_keys(stored):
            addresses = addresses_of(stored, key)
            if key in stored.hosts and has_ipv4:
                addresses = tuple(address for address in addresses if not is_ipv6(address))
            shares[stored.service.fqdn, key] = sum(by_address.get(address, 0.0) for address in addresses)
            if key in pools and pools[key].service.fqdn not in reached:
                reached.add(pools[key].service.fqdn)
                queue.append(pools[key])
    return shares
