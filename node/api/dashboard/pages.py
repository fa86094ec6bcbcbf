"""Cluster, events, push and query pages."""

from itertools import islice
from shlex import quote

from starlette.responses import RedirectResponse, Response

from node.api.context import ApiContext
from node.api.dashboard.charts import chart
from node.api.dashboard.layout import form, page, render_page, settings_tabs
from node.api.http.cancellation import until_cancelled
from node.api.http.http_types import Compute, Download, Reply, Request, compute_if_large
from node.api.http.problem_details import Problem
from node.api.http.query_params import read_count, read_limit
from node.api.monitoring.cluster_status import ClusterStatus, compute_with_status
from node.api.monitoring.node_status import NodeStatus
from node.api.monitoring.replication_history import STEP_S, STEPS, Lags, merge_lags
from node.api.peers import PeerAnswer
from node.api.v1.bulk import get_backup
from node.api.v1.event_rows import event_row
from node.api.v1.events import compute_explanation, entry_row, explanation_row, read_patterns
from node.api.v1.nodes import (
    REPLICATION_HISTORY_PATH,
    change_nodes,
    leader_row,
    merge_histories,
)
from node.api.v1.search import SearchMatch, find_rows
from node.state.changes.older_events import iter_kept_events
from node.state.state import Event, State, event_matches
from node.state.zone_view import find_readable_entry
from node.util.text import Glob

LEADER_TERMS_SHOWN = 20
EVENTS_SHOWN = 100
TYPES = ("A", "AAAA", "CNAME", "MX", "NS", "SOA", "SRV", "TXT", "CAA", "PTR", "HTTPS")


@page("/settings")
def get_settings(context: ApiContext, request: Request) -> Response:
    """Go to the first settings page that the client may open."""
    _, _, path = settings_tabs(context, request)[0]
    return RedirectResponse(path, 303)


@page("/nodes")
async def get_cluster(context: ApiContext, request: Request) -> Reply:
    """Show the status and the recent replication lag of all nodes."""

    def show(context: ApiContext, status: ClusterStatus, histories: dict[str, PeerAnswer]) -> Response:
        lags, leader_terms = merge_histories(context, histories)
        return render_page(
            "cluster.html.j2", context, request, part="nodes", command="qdns node list",
            status=status, span_min=STEP_S * STEPS // 60,
            lag=chart(_lag_series(status.nodes, lags), STEP_S, "entries"),
            leader_terms=[leader_row(term) for term in leader_terms[:LEADER_TERMS_SHOWN]],
        )  # fmt: skip

    return await compute_with_status(context, show, REPLICATION_HISTORY_PATH)


def _lag_series(nodes: list[NodeStatus], lags: Lags) -> Lags:
    """Return one series for each voter and learner, and one for all replicas."""
    series: Lags = {}
    replica_lags = []
    for node in nodes:
        steps = lags.get(node.name, [None] * STEPS)
        if node.member_role == "replica":
            replica_lags.append({"slowest replica": steps})
        else:
            series[node.name] = steps
    return series | merge_lags(replica_lags)


@form("/nodes", "cluster:admin")
async def post_cluster(context: ApiContext, request: Request) -> Response | Download:
    """Transfer leadership to the node in the form, or download a backup: a link could not carry a confirmation."""
    if request.form.get("action") == "backup":
        return get_backup(context, request)
    request.values = {"name": request.form.get("node", "")}
    return RedirectResponse(f"/nodes?done={await change_nodes(context, request, 'lead')}", 303)


@page("/activity")
def list_events(context: ApiContext, request: Request) -> Reply:
    """Show events by kind and subject, newest first; with ``at`` what a log entry changed."""
    index = read_count(request, "at", 0)
    if index:
        return Compute(lambda: _entry_page(context, request, index), kind="past")
    state, patterns = context.state(), read_patterns(request.query.get("kind", ""))
    return compute_if_large(
        len(state.events) * len(patterns), lambda: _events_page(context, state, request, patterns)
    )


def _events_page(context: ApiContext, state: State, request: Request, patterns: list[Glob]) -> Response:
    kind, subject = (request.query.get(key, "").strip() for key in ("kind", "of"))
    before = read_count(request, "before", 0)

    def is_wanted(event: Event) -> bool:
        is_shown = (not before or event.index < before) and subject.lower() in event.subject.lower()
        return is_shown and event_matches(event, patterns)

    events = list(islice(filter(is_wanted, until_cancelled(iter_kept_events(state))), EVENTS_SHOWN + 1))
    return render_page(
        "events.html.j2", context, request, part="activity",
        command=f"qdns event list --kind {quote(kind)}" if kind else "qdns event list --follow",
        events=[event_row(event) for event in events[:EVENTS_SHOWN]], kind=kind, of=subject, before=before,
        older=events[EVENTS_SHOWN].index + 1 if len(events) > EVENTS_SHOWN else None,
        kinds=sorted({event.kind for event in state.events.values()}),
    )  # fmt: skip


def _entry_page(context: ApiContext, request: Request, index: int) -> Response:
    state = context.state()
    audited = find_readable_entry(state, index)
    return render_page(
        "event.html.j2", context, request, part="activity", command=f"qdns event show {index}",
        entry=entry_row(context, state, index), can_undo=audited is not None and bool(audited.changes),
    )  # fmt: skip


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
