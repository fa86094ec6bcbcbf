"""/v1/schedule, and the steps with which other routes plan a drain or a maintenance."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace

import msgspec
from starlette.responses import Response

from node.api.context import ApiContext
from node.api.http.http_types import Proposal, Request, json_response
from node.api.http.problem_details import Problem
from node.api.http.query_params import list_response, read_limit
from node.api.http.routes import LIMIT_MAX, Route
from node.api.v1.bulk import require_permitted, try_commands
from node.api.v1.responses import write_response
from node.api.v1.selectors import split_selector
from node.api.v1.timed_bodies import Period
from node.api_types.builders.schedule import scheduled_row
from node.api_types.overrides import OverridesChanged
from node.api_types.plans import AnswerChange
from node.api_types.schedule import ScheduledRow
from node.state.apply.schedule import SCHEDULE
from node.state.changes.plan_starts import PlanBlocked, find_steps
from node.state.event_values import format_some
from node.state.model.command import BatchCommand, Command, Step
from node.state.model.command_types import SetMaintenance
from node.state.model.schedule_types import ScheduledAction, ScheduledChange, ScheduleRow
from node.state.model.token_scopes import whole_zones
from node.state.schedule import BLOCKED_TODAY, ScheduledPlan, describe_change, join_rows, list_plans, make_id
from node.state.state import Accepted, State
from node.state.tree import find_relatives
from node.util import format_rules
from node.zone.name import Name


@Route("GET", "/v1/schedule", SCHEDULE.read_scope, returns=list[ScheduledRow], accepts_zone_scopes=True)
def get_schedule(context: ApiContext, request: Request) -> Response:
    """List the planned drains and maintenances, in the order of their starts."""
    state = context.state()
    # The cursor has the start, so that it finds its place also if the last plan of a page has begun since.
    after = request.query.get("after", "")
    plans = [plan for plan in list_plans(state) if _cursor(plan) > after]
    shown = plans[: read_limit(request, LIMIT_MAX)]
    following = _cursor(shown[-1]) if len(shown) < len(plans) else None
    page = list_response(request, list(map(scheduled_row, shown)), following)
    return json_response(page, state.index)


def _cursor(plan: ScheduledPlan) -> str:
    return f"{plan.terms.from_ms:015}-{plan.terms.id}"


@Route("DELETE", "/v1/schedule/{id}", SCHEDULE.write_scope, accepts_zone_scopes=True)
def delete_plan(context: ApiContext, request: Request) -> Proposal:
    """Cancel a planned drain or maintenance. A client that is limited to zones cancels it for their services."""
    state = context.state()
    return propose_cancellation(state, list_plans(state), request.values["id"])


def propose_cancellation(state: State, plans: Iterable[ScheduledPlan], id_: str) -> Proposal:
    """Cancel the one of these plans that has an ID. Raises ``Problem``."""
    changes = [change for plan in plans if plan.terms.id == id_ for change in plan.changes]
    if not changes:
        detail = f"the schedule has no plan {id_[:100]}; it may have begun, or been cancelled"
        raise Problem("not_found", detail, SCHEDULE.list_command)
    return Proposal(_join([_cancel(state, change) for change in changes]), write_response)


def _cancel(state: State, change: ScheduledChange) -> Step:
    if change.key in state.schedule:
        return SCHEDULE.delete(change.key)
    # An earlier format has stored it in the service. Before format 5, that has no other maintenance.
    return SetMaintenance(change.fqdn, False, is_plan=format_rules.combines_overrides(state.format))


def _join(steps: Sequence[Step]) -> Command:
    """A single step stays alone, so that it can be an operation of a client's batch."""
    return steps[0] if len(steps) == 1 else BatchCommand(tuple(steps))


def make_changes(
    request: Request, action: ScheduledAction, period: Period, patterns: Mapping[Name, Iterable[str]]
) -> list[ScheduledChange]:
    """Return the changes of a new plan. ``patterns`` has its services, each with the patterns for endpoints."""
    identity = request.identity
    by_service = {fqdn: tuple(own) for fqdn, own in patterns.items()}
    id_ = make_id(
        action, period, identity.name, request.reason, request.allows_empty, sorted(by_service.items())
    )
    return [
        ScheduledChange(
            fqdn,
            id_,
            action,
            period.from_ms,
            period.until_ms,
            own,
            author=identity.name,
            reason=request.reason,
            allow_empty=request.allows_empty,
            writable_zones=whole_zones(identity.scopes),
        )
        for fqdn, own in by_service.items()
    ]


def warn_of_overlaps(state: State, request: Request, changes: Sequence[ScheduledChange]) -> None:
    """Name the other plans for the time and the trees of a new one. A trial of today cannot show their effect."""
    if not changes:
        return
    new = changes[0]
    others = [plan for plan in list_plans(state) if plan.terms.id != new.id and plan.terms.overlaps(new)]
    if not others:
        return

    relatives = find_relatives(state, [state.services[change.fqdn] for change in changes])
    related = {change.id: change for plan in others for change in plan.changes if change.fqdn in relatives}
    texts = [f"plan {id_} ({describe_change(change)})" for id_, change in related.items()]
    if texts:
        request.warnings.append(
            f"this overlaps with {format_some(texts)} in the same service or tree of pools; "
            "check that enough servers stay in use, or a drain will be blocked"
        )


def propose_drain(
    context: ApiContext, request: Request, period: Period, selectors: Sequence[str], services: Iterable[Name]
) -> Proposal:
    """Plan a drain in the services in which the selectors match today. Raises ``Problem``."""
    if request.query.get("wait") == "expired":  # its client would take the server for safe to switch off
        raise Problem("invalid", "a drain that begins later cannot be waited for", "after its start: qdns wait")
    state = context.state()
    patterns: dict[Name, dict[str, None]] = {fqdn: {} for fqdn in services}
    for selector in dict.fromkeys(selectors):
        covered, pattern = split_selector(state, selector)
        for fqdn in patterns.keys() & {stored.service.fqdn for stored in covered}:
            patterns[fqdn][pattern] = None

    changes = make_changes(request, "drain", period, patterns)
    command = _join([SCHEDULE.put(change) for change in changes])
    require_permitted(command, state.whole, request, context)
    (plan,) = join_rows(ScheduleRow(change, 0) for change in changes)
    answers = _try_today(context, request, plan)
    warn_of_overlaps(state, request, changes)

    def answer(after: State, accepted: Accepted) -> Response:
        row = msgspec.structs.replace(scheduled_row(plan), index=accepted.index)
        return write_response(
            after, accepted, OverridesChanged, endpoints=[], cached_s=0, plans=[row], answers=answers
        )

    return Proposal(command, answer, preview_fields={"answers": answers})


def _try_today(context: ApiContext, request: Request, plan: ScheduledPlan) -> list[AnswerChange]:
    """Return the answers that a drain would change now. A refusal is only a warning: much can change until then."""
    trial_request = replace(request, warnings=[], harms=[])
    try:
        steps = find_steps(context.state(), plan)
        answers = try_commands(steps, trial_request, context, None).answers if steps else []
    except (PlanBlocked, Problem) as refusal:
        hint = f"; {refusal.hint}" if isinstance(refusal, Problem) and refusal.hint else ""
        request.warnings.append(f"{BLOCKED_TODAY}: {refusal}{hint}")
        return []
    request.warnings += (f"if the drain began now: {warning}" for warning in trial_request.warnings)
    return answers
