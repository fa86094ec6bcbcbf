"""Apply changes of catalogs, and keep their zones equal to the list of zones (RFC 9432).

The members are found at the end of an entry, so one entry can move a zone from one catalog to another.
"""

from collections.abc import Collection

from node.state.apply.zones import shadow_problem
from node.state.draft import Draft
from node.state.kinds import Edit, Kind, store
from node.state.model.command import ZoneSettings
from node.state.model.zone_settings import apex_rrsets
from node.state.state import Refused, State
from node.state.zone_queries import is_catalog
from node.util.addresses import is_server
from node.util.shell import quote_word
from node.util.text import pluralize
from node.zone.budget import charge
from node.zone.catalog import (
    CATALOG_NAME_BYTES_MAX,
    INVALID,
    Catalog,
    iter_members,
    member_records,
    new_label,
    new_owner,
    read_pattern,
    version_rrset,
)
from node.zone.name import ROOT, Name, format_name
from node.zone.rrset import STRING_BYTES_MAX, TTL_MAX
from node.zone.serial import MODULUS
from node.zone.zone import Replacement, new_zone

CATALOGS_MAX = 16
PATTERNS_MAX = 64
SECONDARIES_MAX = 256
_SETTINGS = ZoneSettings((INVALID,), INVALID, 0, 0, refresh_s=60, retry_s=10, expire_s=TTL_MAX)

Owners = dict[Name, Catalog | None]
"""The catalog of each zone."""


def catalog_of(state: State, zone: Name) -> Catalog | None:
    """Return the catalog of this cluster that lists a zone, or None."""
    return next(iter(_selecting(state, zone)), None)


def members_of(state: State, catalog: Name) -> dict[Name, bytes]:
    """Return the members with their labels, in any order, without those that moved to another catalog."""
    zone = state.zones[catalog]
    return {name: label for name, label in iter_members(zone) if new_owner(zone, label) is None}


def _selecting(state: State, zone: Name) -> list[Catalog]:
    if zone not in state.zones or is_catalog(state, zone):
        return []
    return [row.spec for row in state.catalogs.values() if row.spec.selects(zone)]


def catalog_problem(catalog: Catalog) -> str | None:
    """Return why a definition is invalid, or None."""
    if catalog.name == ROOT or len(catalog.name) > CATALOG_NAME_BYTES_MAX:
        return f"the name of a catalog must have 1 to {CATALOG_NAME_BYTES_MAX - 2} characters"
    if not 0 < len(catalog.zones) <= PATTERNS_MAX or len(catalog.groups) > PATTERNS_MAX:
        return f"a catalog must have 1 to {PATTERNS_MAX} zone patterns, and at most as many group patterns"
    if format_name(catalog.name) in catalog.zones:
        return f"the catalog {format_name(catalog.name)} cannot be its own member"
    if not all(0 < len(group.encode()) <= STRING_BYTES_MAX for _, group in catalog.groups):
        return f"the name of a group must have 1 to {STRING_BYTES_MAX} bytes"
    if len(catalog.secondaries) > SECONDARIES_MAX or not all(map(is_server, catalog.secondaries)):
        return (
            f"a catalog can have at most {SECONDARIES_MAX} secondaries, each with the IP address of one server"
        )
    try:
        for pattern in (*catalog.zones, *dict(catalog.groups)):
            read_pattern(pattern)
    except ValueError as error:
        return str(error)
    return None


def _apply(draft: Draft, edit: Edit[Catalog]) -> Refused | None:
    """Create, replace or delete a catalog with its zone; ``update_members`` fills it.

    ``force`` allows patterns that match no zone or remove most members, and deleting a catalog that has members.
    """
    name = edit.key
    if edit.after is None:
        return _delete(draft, edit)
    if edit.before is None and (refusal := _name_problem(draft, name)):
        return refusal
    draft.catalogs[name] = edit.force
    draft.writable.add(name)
    store(draft, edit)
    if edit.before is None:
        serial = draft.entry.at_ms // 1000 % MODULUS  # secondaries may have a former catalog of this name
        draft.put_zone(
            new_zone(name, [*apex_rrsets(name, _SETTINGS), version_rrset(name)], draft.index, serial)
        )
    return None


def _name_problem(draft: Draft, name: Name) -> Refused | None:
    if name in draft.state.zones:
        return draft.refused(
            "conflict", f"{format_name(name)} is already a zone", "choose another name, such as catalog.invalid"
        )
    return shadow_problem(draft, name)


