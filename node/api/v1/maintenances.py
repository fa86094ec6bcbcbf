"""Start, plan and end the maintenance of a service."""

from itertools import takewhile

from starlette.responses import Response

from node.api.context import ApiContext
from node.api.http.http_types import Proposal, Request
from node.api.http.problem_details import Problem
from node.api.http.request_body import read_optional_model
from node.api.http.routes import ALLOW_EMPTY, Route
from node.api.v1.responses import write_response
from node.api.v1.services import find_service
from node.api.v1.timed_bodies import MaintenanceBody
from node.api_types.builders.services import maintenance_row
from node.api_types.field_types import Row
from node.api_types.overrides import (
    MAINTENANCE_S,
    MaintenanceChanged,
)
from node.api_types.times import format_time
from node.state.changes.own_write import services_after_write
from node.state.endpoints import (
    counted_states,
)
from node.state.event_queries import iter_events_after
from node.state.model.command_types import SetMaintenance
from node.state.state import Accepted, State
from node.zone.name import format_name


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
    now_ms = context.cluster.now_ms()
    from_ms = body.from_ms(now_ms)
    # Failover is off meanwhile, so a maintenance that somebody forgets must end by itself.
    until_ms = body.until_ms(from_ms or now_ms) or max(from_ms, now_ms) + 1000 * MAINTENANCE_S
    if until_ms < now_ms:
        detail = f"the maintenance would have ended at {format_time(until_ms)}, which has passed"
        raise Problem("invalid", detail, "check the date of its start, or leave the start out to begin now")
    return _maintenance_proposal(SetMaintenance(fqdn, True, from_ms, until_ms))


@Route(
    "DELETE",
    "/v1/services/{fqdn}/maintenance",
    "endpoints:operate",
    returns=MaintenanceChanged,
    query=(ALLOW_EMPTY,),
    accepts_zone_scopes=True,
)
def delete_maintenance(context: ApiContext, request: Request) -> Proposal:
    """End the running maintenance; if none is running, cancel the planned one."""
    return _maintenance_proposal(
        SetMaintenance(find_service(context.state(), request.values["fqdn"]).service.fqdn, False)
    )


def _maintenance_proposal(command: SetMaintenance) -> Proposal:
    def answer(state: State, accepted: Accepted) -> Response:
        stored = services_after_write(state, accepted.index, {command.fqdn}).get(command.fqdn)
        row: Row = {"service": format_name(command.fqdn), "maintenance": None}
        if stored is not None:
            counted = counted_states(stored)
            published = [key for key in stored.published if key in counted]
            counts = {"published": len(published), "endpoints": len(counted)}
            row |= counts | {"maintenance": maintenance_row(stored.maintenance)}
        events = takewhile(
            lambda event: event.index == accepted.index, iter_events_after(state, accepted.index - 1)
        )
        row["cancelled"] = any(
            event.kind == "maintenance.ended" and event.data.get("before") == "scheduled" for event in events
        )
        return write_response(state, accepted, MaintenanceChanged, **row)

    return Proposal(command, answer)
