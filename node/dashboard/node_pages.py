"""The Nodes page: who leads, whether each node is in sync, new nodes, and the transfer of leadership."""

import asyncio
from collections.abc import Mapping

from starlette.responses import Response

from node.api.context import ApiContext
from node.api.http.http_types import Compute, Download, Reply, Request
from node.api.http.problem_details import Problem, invalid_body
from node.api.v1.bulk import get_backup
from node.api.v1.join import join_info
from node.api.v1.join_tokens import put_join_token
from node.api.v1.nodes import REPLICATION_HISTORY_PATH, change_nodes, leader_row, merge_histories
from node.api_types.node_status import NodeStatus
from node.api_types.problem_summary import reported_leader
from node.cluster.peers import PeerAnswer
from node.dashboard.badges import Badge
from node.dashboard.layout import form, page, render_page
from node.dashboard.preview import call_api, show_after
from node.dashboard.results import redirect_with_message
from node.monitoring.cluster_status import node_rows
from node.monitoring.replication_history import STEP_S, STEPS, Lags, merge_lags
from node.monitoring.upgrade_status import upgrade_status
from node.state.name_servers import node_addresses
from node.util.join_token import join_command, new_join_token
from node.util.shell import quote_word

LEADER_TERMS_SHOWN = 10
IN_SYNC: Badge = ("In sync", "ok")
_LEADS_OUT_OF_REACH: Badge = ("Works, but not reachable from here", "warn")
_STATE_BADGES: dict[str, Badge] = {
    "starting": ("Starting", "warn"),
    "outdated": ("Outdated", "warn"),
    "behind": ("Behind", "bad"),
    "expired": ("Expired", "bad"),
    "halted": ("Halted", "bad"),
    "diverged": ("Data differs", "bad"),
    "unreachable": ("Unreachable", "bad"),
    "unknown": ("Unknown", ""),
}


@page("/nodes")
async def get_nodes(context: ApiContext, request: Request) -> Reply:
    """Show the state and the recent replication lag of all nodes."""
    answers, histories = await asyncio.gather(context.peers.ask(), context.peers.ask(REPLICATION_HISTORY_PATH))
    context = context.for_thread()
    return Compute(lambda: _nodes_page(context, request, answers, histories))


def _nodes_page(
    context: ApiContext,
    request: Request,
    answers: Mapping[str, PeerAnswer],
    histories: Mapping[str, PeerAnswer],
) -> Response:
    nodes = node_rows(context, answers)
    raft = context.cluster.status()
    leader_name = raft.leader if raft.has_quorum else reported_leader(nodes)
    leader = next((node for node in nodes if node.name == leader_name), None)
    badges = {node.name: sync_badge(node, leader) for node in nodes}
    if leader is not None and leader.state == "unreachable" and not raft.has_quorum:
        badges[leader.name] = _LEADS_OUT_OF_REACH
    in_sync = sum(badge in (IN_SYNC, _LEADS_OUT_OF_REACH) for badge in badges.values())

    lags, leader_terms = merge_histories(context, histories)
    return render_page(
        "nodes.html.j2",
        context,
        request,
        part="nodes",
        command="qdns node list",
        nodes=nodes,
        raft=raft,
        sync_badges=badges,
        in_sync=in_sync,
        leader=leader_name,
        upgrade=upgrade_status(context.state().format, nodes),
        lag_series=_lag_series(nodes, lags),
        step_s=STEP_S,
        span_min=STEP_S * STEPS // 60,
        leader_terms=[leader_row(term) for term in leader_terms[:LEADER_TERMS_SHOWN]],
    )


def sync_badge(node: NodeStatus, leader: NodeStatus | None) -> Badge:
    """Return whether a node has all changes of the cluster, or why not."""
    if node.state == "outdated" and node.quorum is False:
        return "No leader", "warn"
    if node.state in _STATE_BADGES:
        return _STATE_BADGES[node.state]
    if leader is None or node.quorum is False:
        return "No leader", "warn"
    if node.error or node.lag_entries is None:
        return ("Connected", "") if node.state == "connected" else ("Not ready", "warn")
    if node.lag_entries:
        return "Behind", "warn"
    # Digests can only be compared at the same index.
    is_comparable = node.state_digest and leader.state_digest and node.applied_index == leader.applied_index
    if is_comparable and node.state_digest != leader.state_digest:
        return _STATE_BADGES["diverged"]
    return IN_SYNC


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
async def post_nodes(context: ApiContext, request: Request) -> Response | Download:
    """Transfer leadership to the node in the form, or download a backup: a link could not carry a confirmation."""
    if request.form.get("action") == "backup":
        return get_backup(context, request)
    name = request.form.get("node", "")
    request.values = {"name": name}
    index = await change_nodes(context, request, "lead")
    return redirect_with_message("/nodes", index, f"Leadership transferred to {name}.")


@page("/new-node")
def get_new_node(context: ApiContext, request: Request) -> Response:
    """Show the form for a join token, or why machines cannot join this cluster with one."""
    try:
        join_info(context)
    except Problem as problem:
        return _new_node_page(context, request, obstacle=problem)
    return _new_node_page(context, request)


def _new_node_page(
    context: ApiContext, request: Request, join: str = "", obstacle: Problem | None = None
) -> Response:
    return render_page(
        "new_node.html.j2",
        context,
        request,
        part="nodes",
        command="qdns node join-token",
        join=join,
        obstacle=obstacle,
        replaceable=sorted(node_addresses(context.state()).keys() - {context.node}),
    )


@form("/new-node", "cluster:admin")
def post_new_node(context: ApiContext, request: Request) -> Reply:
    """Create a join token, and show its command once."""
    token = new_join_token(join_info(context).ca)
    role = request.form.get("role", "voter")
    command = join_command(context.api_url, token)
    body = {"sha256": token.sha256}
    if role != "replacement":
        body["role"] = role
    elif lost := request.form.get("replaces"):
        body["replaces"] = lost
        command += f" --name {quote_word(lost)}"
    else:
        raise invalid_body([("/replaces", "choose the lost node")])
    proposal = call_api(put_join_token, context, request, {"name": token.name}, body)
    return show_after(proposal, request, lambda done: _new_node_page(context, done, command))
