"""Selects the addresses of a service for one response.

Zones, transfers and pushes have all published addresses. A selected answer depends on the client or on the
turn, so it cannot be prepared: UDP workers forward these queries to the main process.
"""

import hashlib
import ipaddress
import math
from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from node.health.service import SelectionMode, Service
from node.state.state import State
from node.zone.name import Name
from node.zone.rrset import AAAA, A, RRset

_GOLDEN = 0x9E3779B97F4A7C15
"""2 ** 64 divided by the golden ratio: its multiples modulo 2 ** 64 are evenly spread."""
_WHOLE = 2**64
_IPV4_PREFIX, _IPV6_PREFIX = 24, 56
"""Networks that count as one client, as in the rate limit."""


@dataclass(frozen=True, slots=True)
class SelectionRule:
    """How to select the addresses of one service."""

    zone: Name
    selection: SelectionMode
    weights: Mapping[bytes, int]
    """The weights by rdata; the default, for example of a fallback address, is 1."""


def selection_rules(state: State) -> dict[Name, SelectionRule]:
    """Return the selection rules by service name. Selections by site are prepared: see ``node.dns.classes``."""
    services = (service_state.service for service_state in state.services.values())
    return {service.fqdn: _make_rule(service) for service in services if service.selection != "all"}


def _make_rule(service: Service) -> SelectionRule:
    weights = {ipaddress.ip_address(endpoint.address).packed: endpoint.weight for endpoint in service.endpoints}
    return SelectionRule(service.zone, service.selection, weights)


def has_selection(rules: Mapping[Name, SelectionRule], rrsets: Iterable[RRset]) -> bool:
    """Say whether a selection rule applies to one of these RRsets."""
    return bool(rules) and any(rrset.type in (A, AAAA) and rrset.name in rules for rrset in rrsets)


def select_rdatas(rule: SelectionRule, rrset: RRset, client: str, turn: int) -> tuple[bytes, ...]:
    """Return the selected rdatas in order; ``turn`` counts responses, ``client`` is an IP address."""
    rdatas = rrset.rdatas
    if len(rdatas) < 2:
        return rdatas
    match rule.selection:
        case "weighted":
            return _draw_by_weight(rule, rdatas, turn)[:1]
        case "sticky":
            return (_choose_by_client(rule, rdatas, client),)
        case _:
            return _rotate(rdatas, turn)


def _rotate(rdatas: tuple[bytes, ...], turn: int) -> tuple[bytes, ...]:
    start = turn % len(rdatas)
    return rdatas[start:] + rdatas[:start]


def _draw_by_weight(rule: SelectionRule, rdatas: tuple[bytes, ...], turn: int) -> tuple[bytes, ...]:
    """Order the rdatas by weighted draws. The first draw is evenly spread over consecutive turns."""
    remaining = [(rdata, rule.weights.get(rdata, 1)) for rdata in rdatas]
    drawn: list[bytes] = []
    point = turn * _GOLDEN % _WHOLE
    while remaining:
        total = sum(weight for _, weight in remaining)
        if not total:
            return (*drawn, *_rotate(tuple(rdata for rdata, _ in remaining), turn))
        # Lay the weights end to end, and take the address at which the point falls.
        rest = point * total // _WHOLE
        number = 0
        while rest >= remaining[number][1]:
            rest -= remaining[number][1]
            number += 1
        drawn.append(remaining.pop(number)[0])
        point = int.from_bytes(hashlib.blake2b(point.to_bytes(8, "big"), digest_size=8).digest(), "big")
    return tuple(drawn)


def _choose_by_client(rule: SelectionRule, rdatas: tuple[bytes, ...], client: str) -> bytes:
    """Choose by weighted rendezvous hashing, so that a change moves as few clients as possible."""
    network = _network(client)

    def score(rdata: bytes) -> float:
        weight = rule.weights.get(rdata, 1)
        digest = hashlib.blake2b(network + b"\0" + rdata, digest_size=8).digest()
        share = ((int.from_bytes(digest, "big") >> 12) + 0.5) / 2**52  # strictly between 0 and 1
        # With this score, an address wins for a part of all networks that is proportional to its weight. One
        # with weight 0 gets a negative score, so it wins only if all have weight 0.
        return weight / -math.log(share) if weight else share - 1

    return max(rdatas, key=lambda rdata: (score(rdata), rdata))


def _network(client: str) -> bytes:
    """Return the bytes that all addresses of a client's network share; any text is accepted."""
    try:
        address = ipaddress.ip_address(client)
    except ValueError:
        return client.encode()
    if isinstance(address, ipaddress.IPv6Address) and address.ipv4_mapped is not None:
        address = address.ipv4_mapped
    prefix = _IPV4_PREFIX if address.version == 4 else _IPV6_PREFIX
    return ipaddress.ip_network((address, prefix), strict=False).network_address.packed
