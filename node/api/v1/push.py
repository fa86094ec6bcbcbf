"""/v1/push.

``add_routes`` does not fit: a write also seals the token, and /v1/status shows targets in the same form as the list.
"""

from functools import partial
from typing import Any, Literal

from starlette.responses import Response

from node.api.context import ApiContext
from node.api.http.http_types import Proposal, Request, json_response
from node.api.http.problem_details import Problem
from node.api.http.query_params import list_page
from node.api.http.request_body import read_named
from node.api.http.routes import Route
from node.api.v1 import schemas
from node.api.v1.responses import live_object_response, propose_write, require_not_in_file
from node.api.v1.rows import Row, push_row, push_rows
from node.push.delivery import Replacement
from node.push.errors import PushError
from node.state.apply.push_targets import TARGET
from node.state.apply.sealed_tables import PUSH_TOKEN
from node.state.model.command import BatchCommand
from node.state.model.command_types import ControlPush, Target
from node.state.state import State
from node.zone.name import Name, plain
from node.zone.rrset import RRset, rdata_to_text, type_to_text


@Route("GET", "/v1/push", TARGET.read_scope, returns=list[schemas.PushTarget])
def list_push(context: ApiContext, request: Request) -> Response:
    """List the push targets."""
    return json_response(list_page(request, push_rows(context), "target"), context.state().index)


@Route("GET", "/v1/push/{name}", TARGET.read_scope, returns=schemas.PushTarget)
def get_push(context: ApiContext, request: Request) -> Response:
    """Show a push target."""
    state, target = context.state(), find_target(context, request)
    progress = next((each for each in context.pushes() if each.target == target.name), None)
    return live_object_response(
        push_row(state, target, progress), TARGET.index_of(state, target.name), state.index
    )


@Route("GET", "/v1/push/{name}/diff", TARGET.read_scope, returns=schemas.PushDiff)
async def get_diff(context: ApiContext, request: Request) -> Response:
    """Show the differences between a push target and its desired records."""
    target, index = find_target(context, request), context.state().index
    changes = await diff_rows(context, target.name)
    return json_response({"target": target.name, "changes": changes, "note": diff_note(target)}, index)


def diff_note(target: Target) -> str:
    """Return which records a target with all records does not get; empty for other targets."""
    if target.records != "all":
        return ""
    if target.apex_ns:
        return "the SOA record is not pushed"
    return "the SOA and NS records of the apex are not pushed; apex_ns = true (--apex-ns) pushes the NS records"


async def diff_rows(context: ApiContext, target: str) -> list[Row]:
    """Read a push target and return what a push would replace. Raises ``Problem``."""
    try:
        changes = await context.pusher.diff(target)
    except PushError as error:
        raise Problem("unreachable", str(error), f"qdns push show {target}") from None
    return [_change_row(zone, change) for zone, change in changes or ()]


@Route("PUT", "/v1/push/{name}", TARGET.write_scope, Target, has_secrets=True)
def put_push(context: ApiContext, request: Request) -> Proposal:
    """Create or replace a push target."""
    name = request.values["name"]
    require_not_in_file(context, "push", name)  # else its token could be sent to another server
    target, token = context.tables.push_target(read_named(request, name))
    command = TARGET.put(target) if token is None else BatchCommand((TARGET.put(target), PUSH_TOKEN.put(token)))
    return propose_write(context, request, command, partial(_show, name))


@Route("DELETE", "/v1/push/{name}", TARGET.write_scope)
def delete_push(context: ApiContext, request: Request) -> Proposal:
    """Delete a push target; its records stay on the server."""
    name = find_target(context, request).name
    return propose_write(context, request, TARGET.delete(name), partial(_show, name))


@Route("POST", "/v1/push/{name}/pause", "services:write")
def pause_push(context: ApiContext, request: Request) -> Proposal:
    """Pause a push target."""
    return control_push(context, request, "pause")


@Route("POST", "/v1/push/{name}/resume", "services:write")
def resume_push(context: ApiContext, request: Request) -> Proposal:
    """Resume a push target."""
    return control_push(context, request, "resume")


@Route("POST", "/v1/push/{name}/refresh", "services:write")
def refresh_push(context: ApiContext, request: Request) -> Proposal:
    """Compare a push target with its desired records now."""
    return control_push(context, request, "refresh")


@Route("POST", "/v1/push/{name}/release", "services:write")
def release_push(context: ApiContext, request: Request) -> Proposal:
    """Release a held push."""
    return control_push(context, request, "release")


def control_push(
    context: ApiContext, request: Request, action: Literal["pause", "resume", "refresh", "release"]
) -> Proposal:
    """Propose an action on the push target that the path names. Raises ``Problem``."""
    name = find_target(context, request).name
    return propose_write(context, request, ControlPush(name, action), partial(_show, name))


def _show(name: str, state: State) -> Row | None:
    target = TARGET.find(state, name)
    return None if target is None else push_row(state, target, None)


def find_target(context: ApiContext, request: Request) -> Target:
    """Return the push target that the path names. Raises ``Problem``."""
    name = request.values["name"]
    target = TARGET.find(context.state(), name)
    if target is None:
        raise Problem("not_found", f"there is no push target {name}", "qdns push list")
    return target


def _change_row(zone: Name, change: Replacement) -> dict[str, Any]:
    return {
        "zone": plain(zone),
        "name": plain(change.name),
        "type": type_to_text(change.type) if change.type else "",
        "before": _records(change.before),
        "after": _records(change.after),
        "problem": change.problem,
    }


def _records(rrset: RRset | None) -> dict[str, Any] | None:
    if rrset is None:
        return None
    return {"ttl": rrset.ttl, "records": [rdata_to_text(rrset.type, rdata) for rdata in rrset.rdatas]}
