"""Convert between a zone's settings and its SOA and NS records, the only place where they are stored."""

from collections.abc import Iterable

import msgspec

from node.state.model.command import PutZone, ZoneSettings
from node.zone.name import Name, from_wire
from node.zone.rrset import NS, SOA, RRset, make_rrset
from node.zone.zone import Zone

_DEFAULTS = {field.name: field.default for field in msgspec.structs.fields(ZoneSettings)}


def apex_rrsets(zone: Name, settings: ZoneSettings) -> list[RRset]:
    """Return the SOA (RFC 1035 section 3.3.13) and NS RRsets for the settings."""
    numbers = (0, settings.refresh_s, settings.retry_s, settings.expire_s, settings.negative_ttl)
    soa = settings.nameservers[0] + settings.contact + b"".join(number.to_bytes(4, "big") for number in numbers)
    ttl = settings.default_ttl
    return [make_rrset(zone, SOA, ttl, [soa]), make_rrset(zone, NS, ttl, list(settings.nameservers))]


def settings_of(soa: RRset, nameservers: Iterable[Name] = ()) -> ZoneSettings:
    """Return the settings that such records come from. The SOA's primary is the first name server if it is one.

    Without name servers it is the only one.
    """
    rdata = soa.rdatas[0]
    servers = tuple(nameservers)
    end = _name_end(rdata)
    primary = from_wire(rdata[:end])
    contact = from_wire(rdata[end:-20])
    # The SOA ends with five numbers of 4 bytes: the serial, and these four.
    refresh, retry, expire, negative = (
        int.from_bytes(rdata[at : at + 4], "big") for at in range(len(rdata) - 16, len(rdata), 4)
    )
    if primary in servers or not servers:
        servers = (primary, *(name for name in servers if name != primary))
    numbers = {
        "default_ttl": soa.ttl,
        "negative_ttl": negative,
        "refresh_s": refresh,
        "retry_s": retry,
        "expire_s": expire,
    }
    # msgspec leaves out a default only if it is the same object, and all nodes must encode the same bytes.
    own = {key: number for key, number in numbers.items() if number != _DEFAULTS[key]}
    return ZoneSettings(servers, contact, **own)


def with_name_servers(command: PutZone, servers: tuple[Name, ...]) -> PutZone:
    """Return a zone's command with other name servers in its settings."""
    return msgspec.structs.replace(
        command, settings=msgspec.structs.replace(command.settings, nameservers=servers)
    )


def zone_settings(zone: Zone) -> ZoneSettings:
    """Return the settings of a zone."""
    soa = zone.get(zone.name, SOA)
    servers = zone.get(zone.name, NS)
    assert soa is not None
    assert servers is not None
    return settings_of(soa, nameservers_of(servers))


def soa_settings(zone: Zone) -> ZoneSettings:
    """Like ``zone_settings``, but without the cost of reading the NS records, of which there may be many."""
    soa = zone.get(zone.name, SOA)
    assert soa is not None
    return settings_of(soa)


def nameservers_of(servers: RRset) -> tuple[Name, ...]:
    """Return the names in NS records."""
    return tuple(from_wire(rdata) for rdata in servers.rdatas)


def apex_index(zone: Zone) -> int:
    """Return the log index at which the records at the top of a zone last changed; serials do not count."""
    return zone.nodes[zone.name].index


def _name_end(rdata: bytes) -> int:
    position = 0
    while rdata[position]:
        position += 1 + rdata[position]
    return position + 1
