"""The endpoints that a service may answer with, for the keys ``prefer`` and ``selection``.

Zones, transfers and pushes have all published addresses. ``node.dns.classes`` applies these rules to the zones.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from math import lcm
from typing import NamedTuple

from node.dns.slots import Choice, SignRRset, Weights
from node.health.selection import record_of
from node.health.service import ENDPOINTS_MAX, HostName, SelectionMode
from node.state.apply.classes import healthy_sites
from node.state.endpoints import checked_service, has_address_rows, hosts_by_address
from node.state.state import ServiceState
from node.zone.rrset import CNAME, RRset, make_rrset


class Candidate(NamedTuple):
    """An endpoint, a fallback, or an address of one of them, with its record."""

    address: str
    weight: int
    site: str
    rdatas: tuple[bytes, ...]
    host: str
    """The host name whose weight it shares with others; else ``address``."""


@dataclass(frozen=True, slots=True)
class SelectionRule:
    """How one service chooses its answers. The mappings are by type."""

    selection: SelectionMode
    sites: tuple[str, ...] | None
    """The sites that this node prefers; None if the client's class decides."""
    configured: Mapping[int, list[Candidate]]
    published: Mapping[int, list[Candidate]]
    healthy: Mapping[tuple[int, str], list[Candidate]]
    """By type and site: the published endpoints without those that stay although they are down."""

    def first_site(self, type_: int, class_sites: Sequence[str]) -> str | None:
        """Return the first preferred site that has a healthy endpoint with records of this type, or None."""
        sites = class_sites if self.sites is None else self.sites
        return next((site for site in sites if (type_, site) in self.healthy), None)

    def narrow(self, rrset: RRset, site: str) -> RRset:
        """Return the service's RRset with the healthy endpoints of one site."""
        candidates = self.healthy[rrset.type, site]
        if rrset.type == CNAME:
            candidates = candidates[:1]
        rdatas = {rdata for candidate in candidates for rdata in candidate.rdatas}
        return make_rrset(rrset.name, rrset.type, rrset.ttl, list(rdatas))

    def make_choice(self, rrset: RRset, site: str | None, sign: SignRRset) -> Choice | None:
        """Return the variants of the service's RRset at a site or at all sites; None if there are less than two."""
        type_ = rrset.type
        answered = self.published.get(type_, []) if site is None else self.healthy[type_, site]
        if self.selection == "all" or len(answered) < 2:
            return None
        answered = answered[:ENDPOINTS_MAX]  # replaced addresses can exceed it for a moment
        configured = [candidate for candidate in self.configured[type_] if site in (None, candidate.site)]
        return Choice(
            rrset,
            tuple(candidate.rdatas for candidate in answered),
            divide_weights(answered),
            divide_weights(configured),
            self.selection == "sticky",
            sign,
        )


def make_rule(service_state: ServiceState, own_sites: tuple[str, ...]) -> SelectionRule:
    """Return the rule of a service for a node at these sites."""
    service, hosts = checked_service(service_state), hosts_by_address(service_state)
    published_addresses = set(service_state.published)
    if has_address_rows(service_state):
        published_addresses -= service_state.hosts.keys()
    healthy_addresses: set[str] = set()
    if service.prefer != "none":
        healthy_addresses.update(*healthy_sites(service_state).values())
    settings = {endpoint.key: (endpoint.weight, endpoint.site) for endpoint in service.endpoints}
    # Fallbacks are published instead of the endpoints, and have equal weights.
    if published_addresses - settings.keys():
        settings |= {address: (1, "") for address in service.fallback_keys if address in published_addresses}
        settings |= {
            address: (1, "")
            for address in service_state.published
            if address in published_addresses and address not in settings
        }
    configured: dict[int, list[Candidate]] = {}
    published: dict[int, list[Candidate]] = {}
    healthy: dict[tuple[int, str], list[Candidate]] = {}
    for address, (weight, site) in settings.items():
        if service.answer == "addresses" and address in service_state.hosts:
            continue  # it has no address, or is a fallback whose addresses follow
        type_, rdata = record_of(HostName(address) if service.answer == "cname" else address)
        candidate = Candidate(address, weight, site, (rdata,), hosts.get(address, address))
        configured.setdefault(type_, []).append(candidate)
        if address in published_addresses:
            published.setdefault(type_, []).append(candidate)
        if address in healthy_addresses:
            healthy.setdefault((type_, site), []).append(candidate)
    sites = {"none": (), "site": own_sites, "nearest": None}[service.prefer]
    return SelectionRule(service.selection, sites, configured, published, healthy)


def divide_weights(candidates: Sequence[Candidate]) -> Weights:
    """Return whole weights with which these addresses of each host name together have the share of the name.

    A name of weight 3 with two addresses, beside an address of weight 1, gives 3, 3 and 2.
    """
    counts = Counter(candidate.host for candidate in candidates)
    scale = lcm(*counts.values())
    return tuple(
        (candidate.address, candidate.weight * scale // counts[candidate.host]) for candidate in candidates
    )
