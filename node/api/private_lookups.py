"""Warnings about private addresses that a public zone gets from the resolvers of the nodes.

For example, the resolver of a cloud gives the private address of a machine for its public host name.
"""

from collections.abc import Callable, Iterator
from functools import cache
from ipaddress import ip_address

from node.cluster.delegation_checks import why_internal
from node.health.hosts import HostState
from node.state.publishers import find_publisher
from node.state.state import State
from node.state.tree import iter_tree
from node.state.wildcard_fallthrough import publishers_in
from node.zone.dnssec.signatures import Finding
from node.zone.name import Name
from node.zone.rrset import ALIAS


def iter_private_lookups(state: State, apex: Name, pause: Callable[[], None]) -> Iterator[Finding]:
    """Yield a warning for each ALIAS and endpoint with such an address. Typed addresses are intended.

    Only ``state`` is read, and not ``state.whole``: a client of some zones must learn nothing about the others.
    """
    if why_internal(state, apex):
        return

    @cache  # hundreds of host names may lead to one service
    def find_looked_up(fqdn: Name | None) -> frozenset[str]:
        """Return the addresses that the tree of a service or ALIAS has from lookups."""
        top = find_publisher(state, fqdn) if fqdn else None
        tree = () if top is None else iter_tree(state, top)
        hosts = (host for publisher in tree for host in publisher.hosts.values() if host.lookup)
        return frozenset(address for host in hosts for address in host.addresses)

    def list_looked_up(host: HostState) -> list[str]:
        pause()
        inherited = find_looked_up(host.publisher)
        return [address for address in host.addresses if host.lookup or address in inherited]

    for publisher in publishers_in(state, apex):
        if publisher.definition.answer == "cname":  # visitors look the target up at their own resolvers
            continue
        fqdn = publisher.definition.fqdn
        for name, host in publisher.hosts.items():
            private = [address for address in list_looked_up(host) if not ip_address(address).is_global]
            if private:
                text = (
                    f"{name} has the private address {private[0]} at the resolvers of the nodes, "
                    "and visitors from the Internet cannot reach it; use a public host name, "
                    "and public resolvers in [checks] resolvers"
                )
                yield Finding("warning", fqdn, ALIAS if fqdn in state.aliases else 0, text)
