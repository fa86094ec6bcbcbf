"""The audit log, and the preview of an undo."""

from collections.abc import Iterator
from dataclasses import replace
from urllib.parse import unquote

from starlette.responses import RedirectResponse, Response

from node.api.context import ApiContext
from node.api.dashboard.layout import form, page, redirect_with_message, render_page
from node.api.dashboard.login import OWN_PAGE
from node.api.dashboard.sentences import describe_entry
from node.api.http.http_types import Compute, Download, Proposal, Reply, Request
from node.api.http.json_encoding import encode
from node.api.http.names import read_name
from node.api.http.problem_details import Problem
from node.api.v1.audit import AuditVerification, audit_page, plan_entry_undo, propose_undo, verify_hashes
from node.api.v1.bulk import plan_row
from node.state.state import AuditLog, State
from node.state.zone_view import find_readable_entry, readable_audit

ENTRIES_SHOWN = 50
CHANGES_SHOWN = 200
_TIMES = {"since": "T00:00:00Z", "until": "T23:59:59.999Z"}
"""The form has only dates. These times make both days count in full."""


@page("/audit")
def get_audit(context: ApiContext, request: Request) -> Compute:
    """Show who changed what, when and why."""
    return Compute(lambda: _audit_page(context, request))


def _read_filters(request: Request) -> tuple[dict[str, str], dict[str, str]]:
    """Return the filters as the form has them, and as a query of the API."""
    values = {key: value.strip() for key, value in request.query.items() if value.strip() and key != "done"}
    times = {key: f"{values[key]}{time}" for key, time in _TIMES.items() if key in values}
    return values, values | times | {"limit": str(ENTRIES_SHOWN)}


def _audit_page(context: ApiContext, request: Request, verified: AuditVerification | None = None) -> Response:
    values, query = _read_filters(request)
    entries, older = audit_page(readable_audit(context.state()), replace(request, query=query))
    return render_page(
        "audit.html.j2", context, request, part="activity", command=f"qdns event {'verify' if verified else 'audit'}",
        entries=entries, values=values, older=older, verified=verified,
    )  # fmt: skip


@page("/audit/verify")
def get_verification(context: ApiContext, request: Request) -> Compute:
    """Verify the hashes of the audit log."""
    return Compute(lambda: _audit_page(context, request, verify_hashes(context.state().audit, "")))


@page("/audit/export")
def get_export(context: ApiContext, request: Request) -> Download:
    """Download all entries that the filters select, one JSON object on each line."""
    state, query = context.state(), _read_filters(request)[1]
    # A trial on an empty log refuses a wrong filter now: once the download has begun, no error can be sent.
    audit_page(AuditLog(), replace(request, query=query))

    def lines() -> Iterator[bytes]:
        log = readable_audit(state)
        after: str | None = str(log.next)
        while after is not None:
            entries, after = audit_page(log, replace(request, query=query | {"after": after}))
            yield from map(encode, entries)

    return Download(lines, "application/jsonl", "audit.jsonl", state.index, request.identity.name)


@page("/undo/{index}")
def get_undo(context: ApiContext, request: Request) -> Compute:
    """Show what an undo would change."""
    return Compute(lambda: _undo_page(context, request), kind="past")


def _undo_page(context: ApiContext, request: Request) -> Response:
    plan, state = plan_entry_undo(context, request)
    row, index = plan_row(plan, state.index), request.values["index"]
    changes = [change for change in row.changes if change.change != "left"]
    entry = find_readable_entry(state, int(index))
    return render_page(
        "records_plan.html.j2", context, request, part="activity", command=f"qdns undo {index}",
        title="Undo a change", about=describe_entry(entry) if entry else "", action=f"/undo/{index}", back=("/audit", "Audit log"),
        changes=changes[:CHANGES_SHOWN], count=len(changes),
        kept=[change for change in row.changes if change.change == "left"][:CHANGES_SHOWN],
        sent={"plan": row.plan},
    )  # fmt: skip


@form("/undo/{index}", "read", is_heavy=True)
def post_undo(context: ApiContext, request: Request) -> Reply:
    """Undo a log entry as it was shown, or at once if nothing of it has changed since. Then go to ``next``."""
    plan, state = plan_entry_undo(context, request)
    is_partial = any(change.change == "left" for change in plan_row(plan, state.index).changes)
    if "plan" not in request.form and (is_partial or not plan.steps):
        return RedirectResponse(request.path, 303)
    reply = propose_undo(plan, state, request.form.get("plan", ""))
    if not isinstance(reply, Proposal):
        return reply
    path = request.form.get("next", "")
    path = path if OWN_PAGE.fullmatch(path) else "/audit"
    return replace(
        reply,
        answer=lambda after, accepted: redirect_with_message(
            _page_or_list(after, path), accepted.index, "Change undone."
        ),
        refuse=None,
    )


def _page_or_list(state: State, path: str) -> str:
    """Return the path, or that of the list if the undo has deleted the page's zone or service."""
    kind, _, rest = path.partition("?")[0].removeprefix("/").partition("/")
    if kind not in ("zones", "services") or not rest:
        return path
    try:
        name = read_name(unquote(rest.partition("/")[0]))
    except Problem:
        return f"/{kind}"
    return path if name in (state.zones if kind == "zones" else state.services) else f"/{kind}"
