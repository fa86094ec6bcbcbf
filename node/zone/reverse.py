"""Names of reverse zones (RFC 1035 section 3.5, RFC 3596 section 2.5)."""

from ipaddress import IPv4Network, IPv6Network

from node.zone.name import Name, from_text, is_within

_TREES = (from_text("in-addr.arpa"), from_text("ip6.arpa"))


def is_reverse(name: Name) -> bool:
    """Return whether a name stands for addresses. Their provider delegates it, not a registrar."""
    return any(is_within(name, tree) for tree in _TREES)


def reverse_zones(network: IPv4Network | IPv6Network) -> list[str]:
    """Return the names of a network's reverse zones: up to 128 if its prefix ends within a label.

    A single address gets the zone of its /24 or /64, and a part of a /24 gets the name of RFC 2317 section 4.
    """
    label_bits, usual_prefix = (8, 24) if network.version == 4 else (4, 64)
    if network.num_addresses == 1:
        network = network.supernet(new_prefix=usual_prefix)
    if network.version == 4 and network.prefixlen > usual_prefix:
        return [network.network_address.reverse_pointer.replace(".", f"/{network.prefixlen}.", 1)]
    host_labels, spare_bits = divmod(network.max_prefixlen - network.prefixlen, label_bits)
    subnets = network.subnets(spare_bits)
    return [subnet.network_address.reverse_pointer.split(".", host_labels)[-1] for subnet in subnets]
