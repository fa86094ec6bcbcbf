"""The harms by which the nodes contradict a parent zone that they serve too.

The nodes answer from the closest zone. So resolvers that ask for the parent get the subzone's answers, wherever the
parent's delegation leads, and validate them with the parent's DS records.
"""

from collections.abc import Iterator
from itertools import product

from node.api.review.outcome import Advice, Intent, Outcome
from node.api.review.rrsets import iter_changed_rrsets
from node.dns.tree_walk import enabled_rrset
from node.state.apply.subzones import find_unsigned_servers, foreign_ds, format_servers
from node.state.delegations import is_own_delegation
from node.state.model.command import PutService, PutZone
from node.state.model.command_types import NoteDs, RollKey, SignZone, UnsignZone
from node.state.name_servers import name_servers_at, other_name_servers
from node.state.state import State
from node.state.zone_queries import is_read_only, is_served, parent_zone
from node.util.cancellation import until_cancelled
from node.util.shell import quote_word
from node.zone.dnssec.keys import is_ds_of
from node.zone.name import Name, format_name
from node.zone.rrset import ANY, CNAME, DNSKEY, DS, GENERATED_TYPES, KEY_TYPES, NS, NSEC3PARAM, SOA, RRset
from node.zone.zone import Zone

APEX_TYPES = GENERATED_TYPES | KEY_TYPES | {SOA, NS, NSEC3PARAM}
"""A new zone has these records by itself."""


def _served(zone: Zone, name: Name, type_: int) -> RRset | None:
    return enabled_rrset(zone.node(name), type_)


def _may_read(outcome: Outcome, *zones: Name) -> bool:
    return all(zone in outcome.visible.zones for zone in zones)


def _is_elsewhere(outcome: Outcome, state: State, name: Name) -> bool:
    """Return whether a delegation has only other servers. Beside ours, they may be the cluster's secondaries."""
    parent = parent_zone(state, name)
    if parent is None:
        return False
    others = other_name_servers(state, parent, name, outcome.node_hosts)
    return bool(others) and others.issuperset(name_servers_at(parent, name))


# --- delegation_overridden --------------------------------------------------------------------------


def creates_delegated_zone(intent: Intent) -> bool:
    """Return whether a new zone has a delegation already."""
    return any(_iter_delegated(intent))


def iter_overridden_warnings(outcome: Outcome) -> Iterator[str]:
    """Warn of the new zones without records whose delegation leads only to other servers."""
    after = outcome.after
    with_services = {step.service.zone for step in outcome.intent.steps if isinstance(step, PutService)}
    for name, old in _iter_delegated(outcome.intent):
        if not _may_read(outcome, name, old.name) or name in with_services:
            continue
        servers = name_servers_at(old, name)
        is_elsewhere = _is_elsewhere(outcome, outcome.before, name)
        is_kept = name_servers_at(after.zones[old.name], name) == servers
        if is_elsewhere and is_kept and is_served(after, name) and _is_empty(after.zones[name]):
            yield (
                f"{format_name(name)} is delegated to {format_servers(servers)}, but the nodes answer for it "
                "from the empty zone, so its names stop resolving; "
                "import its records instead, or use qdns zone follow"
            )


def _iter_delegated(intent: Intent) -> Iterator[tuple[Name, Zone]]:
    """Yield the new zones that a zone of the cluster has delegated so far, each with that parent."""
    for name in until_cancelled(sorted(intent.new_zones)):
        parent = parent_zone(intent.before, name)
        if parent is not None and name_servers_at(parent, name):
            yield name, parent


def _is_empty(zone: Zone) -> bool:
    """Return whether a zone has only what its creation gives it."""
    servers = name_servers_at(zone, zone.name)
    rrsets = (rrset for node in until_cancelled(zone.nodes.values()) for rrset in node.plain)
    return all(rrset.type in APEX_TYPES or rrset.name in servers for rrset in rrsets)


# --- delegation_lost --------------------------------------------------------------------------------


def deletes_delegated_zone(intent: Intent) -> bool:
    """Return whether a file or an undo deletes a zone with its delegation. The log refuses other such deletions."""
    return intent.is_planned and any(_iter_own_delegations(intent))


def iter_lost_delegation_warnings(outcome: Outcome) -> Iterator[str]:
    """Warn of the delegations to other servers that go with their zones."""
    before = outcome.before
    for name, parent in _iter_own_delegations(outcome.intent):
        if not _may_read(outcome, parent.name) and not outcome.intent.is_planned:
            continue  # the refusal of the log has said all that a customer needs to know
        if parent.name in outcome.after.zones:
            # A CNAME in place of the delegation was asked for, as by an undo.
            stays = any(_served(outcome.after.zones[parent.name], name, type_) for type_ in (NS, CNAME))
        else:  # the trial of a customer's file lacks the operator's zone
            stays = foreign_ds(before, _served(parent, name, DS)) is not None
        servers = format_servers(other_name_servers(before, parent, name, outcome.node_hosts))
        if servers and not stays:
            yield (
                f"the delegation of {format_name(name)} in {format_name(parent.name)} is deleted too, with any DS; "
                f"to keep the NS records for {servers}, give them another comment in the parent "
                "before you delete the zone, or add them again afterwards"
            )


