"""/v1/push."""

from collections.abc import Iterator, Sequence
from typing import Annotated, Literal, Self

import msgspec
from msgspec import Meta
from starlette.responses import Response

from node.api.context import ApiContext
from node.api.http.field_types import Index, Timestamp
from node.api.http.http_types import Proposal, Request, json_response
from node.api.http.problem_details import Problem
from node.api.http.request_body import read_named
from node.api.http.routes import Route
from node.api.v1.kinds import Status, add_routes
from node.api.v1.rows import format_time
from node.api.v1.sealed_tables import require_not_in_file
from node.push.delivery import Replacement
from node.push.errors import PushError
from node.state.apply.push_targets import TARGET, DeliveryWord, describe_delivery
from node.state.apply.sealed_tables import PUSH_TOKEN
from node.state.model.command import BatchCommand
from node.state.model.command_types import ControlPush, RecordFailure, Target
from node.state.state import Delivery, State
from node.zone.name import Name, plain
from node.zone.rrset import RRset, rdata_to_text, type_to_text


class Attempt(msgspec.Struct):
    """A node's last attempt to update a push target."""

    node: str
    index: Index
    ok: bool
    at: Timestamp
    detail: str


class PushFailure(msgspec.Struct):
    """Records that a push target refused."""

    zone: str
    name: str
    type: Annotated[str, Meta(description="empty for the whole zone")]
    code: Annotated[str, Meta(description="one word for the reason")]
    detail: str


class TargetStatus(Status):
    """The progress of a push target."""

    state: DeliveryWord
    held: Annotated[str, Meta(description="why an operator must release the push; empty if it is not held")]
    applied_index: Annotated[int, Meta(description="log index that the target has")]
    desired_index: Annotated[int, Meta(description="log index that it should have")]
    behind_s: float
    done_at: Timestamp
    detail: str
    failed: Annotated[int, Meta(description="how many RRsets could not be delivered")]
    failures: Annotated[list[PushFailure], Meta(description="the first 100 of them")]
    attempts: list[Attempt]

    @classmethod
    def of(cls, context: ApiContext, state: State, keys: Sequence[str]) -> Iterator[Self]:
        """Yield the progress of each target, with the last attempt of each node."""
        progress_by_name = {progress.target: progress for progress in context.pushes()}
        for name in keys:
            delivery = state.deliveries.get(name, Delivery())
            desired_index, behind_s = delivery.applied_index, 0.0
            if progress := progress_by_name.get(name):  # the pusher may not know a new target yet
                desired_index, behind_s = progress.wanted, round(progress.behind_s, 1)
            word, detail = describe_delivery(delivery, desired_index)
            attempts = [
                Attempt(node, attempt.index, attempt.ok, format_time(attempt.at_ms), attempt.detail)
                for node, attempt in delivery.attempts
            ]
            yield cls(
                state=word,
                held=delivery.held,
                applied_index=delivery.applied_index,
                desired_index=desired_index,
                behind_s=behind_s,
                done_at=format_time(delivery.at_ms),
                detail=detail,
                failed=delivery.failed,
                failures=[_show_failure(failure) for failure in delivery.failures],
                attempts=attempts,
            )


def _show_failure(failure: RecordFailure) -> PushFailure:
    type_text = type_to_text(failure.type) if failure.type else ""
    return PushFailure(plain(failure.zone), plain(failure.name), type_text, failure.code, failure.detail)


TARGETS = add_routes(TARGET, status=TargetStatus, verbs=("list", "get", "delete"))


@Route("PUT", "/v1/push/{name}", TARGET.write_scope, Target, has_secrets=True)
def put_push(context: ApiContext, request: Request) -> Proposal:
    """Create or replace a push target.

    The usual handler would drop the token. This one stores it encrypted, in the same log entry.
    """
    name = request.values["name"]
    require_not_in_file(context, "push", name)  # else its token could be sent to another server
    target, token = context.tables.push_target(read_named(request, name))
    command = TARGET.put(target) if token is None else BatchCommand((TARGET.put(target), PUSH_TOKEN.put(token)))
    return TARGETS.propose(context, request, name, command)


def find_target(context: ApiContext, request: Request) -> Target:
    """Return the push target that the path names. Raises ``Problem``."""
    state = context.state()
    name = TARGETS.find_key(context, state, request.values["name"])
    return state.targets[name].spec


# --- differences ----------------------------------------------------------------------------------


class Records(msgspec.Struct):
    """The records of one name and type on a push target."""

    ttl: int
    records: list[str]


class PushChange(msgspec.Struct):
    """An RRset that a push would replace."""

    zone: str
    name: str
    type: str
    before: Records | None
    after: Records | None
    problem: Annotated[str, Meta(description="why the target cannot hold it; empty if it can")]


class PushDiff(msgspec.Struct):
    """Differences between a push target and its desired records."""

    target: str
    changes: list[PushChange]
    note: Annotated[str, Meta(description="which records are not compared; may be empty")]


@Route("GET", "/v1/push/{name}/diff", TARGET.read_scope, returns=PushDiff)
async def get_diff(context: ApiContext, request: Request) -> Response:
    """Show the differences between a push target and its desired records."""
    target, index = find_target(context, request), context.state().index
    changes = await diff_rows(context, target.name)
    return json_response(PushDiff(target.name, changes, diff_note(target)), index)


def diff_note(target: Target) -> str:
    """Return which records a target with all records does not get; empty for other targets."""
    if target.records != "all":
        return ""
    if target.apex_ns:
        return "the SOA record is not pushed"
    return "the SOA and NS records of the apex are not pushed; apex_ns = true (--apex-ns) pushes the NS records"


async def diff_rows(context: ApiContext, target: str) -> list[PushChange]:
    """Read a push target and return what a push would replace. Raises ``Problem``."""
    try:
        changes = await context.pusher.diff(target)
    except PushError as error:
        raise Problem("unreachable", str(error), f"qdns push show {target}") from None
    return [_show_change(zone, change) for zone, change in changes or ()]


def _show_change(zone: Name, change: Replacement) -> PushChange:
    return PushChange(
        zone=plain(zone),
        name=plain(change.name),
        type=type_to_text(change.type) if change.type else "",
        before=_show_records(change.before),
        after=_show_records(change.after),
        problem=change.problem,
    )


def _show_records(rrset: RRset | None) -> Records | None:
    if rrset is None:
        return None
    return Records(rrset.ttl, [rdata_to_text(rrset.type, rdata) for rdata in rrset.rdatas])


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


@Route("POST", "/v1/push/{name}/release", "services:write")
def release_push(context: ApiContext, request: Request) -> Proposal:
    """Release a held push."""
    return control_push(context, request, "release")


def control_push(
    context: ApiContext, request: Request, action: Literal["pause", "resume", "refresh", "release"]
) -> Proposal:
    """Propose an action on the push target that the path names. Raises ``Problem``."""
    name = find_target(context, request).name
    return TARGETS.propose(context, request, name, ControlPush(name, action))
