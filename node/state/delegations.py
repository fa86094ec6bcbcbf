"""Keep the delegation of a zone in its parent, and the signals for its DS, equal to the zone."""

from typing import TYPE_CHECKING

import msgspec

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

if TYPE_CHECKING:
    from node.state.draft import Draft


DELEGATED = "added by the cluster"
"""Comment that marks NS records in a signed zone as generated. They are deleted with the child zone."""


def delegate(draft: Draft, zone: Zone, before: Zone | None = None) -> None:
    """Add or update the NS records for a zone in its parent zone.

    Missing records are added only if the cluster signs the parent, whose NSEC records would otherwise deny that
    the zone exists. Records that the cluster added are kept equal to the zone's own NS records, unless somebody
    has edited them. ``before`` is the previous version of ``zone``. See ``node.state.apply.subzones``.
    """
    charge(5 + len(zone.name) // 2)
    parent = parent_zone(draft.state, zone.name)
    servers = zone.get(zone.name, NS)
    if parent is None or servers is None or is_read_only(draft.state, parent):
        return
    present = parent.get(zone.name, NS)
    is_missing = parent.name in draft.state.signing and (present is None or present.disabled)
    if (
        is_missing
        and format_rules.spares_parent_records(draft.state.format)
        and parent.get(zone.name, CNAME) is not None
    ):
        if before is None:  # an older gap must not block changes of the zone
            draft.blocked_delegations.add(zone.name)
    elif is_missing or (before is not None and is_own_delegation(present, before.get(zone.name, NS))):
        marked = msgspec.structs.replace(servers, comments=DELEGATED)
        draft.change_zone(parent, [Replacement(zone.name, CNAME, None), Replacement(zone.name, NS, marked)])


def signal_ds(draft: Draft, zone: Zone, before: Zone | None = None) -> None:
    """Repeat the zone's CDS and CDNSKEY below its name servers until the parent zone has the DS (RFC 9615).

    Anybody can name any host in NS records. So the owner of a host must agree, by creating and signing the zone
    ``_signal.HOST``. Name servers that only the version ``before`` has lose their signals.
    """
    signing = draft.state.signing.get(zone.name)
    needs_signal = signing is not None and signing.wants_ds and not signing.ds_tags
    needs_signal = needs_signal and parent_zone(draft.state, zone.name) is None  # else it has the DS at once

    hosts = _name_servers(zone)
    for host in sorted(hosts if before is None else hosts | _name_servers(before)):
        home = draft.state.zones.get(Name(b"\x07_signal" + host))
        if home is None or home.name == zone.name or is_read_only(draft.state, home):
            continue
        name = signal_name(zone.name, home.name)
        if len(name) > NAME_BYTES_MAX or is_within(host, zone.name):
            continue

        has_signal = needs_signal and host in hosts and home.name in draft.state.signing
        changes = []
        for type_ in (CDS, CDNSKEY):
            own = zone.get(zone.name, type_) if has_signal else None
            rrset = None if own is None else make_rrset(name, type_, own.ttl, own.rdatas)
            changes.append(Replacement(name, type_, rrset))
        draft.change_zone(home, changes)


def signal_name(zone: Name, home: Name) -> Name:
    """Return the name of a zone's signal in the zone ``_signal.HOST`` of a name server (RFC 9615 section 3.2)."""
    return Name(b"\x07_dsboot" + zone[:-1] + home)


def _name_servers(zone: Zone) -> set[Name]:
    servers = zone.get(zone.name, NS)
    return set() if servers is None else {Name(rdata.lower()) for rdata in charge_for_loop(servers.rdatas, 2)}


def loses_ns(before: Zone, after: Zone, name: Name) -> bool:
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
