"""The pages of push targets."""

from typing import Literal

from starlette.responses import Response

from node.api.auth.authentication import require_scope
from node.api.context import ApiContext
from node.api.http.http_types import Proposal, Request
from node.api.http.problem_details import Problem
from node.api.v1 import push
from node.api_types.field_types import Row
from node.dashboard.layout import form, page, render_page
from node.dashboard.object_forms import fields_by_name, find_edited, read_action, read_with_secrets
from node.dashboard.paging import read_page
from node.dashboard.preview import call_api
from node.dashboard.results import redirect_after
from node.monitoring.delivery_problems import find_push_problems
from node.state.model.command_types import TARGET_KEYS, Target
from node.state.publishers import iter_publishers
from node.state.state import State
from node.util.fields import keys_of
from node.util.shell import quote_word
from node.zone.name import format_name

PATH = "/settings/push"
_CONTROLS: dict[Literal["pause", "resume", "refresh"], str] = {
    "pause": "Pushes to {name} paused.",
    "resume": "Pushes to {name} resumed.",
    "refresh": "Push to {name} requested.",
}


@page(PATH)
def list_targets(context: ApiContext, request: Request) -> Response:
    """Show the push targets; with ``new`` or ``edit`` also a form."""
    targets = push.TARGETS.show_all(context, context.state(), request.failures)
    edited = find_edited(request, targets, "push target")
    target_type = edited["type"] if edited else request.form.get("type") or request.query.get("new")
    return render_page(
        "push_targets.html.j2",
        context,
        request,
        part="settings",
        tab="push",
        command="qdns push list",
        targets=targets,
        alarms=_find_alarms(context, targets),
        known_zones=_find_known_zones(context.state()),
        edited=edited,
        target_type=target_type,
        titles=keys_of(Target)["type"].labelled_choices,
        keys=fields_by_name(Target, target_type, TARGET_KEYS)
        if target_type and target_type in TARGET_KEYS
        else {},
        key_names=[key.name for key in context.tsig_keys()],
    )


def _find_alarms(context: ApiContext, targets: list[Row]) -> dict[str, str]:
    """Return what the status reports as critical, by target."""
    state = context.state()
    return {
        problem.subject: problem.text
        for target in targets
        if target["name"] in state.targets  # it may have been deleted just now
        for problem in find_push_problems(state, target, context.cluster.now_ms())
        if problem.severity == "critical"
    }


def _find_known_zones(state: State) -> set[str]:
    """Return the zones that have something to push. A service may be in a zone that only a target serves."""
    return set(map(format_name, {*state.zones, *(publisher.zone for _, publisher in iter_publishers(state))}))


@page(PATH + "/{name}/diff")
async def get_diff(context: ApiContext, request: Request) -> Response:
    """Show the differences between a push target and its desired records."""
    target = push.find_target(context, request)
    changes = []
    other_addresses = []
    error = ""
    try:
        diff = await push.read_diff(context, target)
        changes = diff.changes
        other_addresses = diff.other_addresses
    except Problem as problem:
        error = problem.detail
    paging = read_page(request.query, len(changes))
    return render_page(
        "push_diff.html.j2",
        context,
        request,
        part="settings",
        command=f"qdns push diff {quote_word(target.name)}",
        target=target.name,
        changes=changes[paging.start : paging.end],
        other_addresses=other_addresses[: paging.size],
        other_count=len(other_addresses),
        paging=paging,
        error=error,
        note=push.diff_note(target),
    )


@form(PATH, "services:write")
def post_target(context: ApiContext, request: Request) -> Proposal:
    """Pause, resume or refresh a push target. Administrators can also add, change and delete them."""
    request.values = {"name": request.form.get("name", "")}
    for control, message in _CONTROLS.items():
        if control == request.form.get("action"):
            proposal = push.control_push(context, request, control)
            return redirect_after(proposal, PATH, message.format_map(request.values))
    action, name = read_action(request)
    require_scope(request.identity, "cluster:admin")
    if action == "delete":
        proposal = call_api(push.TARGETS.delete, context, request, request.values)
        result = "deleted"
    else:
        body = read_with_secrets(request.form, Target)
        proposal = call_api(push.put_push, context, request, request.values, body)
        result = "added" if action == "add" else "saved"
    return redirect_after(proposal, PATH, f"Push target {name} {result}.")
