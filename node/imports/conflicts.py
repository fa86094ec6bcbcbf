"""Finds what an import would break in the cluster, apart from the records that it replaces.

A client has one class for all zones. So an import can change a class that other zones use, and their classes can take
clients from its own. Example: an office has a class without sites, so its clients get all sites of an imported service.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence

from node.health.service import Service
from node.state.apply.classes import CLASS, iter_class_rrsets
from node.state.model.class_types import ClientClass
from node.state.state import ServiceState, State
from node.zone.name import Name, format_name
from node.zone.serial import MODULUS

MARK = "imported"
"""The tag of the endpoints that an import has written."""
SERIAL_LAG_MAX = 2**24
"""How far a secondary's serial may be behind during an import: 194 days of ``unixtime``, or 16 years of ``date``."""


def iter_serial_conflicts(present: int | None, wanted: int | None) -> Iterator[str]:
    """Yield a conflict if the serial of a file is nearly 2^31 ahead of the zone's.

    Only a serial that is less than 2^31 ahead counts as newer (RFC 1982 sections 3.2 and 7). After a step from 10 to
    2^31 + 9, a secondary at 9 ignores the zone. So does one at 10, if the zone changes again before its transfer.
    """
    if present is None or wanted is None:
        return
    if MODULUS // 2 - SERIAL_LAG_MAX < (wanted - present) % MODULUS <= MODULUS // 2:
        yield (
            f"the serial {wanted} is so far ahead of {present} that secondaries may mistake it for an older one; "
            f"first import the zone with the serial {(present + MODULUS // 4) % MODULUS}, and wait for their transfers"
        )


def iter_service_conflicts(
    present: Sequence[ServiceState], wanted: Mapping[Name, Service], obsolete: Collection[Name]
) -> Iterator[str]:
    """Yield the services and overrides of operators that an import of their zone would end."""
    addresses = {endpoint.key for service in wanted.values() for endpoint in service.endpoints}
    for stored in present:
        fqdn = stored.service.fqdn
        if fqdn not in wanted and fqdn not in obsolete:
            continue
        if not any(MARK in endpoint.tags for endpoint in stored.service.endpoints):
            yield f"the service {format_name(fqdn)}, which no import created, would be replaced"
        kept = set() if fqdn in obsolete else {endpoint.key for endpoint in wanted[fqdn].endpoints}
        for address, override in stored.overrides:
            if override.kind != "up" and address in addresses and address not in kept:
                yield f"{format_name(fqdn)}/{address} was withdrawn by an operator, and would be published again"


class ClassConflicts:
    """Compares the classes of an import with the others. ``zones`` are all zones of the import."""

    def __init__(self, state: State, zones: Collection[Name]) -> None:
        self._state = state
        self._users = _find_users(state, zones)
        self._in_maps = {name for loaded in state.class_maps.values() for name in loaded.classes}
        self._results: dict[tuple[str, ...], list[str]] = {}
        """Cache of conflicts by class names, because hundreds of zones may need the same classes."""

    def find(self, classes: Sequence[ClientClass]) -> list[str]:
        """Return one conflict for each class that is incompatible with the classes of a zone."""
        key = tuple(spec.name for spec in classes)
        if key not in self._results:
            conflicts = dict((*self._iter_rivals(classes), *self._iter_damaged(classes))) if classes else {}
            self._results[key] = [conflicts[name] for name in sorted(conflicts)]
        return self._results[key]

    def _iter_damaged(self, classes: Sequence[ClientClass]) -> Iterator[tuple[str, str]]:
        """Yield the classes that others use, and that would change."""
        for spec in classes:
            present = CLASS.find(self._state, spec.name)
            if present not in (None, spec) and spec.name in self._users:
                yield spec.name, f"the class {spec.name} would change, but {self._users[spec.name]} uses it"

    def _iter_rivals(self, classes: Sequence[ClientClass]) -> Iterator[tuple[str, str]]:
        """Yield the classes whose clients would not get the answers of the imported zone."""
        names = {spec.name for spec in classes}
        sites = {site for spec in classes for site in spec.sites}
        needs_maps = any(spec.sites and not spec.networks for spec in classes)
        for name, row in self._state.classes.items():
            if name in names or not sites.isdisjoint(row.spec.sites):
                continue
            if needs_maps and (row.spec.networks or name in self._in_maps):
                yield name, f"the class {name} has none of the zone's sites, so its clients would get all sites"


def _find_users(state: State, zones: Collection[Name]) -> dict[str, str]:
    """Return a name that depends on each class. What the import replaces does not count."""
    users = {row.class_name: format_name(row.rrset.name) for row in iter_class_rrsets(state)}
    by_site = {}
    for stored in state.services.values():
        service = stored.service
        for endpoint in service.endpoints if service.prefer == "nearest" else ():
            if service.zone not in zones or MARK not in endpoint.tags:
                by_site[endpoint.site] = format_name(service.fqdn)
    for name, class_state in state.classes.items():
        for site in by_site.keys() & class_state.spec.sites:
            users[name] = by_site[site]
    return users
