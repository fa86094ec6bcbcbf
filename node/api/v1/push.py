"""/v1/push, and the refresh of a service's push targets."""

from collections.abc import Iterator, Sequence
from typing import Literal

from starlette.responses import Response

from node.api.context import ApiContext
from node.api.http.http_types import Proposal, Request, json_response
from node.api.http.problem_details import Problem
from node.api.http.request_body import read_named
from node.api.http.routes import SHORT_BYTES_MAX, Route
from node.api.table_sealing import seal_push_target
from node.api.v1.kinds import Status, add_routes
from node.api.v1.sealed_tables import require_not_in_file
from node.api.v1.services import find_service
from node.api_types.builders.push import iter_target_statuses
from node.api_types.overrides import RefreshedTargets
from node.api_types.push import OtherAddresses, PushChange, PushDiff, Records, TargetStatus
from node.push.delivery import PushReplacement
from node.push.errors import PushError
from node.state.apply.push_targets import TARGET
from node.state.apply.sealed_tables import PUSH_TOKEN
from node.state.model.command import BatchCommand
from node.state.model.command_types import ControlPush, Target
from node.state.publishers import find_service_targets
from node.state.state import State
from node.zone.name import Name, format_name
from node.zone.rdata_text import rdata_texts
from node.zone.rrset import RRset, type_to_text


def _iter_statuses(context: ApiContext, state: State, names: Sequence[str]) -> Iterator[TargetStatus]:
    return iter_target_statuses(state, names, context.pushes())


TARGETS = add_routes(TARGET, status=Status(TargetStatus, _iter_statuses), verbs=("list", "get", "delete"))


@Route("PUT", "/v1/push/{name}", TARGET.write_scope, Target, has_secrets=True)
def put_push(context: ApiContext, request: Request) -> Proposal:
    """Create or replace a push target.

    The usual handler would drop the token. This one stores it encrypted, in the same log entry.
    """
    name = request.values["name"]
    require_not_in_file(context, "push", name)  # else its token could be sent to another server
    target, token = seal_push_target(context.state().whole, context.cluster.keyring, read_named(request, name))
    command = TARGET.put(target) if token is None else BatchCommand((TARGET.put(target), PUSH_TOKEN.put(token)))
    return TARGETS.propose(context, request, name, command)


def find_target(context: ApiContext, request: Request) -> Target:
    """Return the push target that the path names. Raises ``Problem``."""
    state = context.state()
    name = TARGETS.find_key(context, state, request.values["name"])
    return state.targets[name].spec


# --- differences ----------------------------------------------------------------------------------


@Route("GET", "/v1/push/{name}/diff", TARGET.read_scope, returns=PushDiff)
async def get_diff(context: ApiContext, request: Request) -> Response:
    """Show the differences between a push target and its desired records."""
    target = find_target(context, request)
    index = context.state().index
    return json_response(await read_diff(context, target), index)


def diff_note(target: Target) -> str:
    """Return which records a target with all records does not get; empty for other targets."""
    if target.records != "all":
        return ""
    if target.apex_ns:
        return "the SOA record is not pushed"
    return "the SOA and NS records of the apex are not pushed; apex_ns = true (--apex-ns) pushes the NS records"


async def read_diff(context: ApiContext, target: Target) -> PushDiff:
    """Read a push target and return what a push would replace, and what it would leave. Raises ``Problem``."""
    try:
        comparison = await context.pusher.diff(target.name)
    except PushError as error:
        raise Problem("unreachable", str(error), f"qdns push show {target.name}") from None
    changes = [_show_change(zone, change) for zone, change in comparison.changes]
    others = [_show_other_addresses(zone, rrset) for zone, rrset in comparison.other_addresses]
    return PushDiff(target.name, changes, diff_note(target), others)


def _show_other_addresses(zone: Name, rrset: RRset) -> OtherAddresses:
    addresses = rdata_texts(rrset)
    return OtherAddresses(format_name(zone), format_name(rrset.name), type_to_text(rrset.type), addresses)


def _show_change(zone: Name, change: PushReplacement) -> PushChange:
    return PushChange(
        zone=format_name(zone),
        name=format_name(change.name),
        type=type_to_text(change.type) if change.type else "",
        before=_show_records(change.before),
        after=_show_records(change.after),
        problem=change.problem,
    )


def _show_records(rrset: RRset | None) -> Records | None:
    if rrset is None:
        return None
    return Records(rrset.ttl, rdata_texts(rrset))


# --- actions --------------------------------------------------------------------------------------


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


def control_push(
    context: ApiContext, request: Request, action: Literal["pause", "resume", "refresh"]
) -> Proposal:
    """Propose an action on the push target that the path names. Raises ``Problem``."""
    name = find_target(context, request).name
    return TARGETS.propose(context, request, name, ControlPush(name, action))


@Route(
    "POST",
    "/v1/services/{fqdn}/refresh",
    "endpoints:operate",
    returns=RefreshedTargets,
    body_bytes_max=SHORT_BYTES_MAX,
    makes_entry=False,
)
def post_refresh(context: ApiContext, request: Request) -> Response:
    """Compare the push targets of a service with their desired records now."""
    state = context.state()
    stored = find_service(state, request.values["fqdn"])
    names = [
        name
        for name in find_service_targets(state, stored)
        if context.main_loop.call(context.pusher.refresh, name)
    ]
    return json_response(RefreshedTargets(service=format_name(stored.service.fqdn), targets=names), state.index)
