"""The endpoints that a service may answer with, for the keys ``prefer`` and ``selection``.

Zones, transfers and pushes have all published addresses. ``node.dns.classes`` applies these rules to the zones.
"""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from math import lcm
from typing import NamedTuple

from node.dns.slots import Choice, SignRRset, Weights, count_slots
from node.health.selection import record_of
from node.health.service import ENDPOINTS_MAX, HostName, SelectionMode
from node.state.apply.classes import healthy_sites
from node.state.endpoints import checked_service, has_address_rows, hosts_by_address, iter_shared_addresses
from node.state.state import ServiceState
from node.zone.rrset import CNAME, RRset, make_rrset


class Candidate(NamedTuple):
    """An endpoint, a fallback, or an address of one of them, with its sorted records of one type."""

    address: str
    """The key of the endpoint; ``lb.example.net/192.0.2.1`` for one address of a host name."""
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
    """By type and site: the published endpoints, except those that stay published although they are down."""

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
        answered = _fit_to_slots(answered)
        configured = [candidate for candidate in self.configured[type_] if site in (None, candidate.site)]
        return Choice(
            rrset,
            tuple(candidate.rdatas for candidate in answered),
            divide_weights(answered),
            divide_weights(_fit_to_slots(configured)),
            self.selection == "sticky",
            sign,
        )


def make_rule(service_state: ServiceState, own_sites: tuple[str, ...]) -> SelectionRule:
    """Return the rule of a service for a node at these sites."""
    prefer = service_state.service.prefer
    members = _list_members(service_state)
    healthy: dict[tuple[int, str], list[Candidate]] = {}
    for site, addresses in healthy_sites(service_state).items() if prefer != "none" else ():
        at_site = (member for member in members if member.site == site and member.address in addresses)
        healthy |= {
            (type_, site): candidates for type_, candidates in _candidates(service_state, at_site).items()
        }
    published = set(service_state.published)
    return SelectionRule(
        service_state.service.selection,
        {"none": (), "site": own_sites, "nearest": None}[prefer],
        _candidates(service_state, members),
        _candidates(service_state, (member for member in members if member.address in published)),
        healthy,
    )


class _Member(NamedTuple):
    """An address, or the target of a CNAME, with the endpoint or fallback for which it is answered."""

    address: str
    endpoint: str
    weight: int
    site: str


def _list_members(service_state: ServiceState) -> list[_Member]:
    hosts = hosts_by_address(service_state)
    endpoints = checked_service(service_state).endpoints
    settings = {endpoint.key: (endpoint.weight, endpoint.site) for endpoint in endpoints}
    names = service_state.hosts.keys() if has_address_rows(service_state) else ()
    published = [key for key in service_state.published if key not in names]
    if any(key not in settings for key in published):
        # Fallbacks are published instead of the endpoints, and have equal weights.
        settings |= dict.fromkeys(published, (1, ""))
    members = [
        _Member(key, hosts.get(key, key), *values) for key, values in settings.items() if key not in names
    ]
    for endpoint, address in iter_shared_addresses(service_state):
        members.append(_Member(address, endpoint.key, endpoint.weight, endpoint.site))
    return members


def _candidates(service_state: ServiceState, members: Iterable[_Member]) -> dict[int, list[Candidate]]:
    """Return the candidates by type.

    Each address is a candidate, but all addresses that come from another service form a single candidate.
    """
    is_cname = service_state.service.answer == "cname"
    by_type: dict[int, dict[str, Candidate]] = {}
    for address, endpoint, weight, site in members:
        type_, rdata = record_of(HostName(address) if is_cname else address)
        is_split = address != endpoint and service_state.hosts[endpoint].publisher is None
        name = f"{endpoint}/{address}" if is_split else endpoint
        candidates = by_type.setdefault(type_, {})
        others = candidates[name].rdatas if name in candidates else ()
        candidates[name] = Candidate(name, weight, site, tuple(sorted((*others, rdata))), endpoint)
    return {type_: list(candidates.values()) for type_, candidates in by_type.items()}


def _fit_to_slots(candidates: Sequence[Candidate]) -> list[Candidate]:
    """Keep as many addresses of each host name as it has slots, and at most ``ENDPOINTS_MAX`` in all.

    Each address gets at least one slot. So a pool of 200 with 1 % of the weight would get 20 % of the answers.
    """
    slots = count_slots(tuple({candidate.host: candidate.weight for candidate in candidates}.items()))
    counts: Counter[str] = Counter()
    turns: dict[str, int] = {}
    for candidate in candidates:
        if counts[candidate.host] < slots.get(candidate.host, ENDPOINTS_MAX):
            turns[candidate.address] = counts[candidate.host]
            counts[candidate.host] += 1
    # Addresses that several names share can exceed the limit. The names take turns, so that each keeps some.
    kept = set(sorted(turns, key=turns.__getitem__)[:ENDPOINTS_MAX])
    return [candidate for candidate in candidates if candidate.address in kept]


def divide_weights(candidates: Sequence[Candidate]) -> Weights:
    """Return integer weights that divide the share of each host name among its addresses.

    A name of weight 3 with two addresses, beside an address of weight 1, gives 3, 3 and 2.
    """
    counts = Counter(candidate.host for candidate in candidates)
    scale = lcm(*counts.values())
    return tuple(
        (candidate.address, candidate.weight * scale // counts[candidate.host]) for candidate in candidates
    )
