"""Many zones as zone files, which take effect together."""

import asyncio
import contextlib
import io
import time
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass, replace
from itertools import islice
from typing import Annotated, Any
from uuid import uuid4

import msgspec
from msgspec import UNSET, Meta, Struct, UnsetType
from starlette.responses import Response

from node.api.auth.authorization import require_allowed
from node.api.auth.check_permissions import require_permitted_checks
from node.api.context import ApiContext
from node.api.http.http_types import MissingAddresses, Parameter, Request, json_response
from node.api.http.names import read_name
from node.api.http.problem_details import Problem, refusal_problem
from node.api.http.query_params import read_flag
from node.api.http.routes import FLAG, Route
from node.api.v1 import zone_files
from node.api.v1.bulk import try_commands
from node.api.v1.import_conflicts import ClassConflicts, iter_serial_conflicts, iter_service_conflicts
from node.api.v1.imported_services import ServicePlan, ServicePlanner, iter_steps
from node.api.v1.zone_files import ImportPlan, ImportReport
from node.responses.field_types import Index
from node.state import kinds
from node.state.apply.classes import CLASS
from node.state.apply.zone_import import IMPORTS_MAX
from node.state.changes.staging import batch_parts
from node.state.host_explanation import describe_host, host_status
from node.state.model.command import STEPS_MAX, BatchCommand, StageImport, Step
from node.state.state import Refused, State, is_service
from node.zone.class_map import CLASSES_MAX
from node.zone.diff import RRsetDifference
from node.zone.name import Name, plain, to_text
from node.zone.rrset import ALIAS, SOA, type_to_text
from node.zone.serial import is_newer
from node.zone.zone import soa_with_serial

LINE_BYTES_MAX = 64 * 1024 * 1024
DIFF_LINES_MAX = 10_000
"""Maximum number of lines of differences for all zones together. New zones have none."""
FINDINGS_MAX = 20
"""Maximum number of findings that are shown for each zone."""
FOLLOW_WAIT_S = 30.0
"""Maximum seconds that the response waits for names that follow their targets in later commits."""
_POLL_S = 0.1


