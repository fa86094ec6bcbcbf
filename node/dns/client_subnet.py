"""The option EDNS Client Subnet (RFC 7871 section 6); ``options.c`` has the same rules."""

import ipaddress
from collections.abc import Callable, Iterable
from typing import NamedTuple

CLIENT_SUBNET = 8
SCOPE_MIN = 1
"""Smallest scope of an answer that differs by class: with 0, resolvers may give it to the other family, too."""
_WIDTHS = {b"\x00\x01": 4, b"\x00\x02": 16}
MAPPED = bytes(10) + b"\xff\xff"
"""IPv6 sockets show IPv4 senders with this prefix."""
_PRIVATE_NETWORKS = tuple(
    (network.network_address.packed, network.prefixlen)
    for network in map(
        ipaddress.ip_network,
        (
            "10.0.0.0/8",
            "100.64.0.0/10",
            "127.0.0.0/8",
            "169.254.0.0/16",
            "172.16.0.0/12",
            "192.168.0.0/16",
            "fc00::/7",
            "fe80::/10",
        ),
    )
)
"""First address and prefix length of the networks that say nothing about a client's place; also in ``classes.c``."""


class SubnetClient(NamedTuple):
    """The first address of a client subnet, and the address of the resolver that sent it; 4 or 16 bytes each."""

    address: bytes
    resolver: bytes


def read_subnet(options: Iterable[tuple[int, bytes]]) -> bytes | None:
    """Return the data of the option among those of a query: empty without one, None if it is malformed."""
    subnets = [data for code, data in options if code == CLIENT_SUBNET]
    if not subnets:
        return b""
    data = subnets[0]
    # The option has the family (2 bytes), the source prefix, the scope (0 in a query), and the address.
    if len(subnets) > 1 or len(data) < 4 or data[:2] not in _WIDTHS or data[3]:
        return None
    bits = data[2]
    fits = bits <= 8 * _WIDTHS[data[:2]] and len(data) == 4 + (bits + 7) // 8
    bits_in_last_byte = bits % 8
    has_bits_after_prefix = bits_in_last_byte > 0 and (data[-1] & (0xFF >> bits_in_last_byte)) != 0
    return data if fits and not has_bits_after_prefix else None


def deciding_address(subnet: bytes, sender: bytes) -> bytes | SubnetClient:
    """Return the address whose class counts: that of the option, unless the client asks for privacy with prefix 0."""
    sender = sender.removeprefix(MAPPED)
    if subnet and subnet[2]:
        return SubnetClient(subnet[4:].ljust(_WIDTHS[subnet[:2]], b"\0"), sender)
    return sender


def classify_client(client: bytes | SubnetClient, find: Callable[[bytes], tuple[int, int]]) -> tuple[int, int]:
    """Return the class of a client and its scope; ``find`` returns them for an address.

    A private subnet without a class has that of its resolver (RFC 7871 section 11.3). So no scope may cover both
    private and public addresses without a class: 10.1.2.0/24 and 11.1.2.0/24 both get at least 8.
    """
    if isinstance(client, bytes):
        return find(client)
    number, scope = find(client.address)
    if number:
        return number, scope
    for first, prefix_bits in _PRIVATE_NETWORKS:
        if len(first) != len(client.address):
            continue
        difference = int.from_bytes(first) ^ int.from_bytes(client.address)
        common_bits = 8 * len(first) - difference.bit_length()
        if common_bits >= prefix_bits:
            return find(client.resolver)[0], max(scope, prefix_bits)
        # The scope must include the first bit in which the address differs from this private network.
        scope = max(scope, common_bits + 1)
    return 0, scope


def with_scope(subnet: bytes, scope: int) -> bytes:
    """Return the data of the option for a response that holds for a prefix of this length."""
    return subnet[:3] + bytes((scope if subnet[2] else 0,)) + subnet[4:]
