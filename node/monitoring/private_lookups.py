"""Warnings about the private addresses that a public zone has from lookups, although voters discard such addresses.

Its host name had one before that rule applied, or it comes through a service of a zone in which it is allowed.
"""

from collections.abc import Callable, Iterable, Iterator
from functools import cache
from typing import NamedTuple

from msgspec.structs import replace

from node.api_types.problems import StatusProblem
from node.cluster.private_addresses import describe_cures, find_private, is_private, needs_public_addresses
from node.monitoring.problem_rows import problem_row
from node.state.publishers import find_publisher, iter_publishers
from node.state.state import Publisher, State
from node.state.tree import iter_tree
from node.state.wildcard_fallthrough import publishers_in
from node.util import format_rules
from node.util.cancellation import raise_if_cancelled
from node.util.text import and_more
from node.zone.dnssec.signatures import Finding
from node.zone.name import Name, format_name
from node.zone.rrset import ALIAS


class _PrivateLookup(NamedTuple):
    """A host name of a service or ALIAS, and the first of its private addresses."""

    zone: Name
    fqdn: Name
    host: str
    address: str

    def describe(self, state: State) -> str:
        return (
            f"{self.host} has the private address {self.address} at the resolvers of the nodes, "
            f"and visitors from the Internet cannot reach it; {describe_cures(state, self.zone)}"
        )


def iter_private_lookups(state: State, apex: Name, pause: Callable[[], None]) -> Iterator[Finding]:
    """Yield a warning of the zone check for each ALIAS and endpoint with such an address."""
    for lookup in _iter_lookups(state, publishers_in(state, apex), pause):
        yield Finding(
            "warning", lookup.fqdn, ALIAS if lookup.fqdn in state.aliases else 0, lookup.describe(state)
        )


def find_private_lookup_problems(state: State) -> Iterator[StatusProblem]:
    """Yield one problem for each zone with such addresses, because the setting is for the whole zone."""
    if not format_rules.discards_private_lookups(state.format):
        return  # no zone could get that setting yet
    publishers = (publisher for _, publisher in iter_publishers(state) if publisher.hosts)
    by_zone: dict[Name, list[_PrivateLookup]] = {}
    for lookup in sorted(_iter_lookups(state, publishers, raise_if_cancelled)):
        by_zone.setdefault(lookup.zone, []).append(lookup)
    for apex, lookups in by_zone.items():
        others = len({lookup.fqdn for lookup in lookups}) - 1
        text = f"{format_name(lookups[0].fqdn)}{and_more(others)}: {lookups[0].describe(state)}"
        problem = problem_row("private_address", "warning", text, "qdns zone check", format_name(apex))
        yield problem if apex in state.zones else replace(problem, next=["qdns", "push", "list"])


def _iter_lookups(
    state: State, publishers: Iterable[Publisher], pause: Callable[[], None]
) -> Iterator[_PrivateLookup]:
    """Host names are followed only through ``state``: a client of some zones must learn nothing about the others."""

    @cache  # hundreds of host names may lead to one service
    def find_looked_up(fqdn: Name | None) -> frozenset[str]:
        """Return the private addresses that the tree of a service or ALIAS has from lookups."""
        top = find_publisher(state, fqdn) if fqdn else None
        tree = () if top is None else iter_tree(state, top)
        hosts = (host for publisher in tree for host in publisher.hosts.values() if host.lookup)
        return frozenset(address for host in hosts for address in host.addresses if is_private(address))

    @cache
    def is_public_zone(apex: Name) -> bool:
        return needs_public_addresses(state, apex)

    for publisher in publishers:
        pause()
        if publisher.definition.answer == "cname":  # visitors look the target up at their own resolvers
            continue
        for name, host in publisher.hosts.items():
            inherited = find_looked_up(host.publisher)
            address = find_private(
                host.addresses if host.lookup else sorted(inherited.intersection(host.addresses))
            )
            if address is not None and is_public_zone(publisher.zone):
                yield _PrivateLookup(publisher.zone, publisher.definition.fqdn, name, address)