def _iter_own_delegations(intent: Intent) -> Iterator[tuple[Name, Zone]]:
    """Yield the deleted zones whose delegation the cluster has written, each with its parent, if that stays."""
    before = intent.before
    for name in until_cancelled(sorted(intent.deleted_zones)):
        parent = parent_zone(before, name)
        if parent is None or parent.name in intent.deleted_zones or is_read_only(before, parent):
            continue
        if is_own_delegation(parent.get(name, NS), before.zones[name].get(name, NS)):
            yield name, parent


# --- ds_mismatch ------------------------------------------------------------------------------------


def touches_ds(intent: Intent) -> bool:
    """Return whether a write may change a subzone's DS records, or the keys and servers for them."""
    return bool(_find_subzones(intent))


def iter_ds_warnings(outcome: Outcome) -> Iterator[str]:
    """Warn of the subzones whose answers validating resolvers reject because of this write."""
    before = outcome.before
    after = outcome.after
    for name in until_cancelled(sorted(_find_subzones(outcome.intent))):
        parent = parent_zone(after, name)
        if parent is None or not _may_read(outcome, name, parent.name):
            continue
        child = format_name(name)
        above = format_name(parent.name)
        place = f"{child} in {above}"
        deletion = f"qdns record delete {quote_word(child)} DS --zone {quote_word(above)}"
        if is_read_only(after, parent):
            deletion = f"delete its DS where {above} is edited"
        if _is_bogus(after, name) and not _is_bogus(before, name):
            yield (
                f"no DS of {place} matches a key that the nodes serve for that zone, so validating resolvers "
                f"reject its answers until it is signed here; to turn DNSSEC off for it instead: {deletion}"
            )
            continue

        # A first DS is left out: only the operator adds one for other servers, if they are the cluster's secondaries.
        old_ds = _find_ds(before, name)
        if old_ds is None or not _has_only_own_ds(after, name):
            continue
        is_elsewhere = _is_elsewhere(outcome, after, name)
        if foreign_ds(before, old_ds) is None and (not is_elsewhere or _is_elsewhere(outcome, before, name)):
            continue
        if servers := find_unsigned_servers(after, parent, name, outcome.context.cluster.now_ms() // 1000):
            text = (
                f"only the cluster's DS is left for {place}, so resolvers that ask {format_servers(servers)} "
                f"reject the answers unless they have the cluster's key; to turn DNSSEC off there: {deletion}"
            )
            yield text if is_elsewhere else Advice(text)


def _find_subzones(intent: Intent) -> set[Name]:
    """Return the subzones that have or get a DS, if the write may change it, their delegation, or any keys."""
    before = intent.before
    written = set()
    zones = intent.new_zones.union(step.zone for step in intent.steps if isinstance(step, PutZone))
    signed = {step.zone for step in intent.steps if isinstance(step, SignZone | RollKey | UnsignZone | NoteDs)}
    for command in intent.commands:
        for apex, name, type_ in until_cancelled(iter_changed_rrsets(before.zones, command)):
            if type_ == DS:
                written.add(name)
            elif type_ == NS and name in before.zones:
                zones.add(name)
            elif type_ in (DNSKEY, ANY) and name == apex:
                signed.add(apex)
    if endings := tuple(signed):
        zones.update(name for name in until_cancelled(before.zones) if name.endswith(endings))
    ours = {name for name in written if name in before.zones or name in intent.new_zones}
    return ours.union(name for name in zones if _has_ds(before, name))


def _has_ds(state: State, name: Name) -> bool:
    parent = parent_zone(state, name)
    return parent is not None and _served(parent, name, DS) is not None


def _find_ds(state: State, name: Name) -> RRset | None:
    """Return the DS records with which resolvers validate a zone of the cluster. An unsigned parent has none."""
    parent = parent_zone(state, name)
    if parent is None or name not in state.zones or not is_served(state, name):
        return None
    is_signed = parent.name in state.signing or parent.is_signed
    return _served(parent, name, DS) if is_signed else None


def _is_bogus(state: State, name: Name) -> bool:
    ds = _find_ds(state, name)
    if ds is None:
        return False
    keys = _served(state.zones[name], name, DNSKEY)
    pairs = until_cancelled(product(keys.rdatas if keys else (), ds.rdatas))
    return not any(is_ds_of(name, key, rdata) for key, rdata in pairs)


def _has_only_own_ds(state: State, name: Name) -> bool:
    ds = _find_ds(state, name)
    return ds is not None and foreign_ds(state, ds) is None
