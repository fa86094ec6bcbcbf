"""Computes the RRsets that a push target should hold, from the replicated State alone.

A plan's number is the log index of the latest change that affects the target. So all nodes give the same number to the
same contents, and unrelated log entries do not outdate a target.

Other writers may have records at the same name. A desired RRset lists the rdatas to publish, and the rdatas known to be
ours, which may be removed. Others are kept, unless the target's ownership is ``name``.
"""

import ipaddress
from collections.abc import Collection, Iterable, Iterator

import msgspec

from node.health import selection
from node.state.command_types import Target
from node.state.push_targets import TARGET
from node.state.state import Delivery, ServiceState, State, is_catalog
from node.zone.name import Name, iter_ancestors
from node.zone.rrset import AAAA, NS, A, RRset
from node.zone.signer import SIGNING_TYPES
from node.zone.zone import Zone

Key = tuple[Name, int]

RRSETS_MAX = 100_000
"""Larger zones are not pushed; they need zone transfers."""

_FAMILIES = (A, AAAA)


class DesiredRRset(msgspec.Struct, frozen=True):
    """The records to publish at one name and type; none removes ours."""

    name: Name
    type: int
    ttl: int
    rdatas: tuple[bytes, ...]
    known: tuple[bytes, ...] = ()
    """Rdatas that we publish or have published."""

    @property
    def key(self) -> Key:

        return self.name, self.type


class ZonePlan(msgspec.Struct, frozen=True):
    """The desired RRsets of one zone, sorted by name and type."""

    zone: Name
    rrsets: tuple[DesiredRRset, ...]


def latest_change_index(state: State, target: Target) -> int:
    """Return the log index of the latest change that affects the target; at least the delivered one."""
    delivery = state.deliveries.get(target.name, Delivery())
    indexes = [delivery.applied_index, delivery.refresh_index, TARGET.index_of(state, target.name)]
    indexes += [each.index for each in delivery.removed_records]
    indexes += [service_change_index(each) for each in _services(state, target)]
    indexes += [zone_change_index(zone) for zone in _whole_zones(state, target)]
    return max(indexes)


def service_change_index(service_state: ServiceState) -> int:
    """Return the log index of the latest change that may affect the service's RRsets."""
    verdicts = (each.index for _, each in service_state.endpoints)
    return max(service_state.index, service_state.published_index, *verdicts, 0)


def zones_of(state: State, target: Target) -> tuple[Name, ...]:
    """Return the zones in which the target has, or may still have, records of ours."""
    zones = {each.service.zone for each in _services(state, target)}
    zones.update(zone.name for zone in _whole_zones(state, target))
    zones.update(each.zone for each in state.deliveries.get(target.name, Delivery()).removed_records)
    return tuple(sorted(zones))


def too_large(state: State, target: Target) -> tuple[Name, ...]:
    """Return the zones that have more RRsets than can be pushed."""
    return tuple(zone.name for zone in _whole_zones(state, target) if zone.rrset_count > RRSETS_MAX)


def desired_rrsets(
    state: State, target: Target, since: int = 0, again: Collection[Name] = ()
) -> tuple[ZonePlan, ...]:
    """Return the desired RRsets by zone; with ``since``, at least those that have changed since that plan.

    ``again`` are names whose RRsets are always included. Zones that are too large are left out.
    """
    removed: dict[Name, dict[Key, set[bytes]]] = {}
    names = set(again)
    for each in state.deliveries.get(target.name, Delivery()).removed_records:
        if each.index:
            removed.setdefault(each.zone, {}).setdefault((each.name, each.type), set()).add(each.rdata)
        if each.index > since:
            names.add(each.name)
    rrsets: dict[Name, dict[Key, DesiredRRset]] = {}
    for apex, keys in removed.items():
        zone = state.zones.get(apex) if target.records == "all" or target.ownership == "name" else None
        for key in keys:
            if key[0] in names and not target.leaves_out(apex, *key):  # the name may have other records by now
                rrsets.setdefault(apex, {})[key] = _desired_rrset(None if zone is None else zone.get(*key), key)
    for zone in _whole_zones(state, target):
        if zone.rrset_count <= RRSETS_MAX:
            rrsets.setdefault(zone.name, {}).update(_zone_rrsets(state, target, zone, since, names))
    for known in _services(state, target):
        if service_change_index(known) > since or known.service.fqdn in names:
            found = {desired.key: desired for desired in _service_rrsets(known, target)}
            rrsets.setdefault(known.service.zone, {}).update(found)
    return tuple(
        ZonePlan(apex, tuple(_with_known(keys[key], removed.get(apex, {}).get(key)) for key in sorted(keys)))
        for apex, keys in sorted(rrsets.items())
    )


