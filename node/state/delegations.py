"""The changes that keep the delegation of a zone in its parent, and the signals for its DS, equal to the zone."""

from collections.abc import Iterator
from typing import Literal

import msgspec

from node.state.state import State
from node.state.zone_queries import is_read_only, parent_zone
from node.util import format_rules
from node.zone.budget import charge, charge_for_loop
from node.zone.name import NAME_BYTES_MAX, Name, is_within
from node.zone.rrset import (
    CDNSKEY,
    CDS,
    CNAME,
    NS,
    RRset,
    make_rrset,
)
from node.zone.zone import Replacement, Zone

DELEGATED = "added by the cluster"
"""Comment that marks NS records in a signed zone as generated. They are deleted with the child zone."""


ZoneChange = tuple[Zone, list[Replacement]]


def find_delegation(state: State, zone: Zone, before: Zone | None) -> ZoneChange | Literal["blocked"] | None:
    """Return the change that adds or updates a zone's NS records in its parent; "blocked" if a CNAME is in the way.

    Missing records are added only if the cluster signs the parent, whose NSEC records would otherwise deny that
    the zone exists. Records that the cluster added are kept equal to the zone's own NS records, unless somebody
    has edited them. ``before`` is the previous version of ``zone``. See ``node.state.apply.subzones``.
    """
    charge(5 + len(zone.name) // 2)
    parent = parent_zone(state, zone.name)
    servers = zone.get(zone.name, NS)
    if parent is None or servers is None or is_read_only(state, parent):
        return None
    present = parent.get(zone.name, NS)
    is_missing = parent.name in state.signing and (present is None or present.disabled)
    if is_missing and format_rules.spares_parent_records(state.format) and parent.get(zone.name, CNAME):
        return "blocked" if before is None else None  # an older gap must not block changes of the zone
    if is_missing or (before is not None and is_own_delegation(present, before.get(zone.name, NS))):
        marked = msgspec.structs.replace(servers, comments=DELEGATED)
        return parent, [Replacement(zone.name, CNAME, None), Replacement(zone.name, NS, marked)]
    return None


def iter_signals(state: State, zone: Zone, before: Zone | None) -> Iterator[ZoneChange]:
    """Yield the changes that repeat a zone's CDS and CDNSKEY below its name servers until it has a DS (RFC 9615).

    Anybody can name any host in NS records. So the owner of a host must agree, by creating and signing the zone
    ``_signal.HOST``. Name servers that only the version ``before`` has lose their signals.
    """
    signing = state.signing.get(zone.name)
    needs_signal = signing is not None and signing.wants_ds and not signing.ds_tags
    needs_signal = needs_signal and parent_zone(state, zone.name) is None  # else it has the DS at once

    hosts = _name_servers(zone)
    for host in sorted(hosts if before is None else hosts | _name_servers(before)):
        home = state.zones.get(Name(b"\x07_signal" + host))
        if home is None or home.name == zone.name or is_read_only(state, home):
            continue
        name = signal_name(zone.name, home.name)
        if len(name) > NAME_BYTES_MAX or is_within(host, zone.name):
            continue

        has_signal = needs_signal and host in hosts and home.name in state.signing
        changes = []
        for type_ in (CDS, CDNSKEY):
            own = zone.get(zone.name, type_) if has_signal else None
            rrset = None if own is None else make_rrset(name, type_, own.ttl, own.rdatas)
            changes.append(Replacement(name, type_, rrset))
        yield home, changes


def signal_name(zone: Name, home: Name) -> Name:
    """Return the name of a zone's signal in the zone ``_signal.HOST`` of a name server (RFC 9615 section 3.2)."""
    return Name(b"\x07_dsboot" + zone[:-1] + home)


def _name_servers(zone: Zone) -> set[Name]:
    servers = zone.get(zone.name, NS)
    return set() if servers is None else {Name(rdata.lower()) for rdata in charge_for_loop(servers.rdatas, 2)}


def loses_ns(before: Zone, after: Zone, name: Name) -> bool:
    """Return whether the NS records of a name were deleted or disabled."""
    if before.get(name, NS) is None:
        return False
    servers = after.get(name, NS)
    return servers is None or servers.disabled


def is_own_delegation(servers: RRset | None, own: RRset | None) -> bool:
    """Return whether the cluster wrote these NS records of a parent zone, and they still equal the child's ``own``.

    The comment alone does not tell, because it stays when somebody edits the records.
    """
    return (
        servers is not None
        and own is not None
        and servers.comments == DELEGATED
        and servers.rdatas == own.rdatas
    )
