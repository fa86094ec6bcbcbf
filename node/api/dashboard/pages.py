"""Push, query and search pages."""

from shlex import quote
from typing import Literal

from starlette.responses import RedirectResponse, Response

from node.api.context import ApiContext
from node.api.dashboard.layout import form, page, redirect_after, render_page, settings_tabs
from node.api.dashboard.receivers import edit_target, settings_of_type
from node.api.http.http_types import Compute, Reply, Request
from node.api.http.problem_details import Problem
from node.api.http.query_params import read_limit
from node.api.v1 import push
from node.api.v1.events import compute_explanation, explanation_row
from node.api.v1.search import SearchMatch, find_rows
from node.state.model.command_types import TARGET_KEYS, Target
from node.state.model.target_types import TARGET_TYPES

ACTIONS: tuple[Literal["pause", "resume", "refresh", "release"], ...] = (
    "pause",
    "resume",
    "refresh",
    "release",
)
TYPES = ("A", "AAAA", "CNAME", "MX", "NS", "SOA", "SRV", "TXT", "CAA", "PTR", "HTTPS")


@page("/settings")
def get_settings(context: ApiContext, request: Request) -> Response:
    """Go to the first settings page that the client may open."""
    _, _, path = settings_tabs(context, request)[0]
    return RedirectResponse(path, 303)


@page("/settings/push")
def list_push(context: ApiContext, request: Request) -> Response:
    """Show the push targets with the last attempt of each node."""
    targets = push.TARGETS.show_all(context, context.state())
    return render_page(
        "push.html.j2", context, request, part="settings", command="qdns push list", targets=targets,
        types=TARGET_TYPES,
        server_keys=settings_of_type(Target, "rfc2136", TARGET_KEYS),
        provider_keys=settings_of_type(Target, "desec", TARGET_KEYS),  # all providers have the same keys
    )  # fmt: skip


@page("/settings/push/{name}/diff")
async def get_diff(context: ApiContext, request: Request) -> Response:
    """Show the differences between a push target and its desired records."""
    target = push.find_target(context, request)
    changes, error, name = None, "", target.name
    try:
        changes = await push.diff_rows(context, name)
    except Problem as problem:
        error = problem.detail
    return render_page(
        "push_diff.html.j2", context, request, part="settings", command=f"qdns push diff {quote(name)}",
        target=name, changes=changes, error=error, note=push.diff_note(target),
    )  # fmt: skip


@form("/settings/push", "services:write")
def post_action(context: ApiContext, request: Request) -> Reply:
    """Pause, resume, refresh or release a push target. Administrators can also add, change and delete them."""
    if request.form.get("action") in ("add", "change", "delete"):
        return edit_target(context, request)
    action = next((name for name in ACTIONS if name == request.form.get("action")), None)
    if action is None:
        raise Problem("bad_request", f"{request.form.get('action')!r} is none of {', '.join(ACTIONS)}")
    request.values = {"name": request.form.get("name", "")}
    return redirect_after(push.control_push(context, request, action), "/settings/push")


@page("/query")
def get_query(context: ApiContext, request: Request) -> Response | Compute:
    """Explain a DNS answer."""
    return compute_explanation(request, lambda: _query_page(context, request))


def _query_page(context: ApiContext, request: Request) -> Response:
    name, at, client = (request.query.get(key, "").strip() for key in ("name", "at", "from"))
    type_ = request.query.get("type", "A")
    explanation, error, command = None, "", "qdns explain NAME"
    if name:
        try:
            explanation = explanation_row(context, request)
            command = f"qdns explain {quote(name)} {quote(type_)}"
            if at:
                command += f" --at {quote(at)}"
            if client:
                command += f" --from {quote(client)}"
        except Problem as problem:
            error = problem.detail
    return render_page(
        "query.html.j2", context, request, part="services", command=command,
        name=name, type=type_, client=client, at=at, types=TYPES, explanation=explanation, error=error,
    )  # fmt: skip


@page("/search")
def get_search(context: ApiContext, request: Request) -> Compute:
    """Find zones, records and endpoints."""
    return Compute(lambda: _search_page(context, request))


def _search_page(context: ApiContext, request: Request) -> Response:
    words = request.query.get("q", "").strip()
    matches: list[SearchMatch] = []
    is_cut, error = False, ""
    try:
        if words:
            matches, is_cut = find_rows(context, words, read_limit(request))
    except Problem as problem:
        error = problem.detail
    return render_page(
        "search.html.j2", context, request, part="search", command=f"qdns find {quote(words) or 'WORD'}",
        words=words, matches=matches, is_cut=is_cut, error=error,
    )  # fmt: skip
