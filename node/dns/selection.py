"""The endpoints that a service may answer with, for the keys ``prefer`` and ``selection``.

Zones, transfers and pushes have all published addresses. ``node.dns.classes`` applies these rules to the zones.
"""

from collections import Counter
from collections.abc import Container, Mapping, Sequence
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
    """An endpoint, a fallback, or an address of one of them, with its sorted records of one type."""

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
    service = checked_service(service_state)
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
    healthy: dict[tuple[int, str], list[Candidate]] = {}
    for type_, candidates in _candidates(service_state, settings, healthy_addresses).items():
        for candidate in candidates:
            healthy.setdefault((type_, candidate.site), []).append(candidate)
    configured = _candidates(service_state, settings, settings)
    published = _candidates(service_state, settings, published_addresses)
    sites = {"none": (), "site": own_sites, "nearest": None}[service.prefer]
    return SelectionRule(service.selection, sites, configured, published, healthy)


def _candidates(
    service_state: ServiceState, settings: Mapping[str, tuple[int, str]], keys: Container[str]
) -> dict[int, list[Candidate]]:
    """Return by type the candidates among ``keys``, in the order of ``settings``, which has weights and sites.

    Each address of a host name is one. Only those of another service stay together: they are that service's answer.
    """
    is_cname, hosts = service_state.service.answer == "cname", hosts_by_address(service_state)
    by_type: dict[int, dict[str, Candidate]] = {}
    for key, (weight, site) in settings.items():
        if key not in keys or (key in service_state.hosts and not is_cname):
            continue
        type_, rdata = record_of(HostName(key) if is_cname else key)
        host = hosts.get(key, key)
        name = host if key in hosts and service_state.hosts[host].publisher is not None else key
        candidates = by_type.setdefault(type_, {})
        others = candidates[name].rdatas if name in candidates else ()
        candidates[name] = Candidate(name, weight, site, tuple(sorted((*others, rdata))), host)
    return {type_: list(candidates.values()) for type_, candidates in by_type.items()}


def divide_weights(candidates: Sequence[Candidate]) -> Weights:
    """Return whole weights with which these addresses of each host name together have the share of the name.

    A name of weight 3 with two addresses, beside an address of weight 1, gives 3, 3 and 2.
    """
    counts = Counter(candidate.host for candidate in candidates)
    scale = lcm(*counts.values())
    return tuple(
        (candidate.address, candidate.weight * scale // counts[candidate.host]) for candidate in candidates
    )
