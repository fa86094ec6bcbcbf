"""Plans the import of several zones with their services and client classes, which take effect together."""

from collections.abc import Callable, Collection, Iterable, Iterator
from dataclasses import dataclass, replace
from typing import Annotated, Any
from uuid import uuid4

import msgspec
from msgspec import Meta

from node.api_types.imports import ImportReport
from node.imports.conflicts import ClassConflicts, iter_serial_conflicts, iter_service_conflicts
from node.imports.errors import ImportRefused
from node.imports.name_server_rules import COMMAND_ADVICE, NameServerAdvice
from node.imports.services import ServicePlan, ServicePlanner, iter_steps
from node.imports.zone_file import GeneratedRecords, ImportPlan, describe_shadowed, plan_file
from node.state import kinds
from node.state.apply.classes import CLASS
from node.state.changes.plan_difference import MayChange
from node.state.changes.staging import batch_parts, parents_first
from node.state.model.command import STEPS_MAX, BatchCommand, CommitImport, StageImport, Step
from node.state.state import State
from node.state.zone_lifetimes import zone_lifetime
from node.zone.class_map import CLASSES_MAX
from node.zone.diff import RRsetDifference
from node.zone.name import Name, format_name, to_text
from node.zone.rrset import ALIAS, SOA, type_to_text
from node.zone.serial import is_newer
from node.zone.zone import soa_with_serial

DIFF_LINES_MAX = 10_000
"""Maximum number of lines of differences for all zones together. New zones have none."""
FINDINGS_MAX = 20
"""Maximum number of findings that are shown for each zone."""


