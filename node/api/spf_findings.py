"""Warnings about SPF records whose ``a`` or ``mx`` leads to a service.

Receivers allow only the addresses in the answer that they get. A standby is not in it, although it may send mail.
"""

from collections.abc import Callable, Iterator
from ipaddress import ip_address, ip_network
from typing import NamedTuple

from node.api.http.names import closest_zone
from node.health.terms import family_of, is_ipv6
from node.state.endpoints import counted_states
from node.state.event_values import format_some
from node.state.host_targets import find_target
from node.state.publishers import addresses_of, get_publisher, published_addresses
from node.state.state import Publisher, ServiceState, State
from node.state.tree import chooses_endpoints, iter_tree
from node.zone.budget import Budget, OverBudget, charge, charge_for_loop
from node.zone.dnssec.signatures import Finding
from node.zone.mail_records import SPF_LOOKUPS_MAX, SpfMechanism, read_spf_mechanisms
from node.zone.name import BadName, Name, format_name, from_text
from node.zone.rrset import MX, TXT, RRset, names_in
from node.zone.zone import Zone

STEPS_MAX = 2_000_000
"""Limit of the work for one zone, about 2 seconds. Reading the zone's own records does not count."""
_STEPS_PER_COMPARISON = 10


class _Host(NamedTuple):
    """The addresses of a name that ``a`` or ``mx`` leads to."""

    name: Name
    published: tuple[str, ...]
    varies: bool = False
    """Whether an answer may have only some of the published addresses."""
    left_out: tuple[str, ...] = ()
    """The addresses of working servers that an answer may lack."""


def check_spf_senders(state: State, zone: Zone, pause: Callable[[], None]) -> list[Finding]:
    """Return a warning for each service whose working servers can fail an SPF record of the zone."""
    check = _SpfCheck(state)
    findings: list[Finding] = []
    try:
        with Budget(STEPS_MAX, checkpoint=pause):
            for rrset in zone.iter_rrsets() if state.services else ():
                if rrset.type == TXT and not rrset.disabled:
                    pause()
                    findings += check.iter_findings(rrset)
    except OverBudget:
        text = "there are too many SPF records and servers to compare them all"
        findings.append(Finding("warning", zone.name, TXT, text))
    return findings


class _SpfCheck:
    def __init__(self, state: State) -> None:
        self._state = state
        self._hosts: dict[Name, _Host] = {}

    def iter_findings(self, rrset: RRset) -> Iterator[Finding]:
        mechanisms = read_spf_mechanisms(rrset)
        if any(mechanism.name == "all" and mechanism.allows for mechanism in mechanisms):
            return
        networks = [mechanism.target for mechanism in mechanisms if mechanism.name in ("ip4", "ip6")]
        lookups = [mechanism for mechanism in mechanisms if mechanism.name in ("a", "mx")]
        hosts = [
            (mechanism, self._find_host(name))
            for mechanism in lookups[:SPF_LOOKUPS_MAX]
            for name in self._find_names(mechanism, rrset.name)
        ]

        # A match counts whatever its qualifier is: with -ip4:, the operator has decided about that server.
        def is_matched(address: str) -> bool:
            is_listed = any(_is_in_network(address, network) for network in networks)
            return is_listed or any(_always_matches(address, mechanism, host) for mechanism, host in hosts)

        for mechanism, host in dict.fromkeys(hosts):
            if mechanism.allows and (
                failing := [address for address in host.left_out if not is_matched(address)]
            ):
                text = (
                    f"mail from {format_some(failing)} can fail SPF: "
                    f"{mechanism.term} leads to {format_name(host.name)}, "
                    "whose answers leave out working servers; list them with ip4: or ip6:"
                )
                yield Finding("warning", rrset.name, TXT, text)

    def _find_names(self, mechanism: SpfMechanism, owner: Name) -> list[Name]:
        """Return the names whose addresses a receiver looks up (RFC 7208 sections 5.3 and 5.4)."""
        try:
            name = from_text(mechanism.target) if mechanism.target else owner
        except BadName:
            return []
        if mechanism.name == "a":
            return [name]
        zone = closest_zone(self._state, name)
        exchanges = None if zone is None else zone.get(name, MX)
        if exchanges is None or exchanges.disabled:
            return []
        return [names_in(MX, rdata)[0] for rdata in charge_for_loop(exchanges.rdatas[:SPF_LOOKUPS_MAX], 2)]

    def _find_host(self, name: Name) -> _Host:
        if name not in self._hosts:
            self._hosts[name] = _read_host(self._state, name)
        return self._hosts[name]


def _read_host(state: State, name: Name) -> _Host:
    target = find_target(state, format_name(name), None)
    if target.publisher is None:
        return _Host(name, target.addresses)
    publisher = get_publisher(state, target.publisher)
    published = published_addresses(publisher)
    varies = chooses_endpoints(state.whole, publisher)
    left_out = _find_working(state, publisher).difference(() if varies else published)
    return _Host(name, published, varies, tuple(sorted(left_out)))


def _find_working(state: State, top: Publisher) -> set[str]:
    """Return the addresses of a tree that are not down. A fallback, such as a sorry page, is none of its servers."""
    working: set[str] = set()
    for publisher in iter_tree(state, top, with_fallbacks=False):
        charge(2 * len(publisher.hosts))
        rows = counted_states(publisher) if isinstance(publisher, ServiceState) else {}
        for key, row in charge_for_loop(rows.items(), 2):
            if row.verdict != "down":
                working.update(charge_for_loop(addresses_of(publisher, key)))
    return working


def _always_matches(address: str, mechanism: SpfMechanism, host: _Host) -> bool:
    """Return whether ``a`` or ``mx`` matches a sender with each answer for a host (RFC 7208 section 5.6)."""
    charge(_STEPS_PER_COMPARISON)  # also for a host without addresses
    length = mechanism.ipv6_length if is_ipv6(address) else mechanism.ipv4_length
    answered = [other for other in charge_for_loop(host.published, 1) if family_of(other) == family_of(address)]
    matches = {_is_in_network(address, f"{other}/{length}") for other in answered}
    return matches == {True} if host.varies else True in matches


def _is_in_network(address: str, network: str) -> bool:
    charge(_STEPS_PER_COMPARISON)
    return ip_address(address) in ip_network(network, strict=False)