class ZoneFile(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """One line of the request."""

    zone: str
    file: str
    if_serial: int | msgspec.UnsetType | None = msgspec.UNSET
    """The zone must have this serial; null: it must not exist."""
    accepted_conflicts: list[str] | None = None
    """The zone may have only these ``conflicts`` and ``shadowed`` RRsets, as a dry run returns them; null: any."""
    services: Annotated[list[dict[str, Any]], Meta(max_length=STEPS_MAX)] = []
    """In the form of ``[[services]]``. They replace those of an earlier import."""
    classes: Annotated[list[dict[str, Any]], Meta(max_length=CLASSES_MAX)] = []
    """The client classes that the zone needs, in the form of ``[[classes]]``."""
    class_files: Annotated[dict[str, str], Meta(max_length=CLASSES_MAX)] = {}
    """The records of each client class, as a zone file."""


@dataclass(frozen=True, slots=True)
class _ZonePlan:
    records: ImportPlan
    services: ServicePlan
    accepted_conflicts: list[str] | None

    @property
    def shadowed(self) -> list[str]:
        return [f"{plain(rrset.name)} {type_to_text(rrset.type)}" for rrset in self.records.shadowed]

    @property
    def changes_records(self) -> bool:
        return bool(self.records.differences or self.records.create)


class ImportReports(Struct):
    """The changes of several zone files, or of a dry run."""

    zones: list[ImportReport]
    refused: dict[str, str]
    """Of a dry run: zones that cannot be imported, and why."""
    index: Index | UnsetType = UNSET
    changed: bool = False
    missing_addresses: list[MissingAddresses] = []
    """The host names in these zones that lack addresses afterwards. A dry run has none."""


@Route(
    "PUT",
    "/v1/zone-files",
    "records:write",
    returns=ImportReports,
    query=(Parameter("dry_run", FLAG, "true: only return what would change"),),
    body_bytes_max=zone_files.FILE_BYTES_MAX,
)
async def put_files(context: ApiContext, request: Request) -> Response:
    """Replace many zones with zone files at once.

    Each line is a JSON object with ``zone``, ``file`` and perhaps ``if_serial``, ``accepted_conflicts``,
    ``services``, ``classes`` and ``class_files``. Services and class records of an earlier import are deleted if the
    line lacks them.
    """
    async with zone_files.import_slot(context, request):
        is_dry_run = bool(read_flag(request, "dry_run"))
        plans, refused = await asyncio.to_thread(_plan_all, context.state(), request)
        try:
            return await _apply_all(context, request, plans, refused, is_dry_run=is_dry_run)
        finally:
            for plan in plans:
                await zone_files.release_plan(plan.records)


async def _apply_all(
    context: ApiContext, request: Request, plans: list[_ZonePlan], refused: dict[str, str], *, is_dry_run: bool
) -> Response:
    """Propose the changes of all zones unless it is a dry run. Raises ``Problem``."""
    if refused and not is_dry_run:
        zone, reason = next(iter(refused.items()))
        raise Problem("invalid", f"{zone}: {reason}", "send the other zones without it")
    if is_dry_run:
        plans = await asyncio.to_thread(_try_all, context, request, plans, refused)
    changed = _changed(plans)
    body = ImportReports(await asyncio.to_thread(_rows, plans), refused)
    if is_dry_run:
        return json_response(body, context.state().index)
    for plan in plans:
        _require_accepted(plan, (*plan.services.conflicts, *plan.shadowed))
    zones = {plan.records.zone for plan in plans}
    if not changed:
        body.missing_addresses = await _find_missing_addresses(context, request, zones)
        return json_response(body, context.state().index)
    await asyncio.to_thread(_require_service_rights, context, request, changed)
    for command in _commands(context.state(), changed):
        if not isinstance(command.steps[0], StageImport):  # reading and staging may have taken minutes
            await asyncio.to_thread(_require_no_new_conflicts, context.state(), plans)
        result = await request.submit(request, command)
        if isinstance(result, Refused):
            raise refusal_problem(result)
    body.index, body.changed = result.index, True
    body.missing_addresses = await _find_missing_addresses(context, request, zones)
    return json_response(body, headers={"Qdns-Index": str(max(result.index, context.state().index))})


def _require_accepted(plan: _ZonePlan, conflicts: Iterable[str]) -> None:
    """Raise ``Problem`` for a conflict that the client has not accepted."""
    if plan.accepted_conflicts is not None and (new := set(conflicts).difference(plan.accepted_conflicts)):
        detail = f"{plain(plan.records.zone)} has a new conflict with the cluster: {min(new)}"
        raise Problem("precondition", detail, "import again")


def _require_no_new_conflicts(state: State, plans: list[_ZonePlan]) -> None:
    """Compare the plans with the services, overrides and classes of a later State. Raises ``Problem``."""
    for plan, class_conflicts in zip(plans, _find_class_conflicts(state, plans), strict=True):
        wanted, obsolete = plan.services.services, plan.services.obsolete
        present = [state.services[fqdn] for fqdn in wanted.keys() | obsolete if is_service(state, fqdn)]
        _require_accepted(plan, (*iter_service_conflicts(present, wanted, obsolete), *class_conflicts))


def _find_class_conflicts(state: State, plans: Collection[_ZonePlan]) -> list[list[str]]:
    """Return the conflicts of each plan's classes with the others."""
    # A client that is limited to some zones cannot change classes, and must not learn the networks of others.
    if state is not state.whole or not any(plan.services.needed_classes for plan in plans):
        return [[] for _ in plans]
    conflicts = ClassConflicts(state, {plan.records.zone for plan in plans})
    return [conflicts.find(plan.services.needed_classes) for plan in plans]


async def _find_missing_addresses(
    context: ApiContext, request: Request, zones: set[Name]
) -> list[MissingAddresses]:
    """Wait until the names of these zones have followed their targets, and return those that lack addresses."""
    deadline_s = time.monotonic() + FOLLOW_WAIT_S
    while time.monotonic() < deadline_s:
        if not await asyncio.to_thread(_awaits_addresses, context.state(), zones):
            break
        await asyncio.sleep(_POLL_S)
    # The body lists all of them, so the header need not repeat the first few.
    first_lookups, request.missing_addresses = request.missing_addresses, []
    return await asyncio.to_thread(_list_missing_addresses, context.state(), zones, first_lookups)


def _awaits_addresses(state: State, zones: set[Name]) -> bool:
    """Return whether a name of these zones lacks addresses that a later commit may give it."""
    for fqdn in state.whole.stale_services:
        stored = state.services.get(fqdn)
        if stored is None or stored.service.zone not in zones:
            continue
        if any(host.unresolved_ms or not host.addresses for host in stored.hosts.values()):
            return True
    return False


def _list_missing_addresses(
    state: State, zones: set[Name], first_lookups: list[MissingAddresses]
) -> list[MissingAddresses]:
    """The first lookups know why a name is pending, and whether only one of its families has failed."""
    rows = {(row.fqdn, row.host): row for row in first_lookups}
    for fqdn, stored in state.services.items():
        # Clients look up the target of a CNAME themselves.
        if stored.service.answer == "cname":
            for name, host in stored.hosts.items():
                rows.pop((plain(fqdn), host.lookup or name), None)
        elif stored.service.zone in zones:
            for name, host in stored.hosts.items():
                status = host_status(host)
                if status != "resolved":
                    is_failure = status == "pending" or host.is_limited or fqdn in state.whole.stale_services
                    row = MissingAddresses(plain(fqdn), name, f"{name} {describe_host(name, host)}", is_failure)
                    rows.setdefault((row.fqdn, host.lookup or name), row)
    return [rows[key] for key in sorted(rows)]


def _require_service_rights(context: ApiContext, request: Request, plans: list[_ZonePlan]) -> None:
    """Refuse early what the last entry would be refused for: staged zones stay until they expire. Raises ``Problem``."""
    steps = _class_steps(context.state(), plans) + list(iter_steps([plan.services for plan in plans]))
    command, state = BatchCommand(tuple(steps)), context.state().whole
    require_allowed(request.identity, command, state)
    require_permitted_checks(context, request.identity, command, state)


def _changed(plans: list[_ZonePlan]) -> list[_ZonePlan]:
    return [plan for plan in plans if plan.changes_records or plan.services.lines]


def _try_all(
    context: ApiContext, request: Request, plans: list[_ZonePlan], refused: dict[str, str]
) -> list[_ZonePlan]:
    """Run the import on copies of the State. Return the plans that pass, and add the others to ``refused``.

    Raises ``Problem`` if zones are only refused together, as by the quota of a client.
    """
    passed = []
    for plan in plans:
        if len(plan.records.differences) > zone_files.TRIED_CHANGES_MAX:
            passed.append(replace(plan, records=plan.records.as_untried()))
            continue
        try:
            if _changed([plan]):
                try_commands(_commands(context.state(), [plan]), request, context)
            passed.append(plan)
        except Problem as problem:
            refused[plain(plan.records.zone)] = problem.detail
    changed = _changed(passed)
    if (
        len(changed) > 1
        and sum(len(plan.records.differences) for plan in changed) <= zone_files.TRIED_CHANGES_MAX
    ):
        try_commands(_commands(context.state(), changed), request, context)
    return passed


def _plan_all(state: State, request: Request) -> tuple[list[_ZonePlan], dict[str, str]]:
    """Compare all zones with their files; return the reasons for those that cannot be imported. Raises ``Problem``."""
    plans: dict[Name, _ZonePlan] = {}
    refused: dict[str, str] = {}
    generated = zone_files.GeneratedRecords(state, request.identity)
    planner = ServicePlanner(state)
    service_names = _read_service_names(request.body)
    for number, line in enumerate(_iter_lines(request.body), 1):
        time.sleep(0)  # lets other threads run
        try:
            given = msgspec.json.decode(line, type=ZoneFile)
        except (msgspec.DecodeError, ValueError, RecursionError) as error:
            raise Problem("bad_request", f"line {number}: {error}") from None
        apex = read_name(given.zone)
        zone_files.require_any_scope(request.identity, apex)
        if apex in plans or number > IMPORTS_MAX:
            why = "is listed twice" if apex in plans else f"exceeds the limit of {IMPORTS_MAX} zones"
            raise Problem("invalid", f"line {number}: {given.zone} {why}")
        try:
            records = zone_files.plan_file(state, apex, given.file.encode(), generated, shows_lines=False)
            plan = _add_services(planner, _follow_serial(state, records), given, service_names)
        except Problem as problem:
            refused[plain(apex)] = problem.detail
            continue
        if given.if_serial is not msgspec.UNSET and given.if_serial != plan.records.base_serial:
            raise Problem("precondition", f"{given.zone} changed in the meantime", "import again")
        plan.services.conflicts += iter_serial_conflicts(records.base_serial, records.serial)
        plans[apex] = plan
    for plan, conflicts in zip(plans.values(), _find_class_conflicts(state, plans.values()), strict=True):
        plan.services.conflicts += conflicts
    return [*plans.values()], refused


def _follow_serial(state: State, plan: ImportPlan) -> ImportPlan:
    """Give an existing zone the serial of its file if that is newer, also if no record differs.

    The old server counts on during a move, say from 2026010100 to 2026020100. Its secondaries would ignore 2026010101.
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


def _read_service_names(body: bytes) -> set[Name]:
    """Return the names of the services of all zones. Errors are reported when each zone is planned."""
    names = set()
    for line in islice(_iter_lines(body), IMPORTS_MAX):
        with contextlib.suppress(msgspec.DecodeError, ValueError, RecursionError, Problem):
            for table in msgspec.json.decode(line, type=ZoneFile).services:
                names.add(read_name(str(table.get("fqdn"))))
    return names


def _add_services(
    planner: ServicePlanner, plan: ImportPlan, given: ZoneFile, service_names: set[Name]
) -> _ZonePlan:
    """Plan the services and classes of a zone; ``service_names`` are those of all zones. Raises ``Problem``."""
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
    reported = set(map(zone_files.describe_shadowed, plan.shadowed))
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
    service_plan = planner.plan(plan.zone, services, later, given.classes, given.class_files)
    return _ZonePlan(plan, service_plan, given.accepted_conflicts)


def _iter_lines(body: bytes) -> Iterator[bytes]:
    lines = io.BytesIO(body)
    while line := lines.readline(LINE_BYTES_MAX + 1):
        if len(line) > LINE_BYTES_MAX:
            raise Problem("too_large", f"a zone has more than {LINE_BYTES_MAX} bytes", "import it separately")
        if line.strip():
            yield line


def _rows(plans: list[_ZonePlan]) -> list[ImportReport]:
    rows, left = [], DIFF_LINES_MAX
    for plan in plans:
        row = plan.records.row(0 if plan.records.create else left)
        row.service_diff, row.conflicts = plan.services.lines, plan.services.conflicts
        row.shadowed = plan.shadowed
        left -= len(row.diff)
        del row.findings[FINDINGS_MAX:]
        rows.append(row)
    return rows


def _commands(state: State, plans: list[_ZonePlan]) -> Iterator[BatchCommand]:
    """Yield the entries that stage all zones, and the one that applies them with their services."""
    group = uuid4().hex
    commits: list[Step] = []
    staged = [plan.records for plan in plans if plan.changes_records]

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
    steps = _class_steps(state, plans) + commits
    steps += iter_steps([plan.services for plan in plans])
    yield BatchCommand(tuple(steps))


def _class_steps(state: State, plans: list[_ZonePlan]) -> list[Step]:
    classes = {spec.name: spec for plan in plans for spec in plan.services.classes}
    return [
        CLASS.command(kinds.Change(CLASS, name, CLASS.find(state, name), spec), state)
        for name, spec in classes.items()
    ]
