"""The settings that a zone has until someone changes them."""

from node.state.model.command import ZoneSettings
from node.state.state import State
from node.zone.name import BadName, Name, from_labels, iter_labels
from node.zone.rrset import DEFAULT_TTL, SOA


def default_ttl(state: State, zone: Name) -> int:
    """Return the TTL of new records in a zone, which may not exist yet."""
    present = state.zones.get(zone)
    soa = None if present is None else present.get(zone, SOA)
    return DEFAULT_TTL if soa is None else soa.ttl


def initial_settings(apex: Name, servers: tuple[Name, ...]) -> ZoneSettings:
    """Return the default settings of a zone; without ``servers``, it gets ``ns1``.

    Raises ``BadName`` if its name is too long for them.
    """
    servers = servers or (_subdomain(b"ns1", apex),)
    return ZoneSettings(nameservers=servers, contact=_subdomain(b"hostmaster", apex))


def _subdomain(label: bytes, apex: Name) -> Name:
    try:
        return from_labels([label, *iter_labels(apex)])
    except BadName:
        raise BadName(f"the zone name is too long to put {label.decode()} in front of it") from None
