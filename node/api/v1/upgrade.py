"""/v1/upgrade: the next step of a rolling upgrade, and its end."""

from starlette.responses import Response

from node.api.context import ApiContext
from node.api.http.http_types import Proposal, Reply, Request, json_response
from node.api.http.problem_details import Problem
from node.api.http.routes import Route
from node.api.v1.status import compute_with_status
from node.api_types.status import ClusterStatus
from node.api_types.upgrade import UpgradeFinished, UpgradeStatus
from node.monitoring.cluster_status import node_rows
from node.monitoring.upgrade_status import (
    find_data_conflict,
    newest_read,
    nodes_blocking_upgrade,
    upgrade_status,
)
from node.state.model.command import SetFormat
from node.state.state import Accepted, State


@Route("GET", "/v1/upgrade", "read", returns=UpgradeStatus)
async def get_upgrade(context: ApiContext, _request: Request) -> Reply:
    """Show the versions of the nodes and the next step of an upgrade."""

    def show(context: ApiContext, status: ClusterStatus) -> Response:
        return json_response(upgrade_status(status.format.present, status.nodes), context.state().index)

    return await compute_with_status(context, show)


@Route("POST", "/v1/upgrade/finish", "cluster:admin", returns=UpgradeFinished)
def finish_upgrade(context: ApiContext, _request: Request) -> Proposal:
    """Raise the format of the cluster to that of its nodes.

    Versions without this format cannot run in the cluster afterwards.
    """
    nodes = node_rows(context, {}, has_digest=False)  # the Raft connections tell the versions
    newest = max(context.state().format, newest_read(nodes))
    if newest > context.state().format:
        if any(node.state == "unknown" for node in nodes):
            detail = f"{context.node} has no connection to the replicas, and does not know their versions"
            raise Problem("conflict", detail, "run qdns upgrade finish on a voter")
        if blocking := nodes_blocking_upgrade(newest, nodes):
            detail = (
                f"the upgrade cannot be finished before these nodes run the new version: {', '.join(blocking)}"
            )
            raise Problem("conflict", detail, "qdns upgrade status")
        if conflict := find_data_conflict(nodes):
            raise Problem("conflict", f"the upgrade cannot be finished: {conflict}", "qdns status")
    absent_replicas = [node.name for node in nodes if node.member_role == "replica" and not node.reads_format]

    def answer(state: State, result: Accepted) -> Response:
        body = UpgradeFinished(result.index, result.changed, state.format, absent_replicas)
        return json_response(body, result.index)

    return Proposal(SetFormat(newest), answer)
