"""The zones as each client class sees them, and the queries whose answers differ by class.

The zone of a class is not stored: its few other names are made when they are looked up. Class 0 are all other clients.
"""

import ipaddress
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from functools import lru_cache
from itertools import chain

import msgspec
from immutables import Map

from node.dns.lookup import STEPS_MAX, zone_for
from node.dns.tree_walk import NameStatus, VaryingNode, enabled_rrset, locate, signatures
from node.state.audit import changed_keys
from node.state.class_types import ClassRRset, ClassState
from node.state.classes import compile_stack, healthy_sites, zone_conflict
from node.state.state import ServiceState, State
from node.zone.class_map import make_stack
from node.zone.keys import Keyring, ZoneKey
from node.zone.name import NAME_BYTES_MAX, Name, iter_ancestors, parent
from node.zone.name_tree import NO_NODE, NameNode
from node.zone.rrset import AAAA, ANY, CNAME, DNAME, RRSIG, SOA, A, RRset, make_rrset
from node.zone.signer import sign_like
from node.zone.zone import Zone

Key = tuple[Name, Name]
"""Zone and name."""
Zones = Mapping[Name, Zone]
_NO_LAYERS = make_stack(())


@dataclass(frozen=True, slots=True)
class Sites:
    """The healthy addresses of a service by site, and the sites that this node prefers; None if the class decides."""

    rdatas: Mapping[str, frozenset[bytes]]
    order: tuple[str, ...] | None


@dataclass(frozen=True, slots=True, eq=False)
class ClassView:
    """All that answers need to know about classes. Classes are numbers here."""

    stack: bytes = _NO_LAYERS
    """The classes of all addresses; see ``node.zone.class_map``."""
    numbers: Mapping[str, int] = field(default_factory=dict)
    orders: Mapping[int, tuple[str, ...]] = field(default_factory=dict)
    """The sites of each class that has some, the nearest first."""
    rrsets: Mapping[Name, tuple[ClassRRset, ...]] = field(default_factory=dict)
    below: Mapping[Key, set[int]] = field(default_factory=dict)
    """The classes that have records at or below a name."""
    services: Mapping[Key, Sites] = field(default_factory=dict)
    keys: Mapping[Name, tuple[ZoneKey, ...]] = field(default_factory=dict)
    """Of those zones above that the cluster signs."""
    keyring: Keyring | None = None
    """None keeps the signatures of the zone, for explanations."""

    def __bool__(self) -> bool:
        """Say whether any answer differs from the zones."""
        return bool(self.below or self.services)

    def __contains__(self, key: Key) -> bool:
        return key in self.below or key in self.services

    def zones_for(self, zones: Zones, number: int) -> Zones:
        """Return the zones of a class, for lookups only."""
        return _ClassZones(self, zones, number) if self else zones

    def zone_for(self, zone: Zone, number: int) -> Zone:
        """Return one of them."""
        return msgspec.structs.replace(zone, nodes=_ClassNodes(self, zone, number))

    def changed_since(self, old: "ClassView") -> set[Key]:
        """Return the names that may look different to a class now, although their zones are the same."""
        keys = changed_keys(old.below, self.below) | changed_keys(old.services, self.services)
        for name in changed_keys(old.rrsets, self.rrsets):
            keys.update((each.zone, name) for view in (old, self) for each in view.rrsets.get(name, ()))
        if old.orders != self.orders:
            keys.update(self.services)
        if zones := changed_keys(old.keys, self.keys):
            keys.update(key for key in (*self.below, *self.services) if key[0] in zones)
        if any(self.numbers.get(name, number) != number for name, number in old.numbers.items()):
            keys.update(self.below)
        return keys

    def own_types(self, zone: Name, name: Name) -> dict[int, set[int]]:
        """Return the classes that have other records at a name, by type."""
        sites = self.services.get((zone, name))
        is_nearest = sites is not None and sites.order is None and self.orders
        found = {type_: set(self.orders) for type_ in (A, AAAA) if is_nearest}
        for each in self.rrsets.get(name, ()):
            if each.zone == zone:
                found.setdefault(each.rrset.type, set()).add(self.numbers[each.class_name])
        return found

    def creating(self, zone: Zone, name: Name) -> set[int]:
        """Return the classes for which a name exists that the zone does not have."""
        found = self.below.get((zone.name, name))
        if not found or zone.name in self.keys or (zone.node(zone.name) or NO_NODE).get(RRSIG):
            return set()
        return found

    def differing(self, zones: Zones, name: Name, type_: int) -> set[int]:
        """Return the classes whose answer to a query may differ from that for class 0; after an alias, for any type."""
        found: set[int] = set()
        for _ in range(STEPS_MAX + 1 if self else 0):
            zone = zone_for(zones, name, type_)
            if zone is None or enabled_rrset(zone.node(zone.name), SOA) is None:
                break
            place = locate(zone, name, type_)
            if place.status is NameStatus.CUT:
                break
            if place.status in (NameStatus.WILDCARD, NameStatus.MISSING):
                found |= self.creating(
                    zone, next(each for each in iter_ancestors(name) if parent(each) == place.encloser)
                )
            if place.status is NameStatus.MISSING:
                return found | self.creating(zone, Name(b"\x01*" + place.encloser))
            is_dname = place.status is NameStatus.DNAME
            alias = enabled_rrset(place.node, DNAME if is_dname else CNAME)
            own = {} if is_dname else self.own_types(zone.name, place.owner)
            if alias or type_ == ANY or type_ in own or CNAME in own:
                found.update(*own.values())
            if alias is None:
                break
            name, type_ = Name((name[: -len(place.owner)] if is_dname else b"") + alias.rdatas[0].lower()), ANY
            if len(name) > NAME_BYTES_MAX:
                break
        return found

    def nearest_site(self, zone: Name, rrset: RRset, number: int) -> str | None:
        """Return the first site of a class that has a healthy one of a service's addresses, or None."""
        sites = self.services[zone, rrset.name]
        order = self.orders.get(number, ()) if sites.order is None else sites.order
        return next(
            (each for each in order if not sites.rdatas.get(each, frozenset()).isdisjoint(rrset.rdatas)), None
        )


