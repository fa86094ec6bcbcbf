"""Decides which addresses the nodes may contact on behalf of a limited client.

Health checks, NOTIFY, SOA queries and DS lookups all ask here just before they send. An address that an administrator
configured is not subject to this policy.
"""

import socket
from collections.abc import Callable, Iterable
from functools import lru_cache
from ipaddress import IPv4Address, IPv6Address, ip_address, ip_network

from node.util.addresses import NAT64, Address, Network, join, read_plain

_LOOPBACK = "a loopback address"
_PRIVATE = "a private address"
_SPECIAL = {
    _LOOPBACK: "127.0.0.0/8 ::1",
    # RFC 1918, shared (RFC 6598), unique local (RFC 4193) and site-local (RFC 3879). Clouds and proxies also number
    # their internal networks from the ranges for protocols (RFC 6890), benchmarks (RFC 2544) and future use (RFC 1112).
    _PRIVATE: (
        "10.0.0.0/8 172.16.0.0/12 192.168.0.0/16 100.64.0.0/10 fc00::/7 fec0::/10 "
        "192.0.0.0/24 198.18.0.0/15 240.0.0.0/4"
    ),
    "a link-local address": "169.254.0.0/16 fe80::/10",
    "a multicast or broadcast address": "224.0.0.0/4 255.255.255.255 ff00::/8",
    # Alibaba, Azure, Oracle; then AWS, Google, Oracle, Linode and Scaleway. Most others use 169.254.169.254.
    "a cloud metadata address": (
        "100.100.100.200 168.63.129.16 192.0.0.192 "
        "fd00:ec2::/32 fd20:ce::254 fd00:c1::a9fe:a9fe fd00:a9fe:a9fe::1 fd00:42::42"
    ),
    "a reserved address": "0.0.0.0/8",
    # IPv4-compatible (RFC 4291), translated (RFC 2765), local NAT64 (RFC 8215) and Teredo (RFC 4380)
    "an IPv4 address in an IPv6 form": "::/96 ::ffff:0:0:0/96 64:ff9b:1::/48 2001::/32",
}
_CACHED_ADDRESSES_MAX = 16_384
_ANY_PORT = 9
_DENIED = "in [egress] deny"
_HINT = "an administrator can permit it in [egress] allow"


class EgressPolicy:
    """Networks that are permitted and forbidden. The longest prefix decides, and ``allow`` wins a tie."""

    def __init__(self, allow: Iterable[Network] = (), deny: Iterable[Network] = ()) -> None:
        # Each network with the reason to refuse it; an empty reason permits it. A later rule replaces an earlier one.
        rules: dict[Network, str] = {}
        for kind, networks in _SPECIAL.items():
            rules |= dict.fromkeys(map(ip_network, networks.split()), kind)
        rules |= dict.fromkeys(deny, _DENIED)
        rules |= dict.fromkeys(allow, "")
        self._allowed_hosts = {
            network.network_address
            for network, kind in rules.items()
            if not kind and network.num_addresses == 1
        }
        self._rules = sorted(rules.items(), key=lambda rule: -rule[0].prefixlen)
        self._find_rule = lru_cache(_CACHED_ADDRESSES_MAX)(self._search_rules)
        self._listeners: frozenset[tuple[Address, int]] = frozenset()
        self._node_addresses: frozenset[Address] = frozenset()
        self._wildcard_ports: frozenset[int] = frozenset()
        self.is_writable: Callable[[bytes], bool] = lambda _name: True
        """Returns whether a limited client can write the addresses of a name of our zones, in wire format."""

    def set_listeners(self, listeners: Iterable[tuple[str, int]]) -> None:
        """Set the IP addresses and ports on which nodes listen; 0.0.0.0 and :: stand for all addresses of a node."""
        self._listeners = frozenset((read_plain(host), port) for host, port in listeners)
        self._node_addresses = frozenset(address for address, _ in self._listeners)
        self._wildcard_ports = frozenset(port for address, port in self._listeners if address.is_unspecified)

    def is_node(self, host: str, port: int) -> bool:
        """Return whether a node is known to have this IP address, or gets what is sent to this port of it."""
        address = read_plain(host)
        return address in self._node_addresses or (port in self._wildcard_ports and _is_local(address))

    def refusal(self, host: str, port: int, *, permits_private: bool = False) -> str | None:
        """Return why a limited client may not reach an IP address and port (0 for none), or None if it may."""
        for address in _destinations(host):
            if address.is_unspecified:  # the kernel takes it for loopback
                return f"{host} is not the address of a server"
            rule = self._find_rule(address)
            if rule and not (permits_private and rule == _PRIVATE):
                return f"{host} is {rule}; {_HINT}"
            if address not in self._node_addresses and not _is_local(address):
                continue
            if (address, port) in self._listeners or port in self._wildcard_ports:
                return f"{join(host, port)} is a port of a node"
            # The network of the endpoints often has the nodes, too. To allow it must not open their other ports.
            if not address.is_loopback and address not in self._allowed_hosts:
                return f"{host} is an address of a node; an administrator can list it in [egress] allow"
        return None

    def registration_refusal(self, host: str) -> str | None:
        """Return why the nodes do not use an address from our zones even if only administrators can write it, or None.

        Unlike ``refusal``, it permits private networks, loopback and the nodes: an administrator's servers are there.
        The other rules stay, as a client that has lost its rights may have left the record.
        """
        for address in _destinations(host):
            rule = self._find_rule(address)
            is_own_loopback = rule == _LOOPBACK and read_plain(host).is_loopback  # not that of a NAT64 gateway
            if rule and rule != _PRIVATE and not is_own_loopback:
                return f"{host} is {rule}; {_HINT}"
        return None

    def _search_rules(self, address: Address) -> str:
        """Return the description of a forbidden address, or an empty text if the address is permitted."""
        for network, kind in self._rules:  # the longest prefix first
            if address in network:
                return kind
        return ""


@lru_cache(_CACHED_ADDRESSES_MAX)
def _destinations(host: str) -> tuple[Address, ...]:
    """Return the address, and the IPv4 address that a NAT64 (RFC 6052) or 6to4 (RFC 3056) gateway would forward to."""
    address = read_plain(host)
    if isinstance(address, IPv6Address) and address.sixtofour is not None:
        return address, address.sixtofour
    if address in NAT64:
        return address, IPv4Address(address.packed[-4:])
    return (address,)


def is_own_address(host: str) -> bool:
    """Return whether a host is an IP address of this machine; False for a host name."""
    try:
        return _is_local(ip_address(host))
    except ValueError:
        return False


def _is_local(address: Address) -> bool:
    """Return whether this machine has the address now. Nothing is sent.

    ``bind`` alone does not tell: with ``ip_nonlocal_bind``, which is usual beside keepalived, it accepts any address.
    """
    family = socket.AF_INET if address.version == 4 else socket.AF_INET6
    try:
        with socket.socket(family, socket.SOCK_DGRAM) as trial:
            if address.version == 4:  # else the source of a second address in a subnet would be the first one
                trial.bind((str(address), 0))
            trial.connect((str(address), _ANY_PORT))
            return ip_address(trial.getsockname()[0]) == address
    except OSError:
        return False