class ZoneFile(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A zone to import: one line of the request."""

    zone: str
    file: str
    if_serial: int | msgspec.UnsetType | None = msgspec.UNSET
    """The zone must have this serial; null: it must not exist."""
    accepted_conflicts: list[str] | None = None
    """The zone may have only these ``conflicts`` and ``shadowed`` RRsets, as a dry run returns them; null: any."""
    services: Annotated[list[dict[str, Any]], Meta(max_length=STEPS_MAX)] = []
    """In the form of ``[[services]]``. They replace those of an earlier import."""
    classes: Annotated[list[dict[str, Any]], Meta(max_length=CLASSES_MAX)] = []
    """The client classes that the zone needs, in the form of ``[[classes]]`` without ``networks``."""
    replace_nameservers: bool = False
    """Whether the zone keeps its name servers, or gets the default ones, in place of those in the file."""


@dataclass(frozen=True, slots=True)
class ZoneImportPlan:
    """All changes that an import makes for one zone."""

    records: ImportPlan
    services: ServicePlan
    accepted_conflicts: list[str] | None

    @property
    def shadowed(self) -> list[str]:
        """Name and type of each RRset that is left out, because a service has its name."""
        return [f"{format_name(rrset.name)} {type_to_text(rrset.type)}" for rrset in self.records.shadowed]


class ZonesPlanner:
    """Plans the zones of one import, one at a time. ``service_names`` are those of all its zones."""

    def __init__(
        self,
        state: State,
        generated: GeneratedRecords,
        service_names: set[Name],
        default_servers: Callable[[Name], tuple[Name, ...]],
        may_change: MayChange,
        advice: NameServerAdvice = COMMAND_ADVICE,
    ) -> None:
        self._state = state
        self._generated = generated
        self._service_names = service_names
        self._default_servers = default_servers
        self._advice = advice
        self._services = ServicePlanner(state, may_change)
        self.plans: dict[Name, ZoneImportPlan] = {}
        self.refused: dict[str, str] = {}
        """The zones that cannot be imported, and why."""

    def add(self, apex: Name, given: ZoneFile) -> None:
        """Add a zone to ``plans`` or ``refused``. Raises ``ImportRefused`` if it lacks the expected serial."""
        try:
            records = plan_file(
                self._state,
                apex,
                given.file.encode(),
                self._generated,
                self._default_servers(apex),
                shows_lines=False,
                replaces_servers=given.replace_nameservers,
                service_names=self._service_names,
                advice=self._advice,
            )
            plan = _add_services(
                self._services, _follow_serial(self._state, records), given, self._service_names
            )
        except ImportRefused as refusal:
            self.refused[format_name(apex)] = refusal.detail
            return
        if given.if_serial is not msgspec.UNSET and given.if_serial != plan.records.base_serial:
            raise ImportRefused("precondition", f"{given.zone} changed in the meantime", "import again")
        present = records.base_serial
        if present is None:  # secondaries may still have a deleted zone
            present = zone_lifetime(self._state, apex).last_serial
        plan.services.conflicts += iter_serial_conflicts(present, records.serial)
        self.plans[apex] = plan

    def finish(self) -> list[ZoneImportPlan]:
        """Return the plans, with the conflicts of client classes, which depend on all zones of the import."""
        plans = list(self.plans.values())
        for plan, conflicts in zip(plans, _find_class_conflicts(self._state, plans), strict=True):
            plan.services.conflicts += conflicts
        return plans


def require_accepted(plan: ZoneImportPlan, conflicts: Iterable[str]) -> None:
    """Raise ``ImportRefused`` for a conflict that the client has not accepted."""
    if plan.accepted_conflicts is not None and (new := set(conflicts).difference(plan.accepted_conflicts)):
        detail = f"{format_name(plan.records.zone)} has a new conflict with the cluster: {min(new)}"
        raise ImportRefused("precondition", detail, "import again")


def require_no_new_conflicts(state: State, plans: list[ZoneImportPlan]) -> None:
    """Compare the plans with the services, overrides and classes of a later State. Raises ``ImportRefused``."""
    for plan, class_conflicts in zip(plans, _find_class_conflicts(state, plans), strict=True):
        wanted = plan.services.services
        obsolete = plan.services.obsolete
        present = [state.services[fqdn] for fqdn in wanted.keys() | obsolete if fqdn in state.services]
        require_accepted(plan, (*iter_service_conflicts(present, wanted, obsolete), *class_conflicts))


def _find_class_conflicts(state: State, plans: Collection[ZoneImportPlan]) -> list[list[str]]:
    """Return the conflicts of each plan's classes with the others."""
    # A client that is limited to some zones cannot change classes, and must not learn the networks of others.
    if state is not state.whole or not any(plan.services.needed_classes for plan in plans):
        return [[] for _ in plans]
    conflicts = ClassConflicts(state, {plan.records.zone for plan in plans})
    return [conflicts.find(plan.services.needed_classes) for plan in plans]


def select_changed(plans: list[ZoneImportPlan]) -> list[ZoneImportPlan]:
    """Return the plans that change something."""
    return [plan for plan in plans if plan.records.has_changes or plan.services.lines]


def _follow_serial(state: State, plan: ImportPlan) -> ImportPlan:
    """Give an existing zone the serial of its file if that is newer, even if no record differs.

    The old server keeps raising its serial during a migration, for example from 2026010100 to 2026020100. Its
    secondaries would ignore 2026010101.
    """
    zone = state.zones.get(plan.zone)
    if zone is None or plan.serial is None or not is_newer(plan.serial, zone.serial):
        return plan
    differences = plan.differences
    if all(difference.place != (zone.name, SOA) for difference in differences):
        soa = zone.get(zone.name, SOA)
        assert soa is not None
        differences = [*differences, RRsetDifference(soa, soa_with_serial(soa, plan.serial))]
    return replace(plan, differences=differences, keeps_serial=True)


def _add_services(
    planner: ServicePlanner, plan: ImportPlan, given: ZoneFile, service_names: set[Name]
) -> ZoneImportPlan:
    """Plan the services and classes of a zone; ``service_names`` are those of all zones. Raises ``ImportRefused``."""
    services = planner.read_services(plan.zone, given.services)
    obsolete = planner.find_obsolete(plan.zone, services)

    def must_wait(difference: RRsetDifference) -> bool:
        # While a service exists, no records can be staged at its name. They follow its deletion, in the same entry.
        if difference.place[0] in obsolete:
            return True
        if difference.after is None or difference.after.type != ALIAS:
            return False
        target = difference.after.rdatas[0].lower()
        return target in service_names or target in obsolete

    later = list(filter(must_wait, plan.differences))
    later += [RRsetDifference(None, rrset) for rrset in plan.shadowed if rrset.name in obsolete]
    reported = set(map(describe_shadowed, plan.shadowed))
    # The check of the file alone does not know that services answer for some targets.
    unfounded = tuple(
        f" {to_text(fqdn)} {problem}" for fqdn in services for problem in ("does not exist", "has no address")
    )
    plan = replace(
        plan,
        differences=[difference for difference in plan.differences if not must_wait(difference)],
        shadowed=tuple(rrset for rrset in plan.shadowed if rrset.name not in obsolete),
        findings=tuple(
            finding for finding in plan.findings if finding not in reported and not finding.endswith(unfounded)
        ),
    )
    service_plan = planner.plan(plan.zone, services, later, given.classes)
    return ZoneImportPlan(plan, service_plan, given.accepted_conflicts)


def build_reports(plans: list[ZoneImportPlan]) -> list[ImportReport]:
    """Show what would change in each zone."""
    rows = []
    left = DIFF_LINES_MAX
    for plan in plans:
        row = plan.records.row(0 if plan.records.create else left)
        row.service_diff = plan.services.lines
        row.conflicts = plan.services.conflicts
        row.shadowed = plan.shadowed
        left -= len(row.diff)
        del row.findings[FINDINGS_MAX:]
        rows.append(row)
    return rows


def iter_commands(state: State, plans: list[ZoneImportPlan]) -> Iterator[BatchCommand]:
    """Yield the log entries that import all zones together.

    The first entries stage the zones, and the last one applies them along with their services. Raises
    ``ImportRefused`` if the services form a loop.
    """
    group = uuid4().hex
    commits: list[CommitImport] = []
    staged = [plan.records for plan in plans if plan.records.changes_records]

    def stage() -> Iterator[StageImport]:
        for number, plan in enumerate(staged):
            parts = 0
            for part in plan.parts(f"{group}.{number}"):
                parts += 1
                yield part
            commits.append(plan.commit(f"{group}.{number}", parts))

    # ``stage`` fills ``commits`` while it is consumed, so the last batch is complete only afterwards.
    if staged:
        yield from batch_parts(state, stage())
    steps = class_steps(state, plans)
    steps += sorted(commits, key=parents_first)
    steps += (plan.records.new_default.step for plan in plans if plan.records.new_default is not None)
    steps += iter_steps([plan.services for plan in plans])
    yield BatchCommand(tuple(steps))


def class_steps(state: State, plans: list[ZoneImportPlan]) -> list[Step]:
    """Return the steps that write each new or changed client class once."""
    classes = {spec.name: spec for plan in plans for spec in plan.services.classes}
    return [
        CLASS.command(kinds.Change(CLASS, name, CLASS.find(state, name), spec), state)
        for name, spec in classes.items()
    ]