@dataclass(frozen=True, slots=True)
class _ClassZones(Mapping[Name, Zone]):
    view: ClassView
    zones: Zones
    number: int

    def __getitem__(self, name: Name) -> Zone:
        return self.view.zone_for(self.zones[name], self.number)

    def __contains__(self, name: object) -> bool:
        return name in self.zones

    def __iter__(self) -> Iterator[Name]:
        return iter(self.zones)

    def __len__(self) -> int:
        return len(self.zones)


class _ClassNodes:
    """Stands for ``Zone.nodes``."""

    def __init__(self, view: ClassView, zone: Zone, number: int) -> None:
        self._view, self._zone, self._number = view, zone, number
        self._made: dict[Name, NameNode | None] = {}

    def get(self, name: Name) -> NameNode | None:
        if (self._zone.name, name) not in self._view:
            return self._zone.node(name)
        if name not in self._made:
            self._made[name] = self._make(name)
        return self._made[name]

    def _make(self, name: Name) -> NameNode | None:
        view, zone = self._view, self._zone
        node = zone.node(name) or NO_NODE
        is_varying = bool(view.own_types(zone.name, name) if node.is_visible else view.creating(zone, name))
        own = {each.type: each for each in self._iter_own(node, name)}
        if not is_varying and not own:
            return zone.node(name)
        rrsets = {each.type: each for each in node.rrsets} | own
        if own and RRSIG in rrsets and zone.name in view.keys:
            rrsets[RRSIG] = self._sign(node, rrsets[RRSIG], own)
        exists = int(node.is_visible or self._number in view.creating(zone, name))
        fields = tuple(rrsets[each] for each in sorted(rrsets)), node.children, node.index, exists
        return VaryingNode(*fields, common=node) if is_varying else NameNode(*fields)

    def _iter_own(self, node: NameNode, name: Name) -> Iterator[RRset]:
        """Yield the addresses of the nearest site, then the records of the class, which come before them."""
        view, apex = self._view, self._zone.name
        sites = view.services.get((apex, name))
        for rrset in node.plain:
            if sites and rrset.type in (A, AAAA) and (site := view.nearest_site(apex, rrset, self._number)):
                yield make_rrset(
                    name, rrset.type, rrset.ttl, list(sites.rdatas[site].intersection(rrset.rdatas))
                )
        for each in view.rrsets.get(name, ()):
            is_own = each.zone == apex and view.numbers[each.class_name] == self._number
            if is_own and not zone_conflict(self._zone, each.rrset, has_keys=apex in view.keys):
                # A change of keys waits for the TTLs in the zone, so no signature may be cached for longer.
                common = node.get(each.rrset.type) if apex in view.keys else None
                yield msgspec.structs.replace(each.rrset, ttl=min(each.rrset.ttl, (common or each.rrset).ttl))

    def _sign(self, node: NameNode, signed: RRset, own: Mapping[int, RRset]) -> RRset:
        """Sign RRsets with the keys and times of those that they replace: so they are renewed with them."""
        apex, keyring = self._zone.name, self._view.keyring
        if keyring is None:
            return signed
        keys = self._view.keys[apex]
        rdatas = [each for each in signed.rdatas if int.from_bytes(each[:2]) not in own]
        for rrset in own.values():
            for model in (rdata for each in signatures(node, rrset) for rdata in each.rdatas):
                key = next((each for each in keys if each.tag == int.from_bytes(model[16:18])), keys[0])
                rdatas.append(sign_like(model, rrset, apex, key, keyring.signer(apex, key, is_cached=True)))
        return make_rrset(signed.name, RRSIG, signed.ttl, rdatas)


