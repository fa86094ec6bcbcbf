"""Compare the zones that an entry changed with the rights of its author.

The API authorizes a command for the zones that it names. Applying it can change further zones. Only these changes are
permitted there, whether a client, a foreign primary or the cluster's own schedule caused the entry:

- the NS and DS records that delegate the command's zones
- the signals of their first DS, in a zone that exists for that purpose

A new zone also takes over names from the zone above it. That requires rights to the zone above, unless that
zone does not use these names.
"""

from collections.abc import Collection, Iterator

from node.state.all_kinds import KINDS, read_command
from node.state.apply.zones import find_hiding_rrset, refuse_takeover
from node.state.delegations import signal_name
from node.state.draft import Draft
from node.state.model.command import (
    BatchCommand,
    ChangeZone,
    Command,
)
from node.state.model.command_types import Delete, Put
from node.state.model.secondary_types import FollowCatalog, PromoteZone
from node.state.publishers import find_publisher
from node.state.state import Refused, State
from node.state.zone_queries import zone_above
from node.zone.name import Name, format_name, is_within, iter_ancestors, parent
from node.zone.name_tree import NO_NODE
from node.zone.rrset import CDNSKEY, CDS, DS, GENERATED_TYPES, NS, type_to_text
from node.zone.zone import Zone

_SIGNAL_LABEL = b"\x07_signal"


def refuse_foreign_changes(draft: Draft) -> Refused | None:
    """Refuse an entry that changed or hid records of a zone that its command is not for."""
    command = draft.entry.command
    if not draft.changed_zones or command.is_for_all_zones:
        return None
    if isinstance(command, ChangeZone) and not draft.created and [*draft.changed_zones] == [command.zone]:
        return None  # the usual write
    own = set(_iter_own_zones(draft, command))
    for name in sorted(draft.created):
        refusal = _takeover_refusal(draft, name)
        if refusal:
            return refusal
    for name in draft.changed_zones:
        change = None if name in own else _find_forbidden_change(draft, name, own)
        if change is not None:
            detail = f"this would also change {change} in the zone {format_name(name)}"
            return draft.refused(
                "forbidden", detail, f"ask someone who is allowed to change {format_name(name)}"
            )
    return None


def _iter_own_zones(draft: Draft, command: Command) -> Iterator[Name]:
    """Yield the zones that a command is for. A command that declares none cannot change any zone."""
    if isinstance(command, BatchCommand):
        for step in command.steps:
            yield from _iter_own_zones(draft, step)
    elif isinstance(command, FollowCatalog):
        yield from (name for name in command.members if _is_member(draft, command.zone, name))
    elif isinstance(
        command, PromoteZone
    ):  # a catalog takes its members along, and their ALIAS records begin to work
        yield from (name for name in draft.changed_zones if _is_member(draft, command.zone, name))
    elif isinstance(command, Put | Delete) and KINDS[command.kind].is_zone:
        _, name, _ = read_command(command, draft.state.format)
        yield name
    yield from command.own_zones()
    # These are the zones from before the entry. A batch names those of its new services itself.
    publishers = (find_publisher(draft.base, fqdn) for fqdn in command.own_services())
    yield from (publisher.zone for publisher in publishers if publisher is not None)


def _is_member(draft: Draft, catalog: Name, name: Name) -> bool:
    versions = (draft.base.secondary_zones.get(name), draft.state.secondary_zones.get(name))
    return any(version is not None and version.catalog == catalog for version in versions)


def _may_change(draft: Draft, zone: Name) -> bool:
    """Return whether the author of an entry that creates or deletes zones may change this whole zone, too."""
    if isinstance(draft.entry.command, FollowCatalog):
        return False
    return draft.entry.writable_zones is None or zone in draft.entry.writable_zones


# --- records of other zones -------------------------------------------------------------------------


def _find_forbidden_change(draft: Draft, apex: Name, own: set[Name]) -> str | None:
    """Return an RRset that the entry must not have changed in a zone that is not its own, or None."""
    before = draft.base.zones.get(apex)
    after = draft.state.zones.get(apex)
    names = draft.changed_zones[apex]
    if before is None or after is None or names is None:
        return "all records"
    # Before format 5, the delegation of a new zone replaces a CNAME.
    may_replace = bool(draft.created or draft.deleted) and _may_change(draft, apex)
    for name in sorted(names):
        for type_ in _changed_types(before, after, name):
            if name != apex and (type_ in (NS, DS) or may_replace) and _is_own_delegation(draft, name, own):
                continue
            if type_ in (CDS, CDNSKEY) and _is_own_signal(apex, name, own):
                continue
            return f"{format_name(name)} {type_to_text(type_)}"
    return None


def _changed_types(before: Zone, after: Zone, name: Name) -> list[int]:
    """Return the types that differ at a name, without those that follow from signing."""
    old = before.nodes.get(name, NO_NODE)
    new = after.nodes.get(name, NO_NODE)
    types = {rrset.type for rrset in (*old.rrsets, *new.rrsets)} - GENERATED_TYPES
    return sorted(type_ for type_ in types if old.get(type_) != new.get(type_))


def _is_own_delegation(draft: Draft, name: Name, own: set[Name]) -> bool:
    """Return whether a name is one of these zones, or a zone that one of them delegated until it was deleted."""
    if name in own:
        return True
    return name in draft.state.zones and any(
        above in own and above in draft.deleted for above in iter_ancestors(name)
    )


def _is_own_signal(home: Name, name: Name, own: Collection[Name]) -> bool:
    if not home.startswith(_SIGNAL_LABEL):
        return False
    zone = Name(name[: -len(home)].removeprefix(b"\x07_dsboot") + b"\0")
    return zone in own and name == signal_name(zone, home)


# --- names of the zone above ------------------------------------------------------------------------


def _takeover_refusal(draft: Draft, name: Name) -> Refused | None:
    """Refuse a new zone that takes names from the zone above it, unless the client may change that zone."""
    # A batch may delete a zone and create it again, or create it and delete it. Neither takes any names.
    if draft.entry.writable_zones is None or name in draft.base.zones or name not in draft.state.zones:
        return None  # a catalog's members: see ``member_problem``
    above = zone_above(draft.base, name)
    if above is None or _may_change(draft, above.name):
        return None
    use = _find_use(draft.base, above, name)
    if use is None:
        return None
    return refuse_takeover(draft, name, above.name, use)


def _find_use(state: State, zone: Zone, name: Name) -> str | None:
    """Return how a zone uses the names at and below a name; None if it denies them or delegates them to the cluster."""
    cut = find_hiding_rrset(zone, name)
    if cut is not None:
        servers = zone.get(zone.name, NS)
        ours = set() if servers is None else {rdata.lower() for rdata in servers.rdatas}
        is_ours = cut.type == NS and cut.name == name and any(rdata.lower() in ours for rdata in cut.rdatas)
        return None if is_ours else "delegates or redirects them elsewhere"

    if zone.node(name) is not None:
        return "has records there"

    encloser = next(above for above in iter_ancestors(parent(name)) if zone.node(above) is not None)
    wildcard = Name(b"\x01*" + encloser)
    if zone.node(wildcard) is not None:
        return "has a wildcard for them"

    for owner, rrsets in state.class_rrsets.items():
        if (owner == wildcard or is_within(owner, name)) and any(rrset.zone == zone.name for rrset in rrsets):
            return "has records for client classes there"
    return None
