"""/v1/status, /healthz, /readyz, /metrics."""

from collections.abc import Callable, Collection, Iterable

from starlette.responses import JSONResponse, PlainTextResponse, Response

from node.api.context import ApiContext
from node.api.http.http_types import Compute, Parameter, Reply, Request, json_response
from node.api.http.query_params import read_flag
from node.api.http.routes import FLAG, Route
from node.api.node_links import cors_headers
from node.api_types.node_status import NodeStatus
from node.api_types.problem_summary import merge_problems
from node.api_types.status import ClusterStatus
from node.cluster.freshness import is_in_contact
from node.monitoring.cluster_status import build_status, local_row, monitor_row, readable_row
from node.monitoring.metrics import CONTENT_TYPE, expose
from node.monitoring.signing_problems import expired_signatures_reason
from node.state.state import ZoneView
from node.util.cancellation import keep_pace
from node.util.text import DIVERGED_TEXT, describe_halt, format_seconds


@Route("GET", "/metrics", "read", answers_early=True)
def get_metrics(context: ApiContext, _request: Request) -> Compute:
    """Prometheus metrics."""
    context = context.for_thread()
    return Compute(lambda: Response(expose(context), media_type=CONTENT_TYPE), kind="metrics")


@Route(
    "GET",
    "/v1/status",
    "read",
    returns=ClusterStatus | NodeStatus,
    query=(
        Parameter(
            "scope",
            {"enum": ["cluster", "local", "all", "monitor"]},
            "local: only this node; all: ask every replica, too; monitor: like local, for the other nodes",
        ),
        Parameter("brief", FLAG, "true: leave `services` empty, which is much faster with thousands of them"),
    ),
    answers_early=True,
    accepts_zone_scopes=True,
)
async def get_status(context: ApiContext, request: Request) -> Reply:
    """Show nodes, services and problems."""
    if request.query.get("scope") in ("local", "monitor"):
        return Compute(lambda: _node_status(context.for_thread(has_pushes=False), request))
    replicas = context.cluster.status().replica_names if request.query.get("scope") == "all" else ()
    is_brief = bool(read_flag(request, "brief"))

    def show(fixed: ApiContext, status: ClusterStatus) -> Response:
        # Commands such as "qdns service list" show only a part of the status, in which a row may be missing.
        request.warnings += (problem.text for problem in status.problems if problem.code == "check_failed")
        if is_brief:
            status.merged_problems = merge_problems(status)
            status.failure_groups = []
        return json_response(status, fixed.state().index)

    return await compute_with_status(context, show, replicas=replicas, is_brief=is_brief)


def _node_status(context: ApiContext, request: Request) -> Response:
    row = local_row(context) if request.query["scope"] == "local" else monitor_row(context)
    return json_response(readable_row(context.state(), row), context.state().index)


@Route("GET", "/healthz", None)
async def get_healthz(context: ApiContext, _request: Request) -> Response:
    """Liveness of the process.

    Only problems that a restart can solve count here.
    """
    problems = await context.main_loop.run(context.liveness.check(for_restart=True))
    return _checks_response((part, problems[part]) for part in ("raft", "dns"))


@Route("GET", "/readyz", None)
async def get_readyz(context: ApiContext, request: Request) -> Response:
    """Readiness of this node.

    ``?noleader`` says only whether the node answers DNS queries, for anycast and load balancers. Dashboards of other
    nodes may read it, to find a node that works.
    """
    if "noleader" in request.query:
        parts = [("dns", await _answering_problem(context))]
    else:
        problems = await context.main_loop.run(context.liveness.check())
        parts = [
            ("node", problems["dns"] or _former_answers_problem(context)),
            ("leader", _leader_problem(context)),
            ("store", problems["raft"] or context.dns.freshness.not_ready_reason()),
        ]
        if context.cluster.status().is_diverged:
            parts.append(("data", DIVERGED_TEXT))
    # The nodes that follow a leader have the same signatures, so they would all withdraw their routes together.
    if "noleader" not in request.query or not is_in_contact(context.cluster.status()):
        parts += _signature_checks(context)
    response = _checks_response(parts, context.dns.freshness.outdated_reason())
    response.headers.update(cors_headers(context, request))
    return response