def _delete(draft: Draft, edit: Edit[Catalog]) -> Refused | None:
    """Delete a catalog; its members stay zones of the cluster."""
    name = edit.key
    count = len(members_of(draft.state, name))
    if count and not edit.force:
        detail = f"{format_name(name)} lists {pluralize(count, 'zone')}, which secondaries may delete with it"
        return draft.refused("conflict", detail, f"qdns catalog delete {quote_word(format_name(name))} --force")
    draft.drop_zone(name)
    draft.catalogs[name] = True
    store(draft, edit)
    return None


CATALOG = Kind(
    name="catalog",
    noun="catalog",
    spec=Catalog,
    table="catalogs",
    count_max=CATALOGS_MAX,
    list_command="qdns catalog list",
    path="/v1/catalogs",
    describe=lambda catalog: f"zones {' '.join(catalog.zones)}",
    event_values=lambda catalog: {"zones": " ".join(catalog.zones)},
    problem=catalog_problem,
    apply=_apply,
    force_put="allow patterns that match no zone or remove most members",
    force_delete="delete it although it has members",
    read_scope="read",
    write_scope="cluster:admin",
    is_zone=True,
    deletion_warning="secondaries may delete its members",
    in_file=True,
)


def update_members(draft: Draft) -> Refused | None:
    """Update the catalogs for the zones that an entry created or deleted.

    If the entry changed a catalog, all zones are checked.
    """
    state = draft.state
    if not state.catalogs or not (draft.created or draft.deleted or draft.catalogs):
        return None

    owners: Owners = {}
    for name in sorted({*draft.created, *draft.deleted, *(state.zones if draft.catalogs else ())}):
        charge(5 + sum(len(row.spec.zones) for row in state.catalogs.values()))
        selecting = _selecting(state, name)
        if len(selecting) > 1:
            both = " and ".join(sorted(format_name(change.name) for change in selecting))
            hint = f"add the pattern !{format_name(name)} to one of them"
            return draft.refused("conflict", f"{format_name(name)} would be in the catalogs {both}", hint)
        owners[name] = selecting[0] if selecting else None

    # New zones are in no catalog yet, so their cost does not grow with the number of members.
    reread = sorted(state.catalogs) if draft.catalogs or draft.deleted else []
    labels: dict[Name, bytes] = {}
    changes: dict[Name, list[Replacement]] = {}
    for name in reread:
        members = members_of(state, name)
        error = _selection_problem(draft, state.catalogs[name].spec, members, owners)
        if error:
            return error
        labels |= {member: label for member, label in members.items() if member not in draft.deleted}
        if leaving := _leaving_records(draft, name, owners):
            changes[name] = leaving  # first: secondaries must see a move here before they see the new catalog

    for name, owner in owners.items():
        if owner is not None:
            label = labels.get(name) or new_label(name, draft.index)
            changes.setdefault(owner.name, []).extend(
                member_records(owner.name, label, name, owner.group_of(name))
            )

    for name, records in changes.items():
        zone = state.zones[name]
        draft.writable.add(name)
        draft.change_zone(
            zone, [record for record in records if record.rrset != zone.get(record.name, record.type)]
        )
    return None


def _leaving_records(draft: Draft, catalog: Name, owners: Owners) -> list[Replacement]:
    """Return the record changes for the members that leave a catalog.

    A member that has moved stays listed, with a pointer to its new catalog, until the old catalog is put again.
    """
    zone = draft.state.zones[catalog]
    records: list[Replacement] = []
    members = sorted((name, label) for name, label in iter_members(zone) if name in owners)
    for name, label in members:
        owner = None if name in draft.deleted else owners[name]
        if owner is None or (catalog in draft.catalogs and new_owner(zone, label) == owner.name):
            records += member_records(catalog, label, None)
        elif owner.name != catalog:
            records += member_records(catalog, label, name, owner.group_of(name), owner.name)
    return records


def _selection_problem(
    draft: Draft, catalog: Catalog, before: Collection[Name], owners: Owners
) -> Refused | None:
    """Refuse patterns that look like a mistake, unless the command forces them."""
    if draft.catalogs.get(catalog.name, True):
        return None
    text = format_name(catalog.name)
    lost = sum(owners[name] is None and name not in draft.deleted for name in before)
    if 2 * lost > len(before):
        detail = f"secondaries would delete {lost} of {pluralize(len(before), 'zone')} of {text}"
        return draft.refused("conflict", detail, "check the patterns, or use qdns catalog set with --force")
    if catalog.name in draft.created and "*" not in catalog.zones and catalog not in owners.values():
        detail = f"the patterns of {text} match no zone: {' '.join(catalog.zones)}"
        return draft.refused("invalid", detail, "check the patterns, or use qdns catalog create with --force")
    return None
