"""Permissions for updates and zone transfers."""

import ipaddress
from collections.abc import Container, Mapping
from dataclasses import dataclass, field

from node.dns.tsig import key_text
from node.util.addresses import Network, is_in
from node.zone.grant import Grant
from node.zone.name import Name, iter_ancestors, to_text
from node.zone.rrset import ANY, KEY_TYPES, type_to_text

LOOPBACK: tuple[Network, ...] = (ipaddress.IPv4Network("127.0.0.0/8"), ipaddress.IPv6Network("::1/128"))


@dataclass(frozen=True, slots=True)
class Access:
    """Permissions of clients, by TSIG key and address."""

    updates: Mapping[Name, tuple[Grant, ...]] = field(default_factory=dict)
    """Grants by key; unsigned updates are always refused."""
    update_keys: frozenset[Name] | None = None
    """Keys in ``allow_update``; None allows every key that has a grant."""
    update_networks: tuple[Network, ...] | None = None
    """Networks in ``allow_update``; None allows any address."""
    transfer_keys: frozenset[Name] = frozenset()
    transfer_networks: tuple[Network, ...] = LOOPBACK
    transfers_need_tls: bool = False
    """The TLS listener requires client certificates, and no transfer may avoid it."""

    def transfer_problem(self, key: Name | None, address: str) -> str | None:
        """Return why a client may not transfer a zone, or None. One listed key or address is enough."""
        if key is not None and key in self.transfer_keys:
            return None
        if is_in(address, self.transfer_networks):
            return None
        if key is None:
            return f"allow_transfer does not list the address {address}"
        return f"allow_transfer lists neither the key {key_text(key)} nor the address {address}"

    def updater_problem(self, key: Name, address: str) -> str | None:
        """Return why a client may not send updates, or None."""
        if self.update_networks is not None and not is_in(address, self.update_networks):
            return f"allow_update does not list the address {address}"
        if self.update_keys is not None and key not in self.update_keys:
            return f"allow_update does not list the key {key_text(key)}"
        return None if self.updates.get(key) else f"the key {key_text(key)} has no grant"

    def in_zone(self, key: Name, zone: Name, zones: Container[Name]) -> "Access":
        """Return what a key may change in one of the cluster's ``zones``.

        If a grant is for the names of a child zone, such as ``**.team.example.com``, then in ``example.com`` it
        covers only the NS and DS records of that child.
        """
        grants = []
        for grant in self.updates.get(key, ()):
            home = next((name for name in iter_ancestors(grant.domain) if name in zones), zone)
            # ``home`` is the zone that has the names of the grant. Only one with a longer name can be below
            # this zone.
            if len(home) <= len(zone):
                grants.append(grant)
            elif delegation := grant.for_delegation(home):
                grants.append(delegation)
        return Access({key: tuple(grants)})

    def update_problem(self, key: Name, name: Name, type_: int) -> str | None:
        """Return why a key may not change this RRset, or None."""
        grants = [grant for grant in self.updates.get(key, ()) if grant.covers(name, type_)]
        if type_ in KEY_TYPES and not any(grant.types for grant in grants):
            return (
                f"no grant of the key {key_text(key)} names the type {type_to_text(type_)}, "
                "which can hold signing keys"
            )
        if grants:
            return None
        return f"no grant of the key {key_text(key)} covers {to_text(name)} {type_to_text(type_)}"

    def types_at(self, key: Name, name: Name) -> frozenset[int]:
        """Return the types that a key may change at a name; ``ANY`` stands for all types."""
        grants = [grant for grant in self.updates.get(key, ()) if grant.covers_name(name)]
        types: set[int] = set()
        for grant in grants:
            types.update(grant.types or (ANY,))
        return frozenset(types)
