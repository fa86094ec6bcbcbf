"""Finds the records that repeat leased addresses: those of ALIAS records, of services and of automatic hints.

The log gives them the stored TTL of what they follow. The countdown of a lease is not in the log, so each node passes
it on by itself; see ``node.cluster.lease_ttl``.
"""

from collections.abc import Iterator, Mapping
from itertools import islice

from node.health.hosts import HostState
from node.state.publishers import get_publisher
from node.state.state import Publisher, State, published_hosts
from node.zone.name import Name, is_wildcard, is_within, parent
from node.zone.rrset import AAAA, A
from node.zone.zone import Zone

FOLLOWER_RRSETS_MAX = 1_000
"""Maximum number of RRsets that follow a countdown at once. Each change of their zone limits them again."""

FollowerLimits = dict[Name, dict[tuple[Name, int], int]]
"""TTL limits in seconds by zone, then by name and type."""


def find_follower_limits(state: State, limits: Mapping[tuple[Name, Name], int]) -> FollowerLimits:
    """Return the limits of the RRsets that follow leased names. ``limits`` has those of the names, by zone and name."""
    by_zone: FollowerLimits = {}
    for zone, place, limit in islice(_iter_followers(state, limits), FOLLOWER_RRSETS_MAX):
        by_zone.setdefault(zone, {}).setdefault(place, limit)
    return by_zone


def _iter_followers(
    state: State, limits: Mapping[tuple[Name, Name], int]
) -> Iterator[tuple[Name, tuple[Name, int], int]]:
    """Yield zone, name and type, and limit. The lowest limits come first."""
    seen: set[Name] = set()
    for leased in sorted(limits, key=limits.__getitem__):
        targets = [leased]
        for apex, name in targets:  # the list grows
            zone = state.zones.get(apex)
            if zone is None:
                continue
            yield from ((apex, place, limits[leased]) for place in zone.hint_followers.get(name, ()))
            for publisher in _iter_publishers_of(state, zone, name):
                fqdn = publisher.definition.fqdn
                if fqdn not in seen:
                    seen.add(fqdn)
                    targets.append((publisher.zone, fqdn))
                    yield from ((publisher.zone, (fqdn, type_), limits[leased]) for type_ in (A, AAAA))


def _iter_publishers_of(state: State, zone: Zone, name: Name) -> Iterator[Publisher]:
    """Yield the services and ALIAS records that publish a host name which leads to or through this name."""
    fqdns = state.watchers.get((parent(name), "below") if is_wildcard(name) else (name, "name"), ())
    for fqdn in islice(fqdns, FOLLOWER_RRSETS_MAX):
        publisher = get_publisher(state, fqdn)
        if any(_reads(host, zone, name) for host in published_hosts(publisher).values()):
            yield publisher


def _reads(host: HostState, zone: Zone, name: Name) -> bool:
    if name == host.publisher or name in host.names:
        return True
    return is_wildcard(name) and any(
        is_within(read, parent(name)) and zone.node(read) is None for read in host.names
    )