NO_CLASSES = ClassView()


class ClassViews:
    """Makes the view of one node from each State; the same object while nothing in it changes."""

    def __init__(self, node: str = "", keyring: Keyring | None = None) -> None:
        self._node = node
        self._state = State()
        self._view = ClassView(keyring=keyring)

    def of(self, state: State) -> ClassView:
        before, view = self._state, self._view
        if before.classes is not state.classes or before.class_maps is not state.class_maps:
            view = replace(
                view,
                stack=compile_stack(state.classes, state.class_maps),
                numbers={name: each.number for name, each in state.classes.items()},
                orders={each.number: each.spec.sites for each in state.classes.values() if each.spec.sites},
            )
        if before.class_rrsets is not state.class_rrsets:
            view = replace(
                view, rrsets=state.class_rrsets, below=_classes_below(state.classes, state.class_rrsets)
            )
        has_same_nodes = before.members is state.members and before.learners is state.learners
        if before.services is not state.services or not has_same_nodes:
            services = self._services(state, before.services if has_same_nodes else {})
            view = view if services == view.services else replace(view, services=services)
        if before.signing is not state.signing or view is not self._view:
            zones = {zone for zone, _ in (*view.below, *view.services)}
            keys = {zone: state.signing[zone].keys for zone in zones if zone in state.signing}
            view = view if keys == view.keys else replace(view, keys=keys)
        self._state, self._view = state, view
        return view

    def _services(self, state: State, known: Mapping[Name, ServiceState]) -> dict[Key, Sites]:
        members = (*state.members, *(each.member for each in state.learners))
        own = tuple(each.site for each in members if each.name == self._node)
        return {
            (each.service.zone, fqdn): self._view.services[each.service.zone, fqdn]
            if known.get(fqdn) is each
            else _sites(each, own)
            for fqdn, each in state.services.items()
            if each.service.selection in ("site", "nearest")
        }


def _sites(known: ServiceState, own: tuple[str, ...]) -> Sites:
    rdatas = {
        site: frozenset(ipaddress.ip_address(each).packed for each in addresses)
        for site, addresses in healthy_sites(known).items()
    }
    return Sites(rdatas, own if known.service.selection == "site" else None)


@lru_cache(maxsize=2)
def _classes_below(
    classes: "Map[str, ClassState]", rrsets: "Map[Name, tuple[ClassRRset, ...]]"
) -> dict[Key, set[int]]:
    below: dict[Key, set[int]] = {}
    for each in chain.from_iterable(rrsets.values()):
        name, number = each.rrset.name, classes[each.class_name].number
        while number not in (numbers := below.setdefault((each.zone, name), set())):
            numbers.add(number)
            name = name if name == each.zone else parent(name)
    return below