def _with_known(desired: DesiredRRset, removed: set[bytes] | None) -> DesiredRRset:
    if not removed:
        return desired
    return msgspec.structs.replace(desired, known=tuple(sorted(removed.union(desired.known))))


# --- services -------------------------------------------------------------------------------------


def _services(state: State, target: Target) -> Iterator[ServiceState]:
    for each in state.services.values():
        if target.covers(each.service.zone):
            yield each


def _service_rrsets(each: ServiceState, target: Target) -> Iterator[DesiredRRset]:
    addresses = (*each.retired, *(address for address, _ in each.endpoints), *each.service.fallback)
    rrsets = {
        rrset.type: rrset.rdatas for rrset in selection.address_rrsets(each.service, each.published, each.ttl)
    }
    families = _families(addresses)
    for type_ in _FAMILIES:
        rdatas = rrsets.get(type_, ())
        if rdatas or families[type_] or target.ownership == "name":
            yield DesiredRRset(each.service.fqdn, type_, each.ttl, rdatas, families[type_])


def _families(addresses: Iterable[str]) -> dict[int, tuple[bytes, ...]]:
    found: dict[int, set[bytes]] = {A: set(), AAAA: set()}
    for text in addresses:
        address = ipaddress.ip_address(text)
        found[A if address.version == 4 else AAAA].add(address.packed)
    return {type_: tuple(sorted(rdatas)) for type_, rdatas in found.items()}


# --- whole zones ----------------------------------------------------------------------------------


def _whole_zones(state: State, target: Target) -> Iterator[Zone]:
    if target.records == "all":
        for zone in state.zones.values():
            if target.covers(zone.name) and not is_catalog(state, zone.name):
                yield zone


def zone_change_index(zone: Zone) -> int:
    """Return the log index of the zone's latest change; without a history, of its newest node."""
    if zone.history:
        return zone.history[-1].index
    return max((node.index for node in zone.nodes.values()), default=0)


def _zone_rrsets(
    state: State, target: Target, zone: Zone, since: int, again: Collection[Name]
) -> Iterator[tuple[Key, DesiredRRset]]:
    """Yield the RRsets that changed after ``since``, or all if the zone's history does not reach back.

    The target signs its zone itself, so it gets no records that the cluster made for that.
    """
    reaches = since > 0 and any(delta.index <= since for delta in zone.history)
    for key in _changed(zone, since, again) if reaches else _keys(zone):
        if zone.name in state.signing and key[1] in SIGNING_TYPES:
            continue
        if not target.leaves_out(zone.name, *key):
            yield key, _desired_rrset(zone.get(*key), key)


def _changed(zone: Zone, since: int, again: Collection[Name]) -> set[Key]:
    """Return the keys that changed after ``since`` and those at ``again``, with the delegations above them.

    With a delegation among them, the client knows that queries do not show the parent's records.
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
            if above == zone.name:
                break
            if zone.get(above, NS) is not None:
                changed.add((above, NS))
    return changed


def _desired_rrset(present: RRset | None, key: Key) -> DesiredRRset:
    if present is None:
        return DesiredRRset(*key, 0, ())
    return (
        DesiredRRset(*key, 0, (), present.rdatas)
        if present.disabled
        else DesiredRRset(*key, present.ttl, present.rdatas)
    )


def _keys(zone: Zone) -> set[Key]:
    return {(rrset.name, rrset.type) for node in zone.nodes.values() for rrset in node.rrsets}
