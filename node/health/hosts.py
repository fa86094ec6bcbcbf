"""Host names as endpoints: what the State knows of them, and how the voters agree on their addresses."""

import ipaddress
from collections.abc import Iterable
from typing import Literal

import msgspec

from node.zone.name import Name

FAMILY_ADDRESSES_MAX = 16
"""Addresses that a host name has at most in each of IPv4 and IPv6."""
LEVELS_MAX = 4
"""Services and ALIAS records that a chain has at most."""
KEEP_MS = 3_600_000
"""Time for which a name that no longer resolves keeps its addresses."""

Basis = Literal["first", "majority", "differing", "own"]


class HostReport(msgspec.Struct, frozen=True, omit_defaults=True):
    """The last result of one voter's look-ups."""

    addresses: tuple[str, ...]
    """As ``limit_addresses`` returns them; empty for NXDOMAIN or no address."""
    at_ms: int
    problem: str = ""


class HostState(msgspec.Struct, frozen=True, omit_defaults=True):
    """The addresses of a host name that is an endpoint or fallback of one service."""

    addresses: tuple[str, ...] = ()
    """As ``limit_addresses`` returns them."""
    basis: Basis = "first"
    """Their source: the look-up before the first commit, a majority, voters that differ, or our own zones."""
    lookup: str = ""
    """The name that the voters look up: the host name, or the end of its CNAMEs in our zones. Empty if our zones answer."""
    reports: tuple[tuple[str, HostReport], ...] = ()
    """Results for ``lookup``, by node name."""
    disputed_ms: int = 0
    """Since when enough voters have reported but do not agree, in milliseconds since 1970 UTC; else 0."""
    unresolved_ms: int = 0
    """Since when the name has no address, in milliseconds since 1970 UTC; else 0. ``addresses`` stay for ``KEEP_MS``."""
    problem: str = ""
    """Why it is unresolved."""
    service: Name | None = None
    """The service of this cluster that answers for the name."""
    levels: int = 0
    """Length of the longest chain of services that starts at ``service``; ``LEVELS_MAX`` also for longer ones and loops."""
    is_down: bool = False
    """Whether all endpoints of ``service`` are down."""
    names: tuple[Name, ...] = ()
    """The host name and the targets of its CNAMEs in our zones: changes of their records are followed."""
    is_limited: bool = False
    """A limited client named it. Voters drop addresses that the egress policy forbids."""
    zones: tuple[Name, ...] | None = None
    """The zones that may be read for it; None for all. Names in other zones are looked up like foreign ones."""


def limit_addresses(addresses: Iterable[str]) -> tuple[str, ...]:
    """Return canonical addresses once each: IPv4 first, in numerical order, and the first 16 of each family."""
    ordered = sorted(set(addresses), key=pack_address)
    ipv4 = [address for address in ordered if ":" not in address]
    ipv6 = [address for address in ordered if ":" in address]
    return (*ipv4[:FAMILY_ADDRESSES_MAX], *ipv6[:FAMILY_ADDRESSES_MAX])


def pack_address(address: str) -> bytes:
    """Return the data of the A or AAAA record of a canonical address."""
    return ipaddress.ip_address(address).packed
