"""Computes the RRsets that a push target should hold, from the replicated State alone.

Other writers may have records at the same name. So a desired RRset lists the rdatas to publish, and the rdatas known to
be ours, which may be removed.

1. A plan's number is the log index of the latest change that affects the target. So all nodes give the same number to
   the same contents, and unrelated log entries do not outdate a target.
2. A record that we have removed stays in the plan as ours, until a report says that the target has lost it.
3. A target with ``records = "all"`` gets whole zones, unless they have more than ``RRSETS_MAX`` RRsets.
4. Each target gets the published records of the services and ALIAS records in its zones. Withdrawn ones are still ours.

If several rules give an RRset its records, the last one wins. For example, a service has the endpoints A and B, of
which B is down, and C was just deleted. Its desired RRset publishes A, and owns A, B (rule 4) and C (rule 2).

These functions do not change the State or contact the target, and any thread may call them.
"""

import weakref
from collections.abc import Collection, Iterator

import msgspec

from node.health import selection
from node.state.apply.health_evaluation import owned_values
from node.state.apply.push_targets import TARGET
from node.state.model.command_types import Target
from node.state.publishers import iter_publishers, record_values
from node.state.state import Delivery, Publisher, ServiceState, State
from node.state.zone_queries import is_catalog
from node.zone.dnssec.signer import SIGNING_TYPES
from node.zone.name import Name, iter_ancestors
from node.zone.name_tree import split_trees
from node.zone.rrset import ALIAS, DNAME, NS, RRset, served_rrset
from node.zone.zone import Zone

Key = tuple[Name, int]
"""The name and type of an RRset."""
_RemovedRdatas = dict[Name, dict[Key, set[bytes]]]
"""The rdatas that a target has yet to lose, by zone and RRset."""

RRSETS_MAX = 100_000
"""Maximum number of RRsets in a zone that is pushed; larger zones need zone transfers."""


class DesiredRRset(msgspec.Struct, frozen=True):
    """The records to publish at one name and type. If there are none, our records are removed from the target."""

    name: Name
    type: int
    ttl: int
    rdatas: tuple[bytes, ...]
    owned: tuple[bytes, ...] = ()
    """Rdatas that we publish or have published."""

    @property
    def key(self) -> Key:
        return self.name, self.type


class ZonePlan(msgspec.Struct, frozen=True):
    """The desired RRsets of one zone, sorted by name and type."""

    zone: Name
    rrsets: tuple[DesiredRRset, ...]


def latest_change_index(state: State, target: Target) -> int:
    """Return the log index of the latest change that affects the target (rule 1); at least the delivered one."""
    delivery = state.deliveries.get(target.name, Delivery())
    indexes = [delivery.applied_index, delivery.refresh_index, TARGET.index_of(state, target.name)]
    return max(*indexes, *(index for _, index in change_indexes(state, target)))


def change_indexes(state: State, target: Target) -> list[tuple[Name, int]]:
    """Return zone and latest log index of each removed record, publisher and whole zone that the target gets."""
    delivery = state.deliveries.get(target.name, Delivery())
    indexes = [(record.zone, record.index) for record in delivery.removed_records]
    indexes += [(publisher.zone, publisher_change_index(publisher)) for publisher in _publishers(state, target)]
    indexes += [(zone.name, zone_change_index(zone)) for zone in _whole_zones(state, target)]
    return indexes


def latest_zone_changes(state: State, target: Target) -> dict[Name, int]:
    """Return the log index of the latest change in each of the target's zones, sorted by zone."""
    return dict(sorted(change_indexes(state, target)))


def publisher_change_index(publisher: Publisher) -> int:
    """Return the log index of the latest change that may affect the RRsets of a service or ALIAS."""
    endpoints = publisher.endpoints if isinstance(publisher, ServiceState) else ()
    return max(publisher.index, publisher.published_index, *(endpoint.index for _, endpoint in endpoints))


