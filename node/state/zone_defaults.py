"""The settings that a zone has until someone changes them."""

from msgspec.structs import replace

from node.state.model.command import SetZoneMetadata, ZoneSettings
from node.state.model.zone_settings import apex_index, zone_settings
from node.state.state import State
from node.util import format_rules
from node.util.text import is_whole_number
from node.zone.name import BadName, Name, from_labels, iter_labels
from node.zone.rrset import DEFAULT_TTL, SOA, TTL_MAX, RRset
from node.zone.zone import Zone

DEFAULT_TTL_KEY = "default_ttl"
"""The key of a zone's default TTL in its metadata. Without it, the default is the TTL of the SOA."""
ALLOW_PRIVATE_KEY = "allow_private"
"""The key in the metadata of a zone that may publish private addresses from lookups."""
SETTING_LABELS = {DEFAULT_TTL_KEY: "default TTL", ALLOW_PRIVATE_KEY: "allow_private"}
"""The keys of a zone's metadata that are settings, each with its name for people."""
_ALLOWED = ("true",)


def default_ttl(state: State, zone: Name) -> int:
    """Return the TTL of new records in a zone, which may not exist yet."""
    present = state.zones.get(zone)
    return _default_beside(state, zone, None if present is None else present.get(zone, SOA))


def _default_beside(state: State, zone: Name, soa: RRset | None) -> int:
    # A backup can bring any metadata, also into a cluster whose format does not know this key.
    for key, values in state.zone_metadata.get(zone, ()) if format_rules.keeps_ttl_of_soa(state.format) else ():
        if key == DEFAULT_TTL_KEY and values and is_whole_number(values[0], digits_max=10):
            return min(int(values[0]), TTL_MAX)
    return DEFAULT_TTL if soa is None else soa.ttl


def set_default_ttl(state: State, zone: Name, ttl: int, soa: RRset | None) -> SetZoneMetadata | None:
    """Return the step that gives a zone this default TTL once it has this SOA; None if it needs none."""
    # Before format 6, new settings change only the TTL of the SOA. A stored default would hide that.
    if not format_rules.keeps_ttl_of_soa(state.format) or ttl == _default_beside(state, zone, soa):
        return None
    return SetZoneMetadata(zone, ((DEFAULT_TTL_KEY, (str(ttl),)),))


def allows_private(state: State, zone: Name) -> bool:
    """Return whether a zone has the setting ``allow_private``; see ``node.cluster.private_addresses``."""
    return (ALLOW_PRIVATE_KEY, _ALLOWED) in state.zone_metadata.get(zone, ())


def set_allow_private(state: State, zone: Name, *, is_allowed: bool) -> SetZoneMetadata | None:
    """Return the step that gives a zone this setting; None if it needs none."""
    if is_allowed == allows_private(state, zone):
        return None
    return SetZoneMetadata(zone, ((ALLOW_PRIVATE_KEY, _ALLOWED if is_allowed else ()),))


def present_settings(state: State, zone: Zone) -> ZoneSettings:
    """Return the settings of a zone. Unlike those that its records alone give, they have the real default TTL."""
    return replace(zone_settings(zone), default_ttl=default_ttl(state, zone.name))


def settings_index(state: State, zone: Zone) -> int:
    """Return the log index at which a zone's settings, or other records at its top, last changed. It is the ETag."""
    return max(apex_index(zone), state.settings_indexes.get(zone.name, 0))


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