async def _answering_problem(context: ApiContext) -> str:
    """Return why queries get no answer from the node's data, or an empty text.

    A lost quorum, a blocked Raft thread and a flood do not count. They can hit all nodes at once, and if all
    withdraw their routes, the domain is gone.
    """
    return (
        context.dns.freshness.not_ready_reason()
        or _former_answers_problem(context)
        or await context.main_loop.run(context.liveness.answer_problem())
    )


def _signature_checks(context: ApiContext) -> list[tuple[str, str]]:
    """Return a failed check if all signatures have expired, else none."""
    now_ms = (
        context.cluster.now_ms() if is_in_contact(context.cluster.status()) else context.cluster.latest_ms()
    )
    reason = expired_signatures_reason(context.state(), now_ms // 1000)
    return [("signatures", reason)] if reason else []


def _former_answers_problem(context: ApiContext) -> str:
    if context.dns.has_former_answers():
        return "the UDP workers still have the answers from before the restart"
    return ""


@Route("GET", "/health", None)
async def get_health(context: ApiContext, request: Request) -> Response:
    """Liveness of DNS, Raft and the prober.

    Clients of etcd, and those that accept JSON, get etcd's form: ``{"health": "true", "reason": ""}``.
    """
    problems = await context.main_loop.run(context.liveness.check())
    diverged = DIVERGED_TEXT if context.cluster.status().is_diverged else ""
    parts = [
        ("dns", problems["dns"] or context.dns.freshness.not_ready_reason() or diverged),
        ("raft", problems["raft"] or _leader_problem(context)),
        ("probes", problems["probes"]),
        *_signature_checks(context),
    ]
    if not _expects_etcd_health(request):
        return _checks_response(parts, context.dns.freshness.outdated_reason())
    reason = "; ".join(f"{name}: {problem}" for name, problem in parts if problem)
    return JSONResponse({"health": "false" if reason else "true", "reason": reason}, 503 if reason else 200)


def _expects_etcd_health(request: Request) -> bool:
    """Return whether the client expects the JSON of etcd's health check."""
    accept = request.headers.get("accept")
    if accept is None:  # ``etcdctl cluster-health`` sends none; it has the user agent of Go's library
        return request.headers.get("user-agent", "").startswith("Go-http-client/")
    return "application/json" in accept


def _leader_problem(context: ApiContext) -> str:
    replica = context.cluster.status()
    if replica.halt is not None:
        return describe_halt("this node", replica.halt.reason)
    if replica.stalled_s:
        return f"this node is the leader, but has been unable to commit for {format_seconds(round(replica.stalled_s))}"
    if replica.leader is None:
        return "no leader is known"
    if not replica.has_quorum:
        return "no contact with a majority of the nodes"
    return "this node has not caught up with the leader" if context.dns.freshness.outdated_reason() else ""


def _checks_response(parts: Iterable[tuple[str, str]], outdated_reason: str = "") -> Response:
    lines = [f"[-]{name} not ok: {problem}\n" if problem else f"[+]{name} ok\n" for name, problem in parts]
    if outdated_reason:
        lines.append(f"[!]data may be outdated: {outdated_reason}\n")
    return PlainTextResponse("".join(lines), 503 if any(line.startswith("[-]") for line in lines) else 200)


async def compute_with_status(
    context: ApiContext,
    show: Callable[[ApiContext, ClusterStatus], Response],
    *,
    replicas: Collection[str] = (),
    is_brief: bool = False,
) -> Compute:
    """Call ``show`` with a context and the status document, in a thread.

    Of the replicas, only those in ``replicas`` are asked for their status.
    """
    answers = await context.peers.ask(replicas=replicas)

    def work() -> Response:
        fixed = context.for_thread()
        # During the thousands of votes on a dead server, it would take 25 times as long. But many customers who ask
        # at that moment must not delay those votes.
        if is_brief and not isinstance(fixed.state(), ZoneView):
            keep_pace()
        return show(fixed, build_status(fixed, answers, is_brief=is_brief))

    return Compute(work)
