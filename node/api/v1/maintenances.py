"""Start, plan and end the maintenance of one service or of many."""

from collections.abc import Iterator, Sequence
from itertools import takewhile
from typing import Literal

from starlette.responses import Response

from node.api.context import ApiContext
from node.api.http.http_types import Proposal, Reply, Request
from node.api.http.request_body import read_model, read_optional_model
from node.api.http.routes import ALLOW_EMPTY, Route
from node.api.v1.many_services import ServiceSelectors
from node.api.v1.responses import write_response
from node.api.v1.schedule import make_changes, warn_of_overlaps
from node.api.v1.selected_writes import SelectedWrite
from node.api.v1.selectors import select_services
from node.api.v1.services import find_service
from node.api.v1.timed_bodies import StartTime, TimedBody, read_period
from node.api_types.builders.schedule import scheduled_row
from node.api_types.builders.services import maintenance_row
from node.api_types.field_types import Row
from node.api_types.overrides import (
    MAINTENANCE_S,
    MaintenanceChanged,
)
from node.api_types.writes import SelectionWritten
from node.state.apply.schedule import SCHEDULE
from node.state.changes.own_write import services_after_write
from node.state.endpoints import (
    counted_states,
)
from node.state.event_queries import iter_events_after
from node.state.model.command import Step
from node.state.model.command_types import SetMaintenance
from node.state.schedule import plans_of_service, with_next_maintenance
from node.state.state import Accepted, State
from node.util import format_rules
from node.zone.name import Name, format_name


class MaintenanceBody(TimedBody):
    """A request to freeze the verdicts of a service."""

    from_at: StartTime = None


class MaintenancesBody(MaintenanceBody, kw_only=True):
    """A maintenance of many services, or its end."""

    services: ServiceSelectors
    action: Literal["start", "end"]

    def problems(self) -> Iterator[tuple[str, str]]:
        """Refuse keys that the action would ignore."""
        if self.action == "end" and (self.from_at is not None or self.for_s is not None):
            yield "action", "end takes neither from_at nor for_s"


@Route(
    "PUT",
    "/v1/services/{fqdn}/maintenance",
    "endpoints:operate",
    MaintenanceBody,
    returns=MaintenanceChanged,
    accepts_zone_scopes=True,
)
def put_maintenance(context: ApiContext, request: Request) -> Proposal:
    """Freeze the verdicts of a service, now or later; for an hour unless an end is given."""
    body = read_optional_model(MaintenanceBody, request)
    fqdn = find_service(context.state(), request.values["fqdn"]).service.fqdn
    (step,) = _find_starts(context, request, body, [fqdn])
    return _propose(fqdn, step)


def _find_starts(
    context: ApiContext, request: Request, body: MaintenanceBody, fqdns: Sequence[Name]
) -> list[Step]:
    """Return the step that starts or plans a maintenance, for each service. Raises ``Problem``."""
    now_ms = context.cluster.now_ms()
    # Failover is off meanwhile, so a maintenance that somebody forgets must end by itself.
    period = read_period("maintenance", body, body.from_at, now_ms, MAINTENANCE_S)
    if period.from_ms > now_ms and format_rules.has_schedule(context.state().format):
        changes = make_changes(request, "maintenance", period, dict.fromkeys(fqdns, ()))
        warn_of_overlaps(context.state(), request, changes)
        return [SCHEDULE.put(change) for change in changes]
    return [SetMaintenance(fqdn, True, period.from_ms, period.until_ms) for fqdn in fqdns]


@Route(
    "DELETE",
    "/v1/services/{fqdn}/maintenance",
    "endpoints:operate",
    returns=MaintenanceChanged,
    query=(ALLOW_EMPTY,),
    accepts_zone_scopes=True,
)
def delete_maintenance(context: ApiContext, request: Request) -> Proposal:
    """End the running maintenance; if none is running, cancel the next planned one."""
    fqdn = find_service(context.state(), request.values["fqdn"]).service.fqdn
    return _propose(fqdn, SetMaintenance(fqdn, False))


def _propose(fqdn: Name, step: Step) -> Proposal:
    def answer(state: State, accepted: Accepted) -> Response:
        stored = services_after_write(state, accepted.index, {fqdn}).get(fqdn)
        row: Row = {"service": format_name(fqdn), "maintenance": None}
        if stored is not None:
            counted = counted_states(stored)
            plans = (plan for plan in plans_of_service(state, stored) if plan.terms.action == "maintenance")
            row |= {
                "published": len([key for key in stored.published if key in counted]),
                "endpoints": len(counted),
                "maintenance": maintenance_row(with_next_maintenance(state, stored)),
                "plans": list(map(scheduled_row, plans)),
            }
        events = takewhile(
            lambda event: event.index == accepted.index, iter_events_after(state, accepted.index - 1)
        )
        row["cancelled"] = any(
            event.kind == "maintenance.ended" and event.data.get("before") == "scheduled" for event in events
        )
        return write_response(state, accepted, MaintenanceChanged, **row)

    return Proposal(step, answer)


@Route(
    "POST",
    "/v1/maintenances",
    "endpoints:operate",
    MaintenancesBody,
    returns=SelectionWritten,
    query=(ALLOW_EMPTY,),
    accepts_zone_scopes=True,
)
def post_maintenances(context: ApiContext, request: Request) -> Reply:
    """Start, plan or end a maintenance of many services, all or nothing."""
    body = read_model(MaintenancesBody, request)
    write = SelectedWrite(context, request, "services")
    state = write.state
    services = select_services(state, body.services)
    if body.action == "start":
        for fqdn, step in zip(services, _find_starts(context, request, body, list(services)), strict=True):
            write.add(format_name(fqdn), (step,))
        return write.propose("")

    # As in one service, the end of today's maintenance must not cancel the one that is planned for another.
    is_any_running = any(state.services[fqdn].is_in_maintenance for fqdn in services)
    for fqdn, is_named in services.items():
        stored = state.services[fqdn]
        has_any = with_next_maintenance(state, stored) is not None
        if has_any and (is_named or stored.is_in_maintenance or not is_any_running):
            write.add(format_name(fqdn), (SetMaintenance(fqdn, False),))
    return write.propose("")