def zones_of(state: State, target: Target) -> tuple[Name, ...]:
    """Return the zones in which the target has, or may still have, records of ours."""
    zones = {publisher.zone for publisher in _publishers(state, target)}
    zones.update(zone.name for zone in _whole_zones(state, target))
    zones.update(record.zone for record in state.deliveries.get(target.name, Delivery()).removed_records)
    return tuple(sorted(zones))


def too_large(state: State, target: Target) -> tuple[Name, ...]:
    """Return the zones that have more RRsets than can be pushed."""
    return tuple(zone.name for zone in _whole_zones(state, target) if zone.rrset_count > RRSETS_MAX)


def desired_rrsets(
    state: State, target: Target, since: int = 0, again: Collection[Name] = (), zones: Collection[Name] = ()
) -> tuple[ZonePlan, ...]:
    """Return the desired RRsets by zone; with ``since``, at least those that have changed since that plan.

    ``again`` are names whose RRsets are always included. With ``zones``, the other zones are left out, and so are
    always those that are too large.
    """

    def is_wanted(zone: Name) -> bool:
        return not zones or zone in zones

    removed: _RemovedRdatas = {}
    names = set(again)
    for record in state.deliveries.get(target.name, Delivery()).removed_records:
        if not is_wanted(record.zone):
            continue
        if record.index:  # the records of a deleted zone have the index 0, and stay on the target
            removed.setdefault(record.zone, {}).setdefault((record.name, record.type), set()).add(record.rdata)
        if record.index > since:
            names.add(record.name)

    rrsets = _rrsets_after_removal(state, target, removed, names)
    for zone in _whole_zones(state, target):  # rule 3
        if is_wanted(zone.name) and zone.rrset_count <= RRSETS_MAX:
            rrsets.setdefault(zone.name, {}).update(_zone_rrsets(state, target, zone, since, names))
    for publisher in _publishers(state, target):  # rule 4
        is_due = publisher_change_index(publisher) > since or publisher.definition.fqdn in names
        if is_due and is_wanted(publisher.zone):
            published = {desired.key: desired for desired in _publisher_rrsets(publisher, target)}
            rrsets.setdefault(publisher.zone, {}).update(published)

    plans = []
    for apex, by_key in sorted(rrsets.items()):
        removed_in_zone = removed.get(apex, {})
        in_order = tuple(_with_removed(by_key[key], removed_in_zone.get(key)) for key in sorted(by_key))
        plans.append(ZonePlan(apex, in_order))
    return tuple(plans)


def _rrsets_after_removal(
    state: State, target: Target, removed: _RemovedRdatas, names: Collection[Name]
) -> dict[Name, dict[Key, DesiredRRset]]:
    """Return by zone the RRsets at these names that have lost records (rule 2). They may have others by now."""
    gets_plain_records = target.records == "all" or target.ownership == "name"
    rrsets: dict[Name, dict[Key, DesiredRRset]] = {}
    for apex, keys in removed.items():
        zone = state.zones.get(apex) if gets_plain_records else None
        for key in keys:
            name, type_ = key
            if name in names and not target.leaves_out(apex, name, type_):
                present = None if zone is None else zone.get(name, type_)
                rrsets.setdefault(apex, {})[key] = _desired_rrset(present, key)
    return rrsets


def _with_removed(desired: DesiredRRset, removed: set[bytes] | None) -> DesiredRRset:
    """Mark records that we have removed as ours, so that the target loses them, too (rule 2)."""
    if not removed:
        return desired
    return msgspec.structs.replace(desired, owned=tuple(sorted(removed.union(desired.owned))))


# --- services and ALIAS records -------------------------------------------------------------------


def _publishers(state: State, target: Target) -> Iterator[Publisher]:
    listed = frozenset(target.zones)  # ``Target.covers`` would search the list for each of thousands
    for _, publisher in iter_publishers(state):
        if not listed or publisher.zone in listed:
            yield publisher


