"""The services and client classes that ``qdns import`` brings with a zone.

An import marks its services, and a later import removes only marked ones. So it can turn a service back into records,
but does not delete what an operator has created.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from graphlib import CycleError, TopologicalSorter
from typing import Any

from msgspec.structs import replace

from node.health.service import HostName, Service, host_names
from node.imports.conflicts import MARK, iter_service_conflicts
from node.imports.errors import ImportRefused
from node.state import kinds
from node.state.apply.classes import CLASS
from node.state.changes.plan import PlanBuilder, TooManyDifferences
from node.state.changes.plan_difference import MayChange
from node.state.changes.service_kinds import SERVICE
from node.state.model.class_types import ClientClass
from node.state.model.command import PutService, Step
from node.state.service_input import read_service_table, require_effective_settings
from node.state.state import ServiceState, State
from node.util import format_rules
from node.util.cancellation import raise_if_cancelled, until_cancelled
from node.util.decoded_data import InvalidData, read_decoded
from node.util.shell import quote_word
from node.zone.diff import RRsetDifference
from node.zone.name import Name, format_name, from_text, to_text
from node.zone.rrset import ALIAS

_SIGNS = {"added": "+", "removed": "-", "changed": "~"}


@dataclass(slots=True)
class ServicePlan:
    """What an import changes beside the records of one zone."""

    classes: list[ClientClass] = field(default_factory=list)
    """The client classes that are new or differ."""
    needed_classes: list[ClientClass] = field(default_factory=list)
    """All client classes of the zone, as they will be."""
    services: Mapping[Name, Service] = field(default_factory=dict)
    """All services of the source, as they will be."""
    obsolete: set[Name] = field(default_factory=set)
    """The services that are deleted."""
    conflicts: list[str] = field(default_factory=list)
    """What the import breaks in the cluster, for people."""
    first_steps: list[Step] = field(default_factory=list)
    """The steps that follow the commit of the zone."""
    service_steps: dict[Service, list[Step]] = field(default_factory=dict)
    """The steps that write each service."""
    last_steps: list[Step] = field(default_factory=list)
    """The steps that need the services: those of ALIAS records."""
    lines: list[str] = field(default_factory=list)
    """The changes, for people."""


class ServicePlanner:
    """Compares the services and classes of one request with the State. Its methods raise ``ImportRefused``."""

    def __init__(self, state: State, may_change: MayChange) -> None:
        self._state = state
        self._may_change = may_change
        self._builder = PlanBuilder(state, raise_if_cancelled)
        self._classes: dict[str, ClientClass] = {}
        self._services: dict[Name, list[ServiceState]] = {}
        for stored in state.services.values():
            self._services.setdefault(stored.service.zone, []).append(stored)

    def read_services(self, apex: Name, tables: Sequence[dict[str, Any]]) -> dict[Name, Service]:
        """Read services in the form of ``[[services]]``, and mark them."""
        services: dict[Name, Service] = {}
        for table in until_cancelled(tables):
            try:
                service = read_service_table(self._state, table | {"zone": to_text(apex)})
                require_effective_settings(self._state, service, None)
            except InvalidData as invalid:
                raise ImportRefused("invalid", f"the service {table.get('fqdn')}: {invalid}") from None
            if service.fqdn in services:
                raise ImportRefused("invalid", f"the service {format_name(service.fqdn)} is listed twice")
            endpoints = tuple(
                replace(endpoint, tags=tuple(dict.fromkeys((*endpoint.tags, MARK))))
                for endpoint in service.endpoints
            )
            # The mark changes no answer, so it must not stop an import during an upgrade.
            is_pool = service.pool and format_rules.sees_through_pools(self._state.format)
            services[service.fqdn] = replace(service, endpoints=endpoints, pool=is_pool)
        return services

    def find_obsolete(self, apex: Name, wanted: Mapping[Name, Service]) -> set[Name]:
        """Return the services to delete. One that changes between CNAME and addresses is created again."""
        recreated: set[Name] = set()
        dropped: dict[Name, Service] = {}
        staying: list[Service] = []
        for present in (stored.service for stored in self._services.get(apex, ())):
            if present.fqdn in wanted:
                if wanted[present.fqdn].answer != present.answer:
                    recreated.add(present.fqdn)
            elif present.endpoints and all(MARK in endpoint.tags for endpoint in present.endpoints):
                dropped[present.fqdn] = present
            else:
                staying.append(present)
        # If an operator has added an endpoint to an imported service, it stays, and needs its pools.
        while staying:
            for endpoint in staying.pop().endpoints:
                if MARK in endpoint.tags and isinstance(endpoint.address, HostName):
                    staying += filter(None, [dropped.pop(from_text(endpoint.address.text), None)])
        return recreated | dropped.keys()

    def plan(
        self,
        apex: Name,
        services: Mapping[Name, Service],
        records: Sequence[RRsetDifference],
        classes: Sequence[dict[str, Any]],
    ) -> ServicePlan:
        """Plan one zone. ``records`` are the changes that must wait for those of the services."""
        builder = self._builder
        plan = ServicePlan(services=services, obsolete=self.find_obsolete(apex, services))
        first_difference = len(builder.differences)
        builder.steps.clear()  # a refused zone may have left some

        try:
            for table in classes:
                self._plan_class(_read_class(table), plan)
            plan.conflicts += iter_service_conflicts(self._services.get(apex, ()), services, plan.obsolete)
            for fqdn in sorted(plan.obsolete):
                builder.add_change(kinds.Change(SERVICE, fqdn, SERVICE.find(self._state, fqdn), None))

            aliases = [change for change in records if change.after and change.after.type == ALIAS]
            others = [change for change in records if not change.after or change.after.type != ALIAS]
            builder.change_records(apex, [(change.before, change.after) for change in others])
            plan.first_steps = self._take_steps()

            for service in _sort_targets_first(services):
                self._plan_service(service, is_deleted=service.fqdn in plan.obsolete)
                plan.service_steps[service] = self._take_steps()
            builder.change_records(apex, [(change.before, change.after) for change in aliases])
        except TooManyDifferences as error:
            raise ImportRefused(
                "invalid", f"{error} in services and classes: import fewer zones at once"
            ) from None
        plan.last_steps = self._take_steps()

        for difference in builder.differences[first_difference:]:
            line = f"{_SIGNS[difference.change]} {difference.kind} {difference.name}"
            text = difference.text_for(self._may_change)
            plan.lines.append(f"{line}: {text}" if text else line)
        if plan.classes and not plan.lines:  # only the first zone that needs a class lists its changes
            plan.lines.append("~ its client classes change")
        return plan

    def _take_steps(self) -> list[Step]:
        steps = list(self._builder.steps)
        self._builder.steps.clear()
        return steps

    def _plan_class(self, wanted: ClientClass, plan: ServicePlan) -> None:
        is_first_use = wanted.name not in self._classes
        if self._classes.setdefault(wanted.name, wanted) != wanted:
            raise ImportRefused("invalid", f"another zone defines the class {wanted.name} differently")
        present = CLASS.find(self._state, wanted.name)
        if present is not None:  # what the source does not say stays
            wanted = replace(wanted, networks=present.networks, sites=wanted.sites or present.sites)
        plan.needed_classes.append(wanted)
        if wanted != present:
            plan.classes.append(wanted)
        if wanted != present and is_first_use:
            for difference in CLASS.differences(kinds.Change(CLASS, wanted.name, present, wanted)):
                self._builder.append(difference)

    def _plan_service(self, service: Service, *, is_deleted: bool) -> None:
        present = None if is_deleted else SERVICE.find(self._state, service.fqdn)
        if present is None:
            has_weights = len({endpoint.weight for endpoint in service.endpoints}) > 1
            addresses = " ".join(
                f"{endpoint.key} (weight {endpoint.weight})" if has_weights else endpoint.key
                for endpoint in service.endpoints
            )
            if service.fallback:
                addresses += f", fallback {' '.join(service.fallback_keys)}"
            self._builder.add_service(service, prefix=f"{addresses}; {service.mode}, check ")
            self._builder.steps.append(PutService(service, 0))
        elif present != service:
            self._builder.add_change(kinds.Change(SERVICE, service.fqdn, present, service))


def iter_steps(plans: Sequence[ServicePlan]) -> Iterator[Step]:
    """Yield the steps of several zones. Raises ``ImportRefused`` if their services form a loop.

    Each name is written after its targets. Otherwise it would start as unresolved, and one entry updates only some
    hundreds of such names.
    """
    for plan in plans:
        yield from plan.first_steps
    steps = {service: steps for plan in plans for service, steps in plan.service_steps.items()}
    for service in _sort_targets_first({service.fqdn: service for service in steps}):
        yield from steps[service]
    for plan in plans:
        yield from plan.last_steps


def _read_class(table: dict[str, Any]) -> ClientClass:
    try:
        spec = read_decoded(ClientClass, table)
    except InvalidData as invalid:
        raise ImportRefused.from_invalid(invalid) from None
    if spec.networks:
        raise ImportRefused(
            "invalid", f"an import cannot set networks: use qdns class set {quote_word(spec.name)}"
        )
    return spec


def _sort_targets_first(services: Mapping[Name, Service]) -> list[Service]:
    targets = {fqdn: [*map(from_text, host_names(service))] for fqdn, service in services.items()}
    try:
        return [services[name] for name in TopologicalSorter(targets).static_order() if name in services]
    except CycleError as error:
        raise ImportRefused(
            "invalid", f"the services {', '.join(map(format_name, error.args[1][1:]))} form a loop"
        ) from None
