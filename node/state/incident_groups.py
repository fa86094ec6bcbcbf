"""Group the faults that have one cause. It is a view of the State; no log entry runs it.

Faults belong together if they share a server, a service or a site. A server counts with all its services and sites,
because they notice its failure one by one.
"""

from collections import defaultdict
from collections.abc import Collection, Hashable, Iterable, Mapping, Sequence
from functools import cached_property

from node.state.endpoints import iter_endpoints
from node.state.incident_faults import FAULT_ID_BYTES, Fault
from node.state.state import ServiceState, State

_Link = Hashable
"""What faults can share: the name of a service, the key of a server, or a pair of "site" and a site."""
_Unit = Hashable
"""Stands for faults that always belong together: the key of their server, or the top of the tree that is down."""


class Places:
    """Finds where a server is in use. It reads all services only once, so the filters of a State should share it."""

    def __init__(self, state: State) -> None:
        self.state = state

    @cached_property
    def _services(self) -> dict[_Unit, list[ServiceState]]:
        by_server: dict[_Unit, list[ServiceState]] = defaultdict(list)
        for stored in self.state.services.values():
            for key, _ in stored.endpoints:
                by_server[key].append(stored)
        return by_server

    def add_to(self, links: Mapping[_Unit, set[_Link]]) -> None:
        """Add to the links of each server all the services and sites that have it."""
        services = {stored.service.fqdn: stored for unit in links for stored in self._services.get(unit, ())}
        for fqdn, stored in services.items():
            for endpoint, _ in iter_endpoints(stored):
                if endpoint.key in links:
                    links[endpoint.key].add(fqdn)
                    if endpoint.site:
                        links[endpoint.key].add(("site", endpoint.site))


def group_faults(
    state: State,
    faults: Sequence[Fault],
    open_groups: Sequence[Sequence[Fault]] = (),
    places: Places | None = None,
) -> list[list[Fault]]:
    """Return the faults in groups, in time linear in the faults and in what they affect.

    The result begins with one list for each of the ``open_groups``, with the faults that join it. It may be empty.
    A fault that fits several joins the first one.
    """
    # The usual cases need no look at all services.
    if not faults:
        return [[] for _ in open_groups]
    if not open_groups and len({tree.top for fault in faults for tree in fault.trees}) == 1:
        return [sorted(faults, key=lambda fault: fault.key)]

    links = _find_links([*faults, *(fault for group in open_groups for fault in group)])
    (places or Places(state)).add_to(links)
    waiting: dict[_Unit, list[Fault]] = defaultdict(list)
    for fault in faults:
        waiting[_unit_of(fault)].append(fault)
    units_by_link: dict[_Link, list[_Unit]] = defaultdict(list)
    for unit in waiting:
        for link in links[unit]:
            units_by_link[link].append(unit)

    def collect(first_units: Iterable[_Unit]) -> list[Fault]:
        """Take all waiting faults that these units lead to. Each link is followed only once."""
        group: list[Fault] = []
        units = list(first_units)
        for unit in units:
            group += waiting.pop(unit, ())
            for link in links.pop(unit, ()):
                units += units_by_link.pop(link, ())
        return sorted(group, key=lambda fault: fault.key)

    groups = [collect(map(_unit_of, group)) for group in open_groups]
    return groups + [collect([unit]) for unit in list(waiting) if unit in waiting]


def pack_ids(faults: Iterable[Fault]) -> bytes:
    """Return the IDs of the faults, as an ``Incident`` stores them."""
    return b"".join(sorted(fault.id for fault in faults))


def unpack_ids(packed: bytes) -> list[bytes]:
    """Return the IDs that ``pack_ids`` has packed."""
    return [packed[start : start + FAULT_ID_BYTES] for start in range(0, len(packed), FAULT_ID_BYTES)]


def _unit_of(fault: Fault) -> _Unit:
    return fault.server or fault.trees[0].top


def _find_links(faults: Collection[Fault]) -> dict[_Unit, set[_Link]]:
    links: dict[_Unit, set[_Link]] = {}
    for fault in faults:
        unit = _unit_of(fault)
        if fault.server:
            links.setdefault(unit, {unit}).update(tree.top for tree in fault.trees)
        elif unit not in links:
            links[unit] = {unit, *(server.key for server in fault.trees[0].servers)}
    return links
