"""The rule that a public zone publishes no private address that it gets from the resolvers of the nodes.

For example, the resolver of a cloud gives the private address of a machine for its public host name. That address
passes every check, but no visitor can reach it. Addresses that somebody has typed are always meant.
"""

from collections.abc import Iterable
from functools import lru_cache
from ipaddress import ip_network

from node.cluster.delegation_checks import why_internal
from node.health.service import Alias, Service
from node.state.publishers import find_publisher
from node.state.state import State
from node.state.zone_defaults import allows_private
from node.util import format_rules
from node.util.addresses import is_in
from node.util.shell import quote_word
from node.zone.name import Name, format_name

_PRIVATE_NETWORKS = tuple(
    map(
        ip_network,
        (
            "10.0.0.0/8",
            "100.64.0.0/10",
            "127.0.0.0/8",
            "172.16.0.0/12",
            "192.168.0.0/16",
            "198.18.0.0/15",
            "::1/128",
            "fc00::/7",
            "fec0::/10",
        ),
    )
)
"""All voters must agree, whatever their versions of Python. The networks for documentation stand for public ones."""


@lru_cache(maxsize=16_384)  # the status asks for each address of thousands of host names
def is_private(address: str) -> bool:
    """Return whether an IP address works only inside some network."""
    return is_in(address, _PRIVATE_NETWORKS)


def find_private(addresses: Iterable[str]) -> str | None:
    """Return the first private address."""
    return next(filter(is_private, addresses), None)


def needs_public_addresses(state: State, apex: Name) -> bool:
    """Return whether a zone is for the Internet, and does not allow private addresses.

    A zone that only push targets have cannot be given the setting, so theirs counts.
    """
    whole = state.whole
    if apex in whole.zones:
        is_allowed = allows_private(whole, apex)
    else:
        is_allowed = all(row.spec.allow_private for row in whole.targets.values() if row.spec.covers(apex))
    return not is_allowed and not why_internal(whole, apex)


def discards_private(state: State, definition: Service | Alias, lookup: str) -> bool:
    """Return whether a service or ALIAS must not get the private addresses of a name that the nodes look up."""
    # The visitors of a CNAME look its target up at their own resolvers.
    if definition.answer == "cname" or not format_rules.discards_private_lookups(state.format):
        return False
    # A name that has one goes on following its resolver, so that neither an upgrade nor a new setting empties it.
    present = find_publisher(state, definition.fqdn)
    hosts = () if present is None or present.definition.answer == "cname" else present.hosts.values()
    if any(host.lookup == lookup and find_private(host.addresses) for host in hosts):
        return False
    return needs_public_addresses(state, definition.zone)


def describe_cures(state: State, apex: Name, *, is_new: bool = False) -> str:
    """Return what to do about a private address. ``is_new``: the write that is refused would create the zone."""
    zone = quote_word(format_name(apex))
    if is_new:
        command = f"qdns zone create {zone}"
    elif apex in state.whole.zones:
        command = f"qdns zone set {zone}"
    else:
        command = "qdns push set TARGET"  # a limited client must not learn its name
    return f"list public resolvers in [checks] resolvers, or if the address is meant: {command} --allow-private"