def _publisher_rrsets(publisher: Publisher, target: Target) -> Iterator[DesiredRRset]:
    definition = publisher.definition
    rrsets = {
        rrset.type: rrset.rdatas
        for rrset in selection.address_rrsets(definition, record_values(publisher), publisher.ttl)
    }

    owned: dict[int, list[bytes]] = {}
    if target.ownership == "name":
        owned = {type_: [] for type_ in selection.managed_types(definition)}
    for type_, rdata in sorted(map(selection.record_of, owned_values(publisher))):
        owned.setdefault(type_, []).append(rdata)

    for type_, rdatas in owned.items():
        yield DesiredRRset(
            name=definition.fqdn,
            type=type_,
            ttl=publisher.ttl,
            rdatas=rrsets.get(type_, ()),
            owned=tuple(rdatas),
        )


# --- whole zones ----------------------------------------------------------------------------------


def _whole_zones(state: State, target: Target) -> Iterator[Zone]:
    if target.records == "all":
        for name in dict.fromkeys(target.zones) or state.zones:
            if name in state.zones and not is_catalog(state, name):
                yield state.zones[name]


_newest_indexes: dict[int, int] = {}
"""Cached results of ``zone_change_index``, kept as long as a zone's map of names exists.

The key is the ``id`` of that map, because hashing it would visit every name.
"""


def zone_change_index(zone: Zone) -> int:
    """Return the log index of the zone's latest change; without a history, of its newest node."""
    if zone.history:
        return zone.history[-1].index
    # A zone lacks its history after a large import, and the pusher asks again after each change of any zone.
    tree = split_trees(zone.nodes)[0]
    index = _newest_indexes.get(id(tree))
    if index is None:
        index = _newest_indexes[id(tree)] = max((node.index for node in zone.nodes.values()), default=0)
        weakref.finalize(tree, _newest_indexes.pop, id(tree), None)
    return index


def _zone_rrsets(
    state: State, target: Target, zone: Zone, since: int, again: Collection[Name]
) -> Iterator[tuple[Key, DesiredRRset]]:
    """Yield the RRsets that changed after ``since``, or all if the zone's history does not reach back.

    The target signs its zone itself, so it gets no records that the cluster made for that.
    """
    has_history = since > 0 and any(delta.index <= since for delta in zone.history)
    keys = _changed(zone, since, again) if has_history else _keys(zone)
    for key in keys:
        if key[1] == ALIAS or (zone.name in state.signing and key[1] in SIGNING_TYPES):
            continue
        if not target.leaves_out(zone.name, *key):
            yield key, _desired_rrset(zone.get(*key), key)


def _changed(zone: Zone, since: int, again: Collection[Name]) -> set[Key]:
    """Return the keys that changed after ``since`` and those at ``again``, with the delegations and DNAMEs above them.

    Among the desired RRsets, these count as ours, so the records that they hide are delivered, too.
    """
    changed: set[Key] = set()
    for delta in zone.history:
        if delta.index > since:
            changed.update((rrset.name, rrset.type) for rrset in delta.added)
    for name in again:
        node = zone.nodes.get(name)
        changed.update((name, rrset.type) for rrset in (node.rrsets if node is not None else ()))

    for name in {*again, *(name for name, _ in changed)}:
        for above in iter_ancestors(name):
            if zone.get(above, DNAME) is not None:
                changed.add((above, DNAME))
            if above == zone.name:
                break
            if zone.get(above, NS) is not None:
                changed.add((above, NS))
    return changed


def _desired_rrset(present: RRset | None, key: Key) -> DesiredRRset:
    if present is None:
        return DesiredRRset(*key, 0, ())
    present = served_rrset(present)
    if present.disabled:
        return DesiredRRset(*key, 0, (), owned=present.rdatas)
    return DesiredRRset(*key, present.ttl, present.rdatas)


def _keys(zone: Zone) -> set[Key]:
    keys: set[Key] = set()
    for node in zone.nodes.values():
        keys.update((rrset.name, rrset.type) for rrset in node.rrsets)
    return keys
