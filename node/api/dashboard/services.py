"""The overview."""

import msgspec
from starlette.responses import RedirectResponse, Response

from node.api.context import ApiContext
from node.api.dashboard.charts import TIMELINE_MINUTES, verdict_timelines
from node.api.dashboard.layout import page, render_page
from node.api.http.http_types import Reply, Request
from node.api.http.names import read_name
from node.api.monitoring.cluster_status import ClusterStatus, compute_with_status
from node.api.monitoring.node_status import NodeStatus
from node.api.v1.event_rows import newest_event_rows
from node.api.v1.rows import Row
from node.api.v1.service_rows import EndpointRow, ServiceSummary
from node.health.verdict import quorum
from node.state.state import ZoneView

EVENTS_SHOWN = 12
SERVICES_SHOWN = 50


@page("/")
async def get_overview(context: ApiContext, request: Request) -> Reply:
    """Show the status of the cluster. A client that may read only some zones is sent to their list."""
    if isinstance(context.state(), ZoneView):
        return RedirectResponse("/zones", 303)

    def show(context: ApiContext, status: ClusterStatus) -> Response:
        # Services with a problem sort first, so they are the last to be cut off.
        shown = sorted(status.services, key=_is_healthy)[:SERVICES_SHOWN]
        return render_page(
            "overview.html.j2", context, request, part="home", command="qdns status",
            status=status, services=_with_details(context, shown, status), counts=_counts(status),
            events=newest_event_rows(context.state(), EVENTS_SHOWN, lambda _event: True),
        )  # fmt: skip

    return await compute_with_status(context, show)


def _with_details(context: ApiContext, rows: list[ServiceSummary], status: ClusterStatus) -> list[Row]:
    """Return services with what only the pages show: timelines, votes by node, and push targets."""
    state = context.state()
    services: list[Row] = msgspec.to_builtins(rows)
    timelines = verdict_timelines(state, context.cluster.now_ms(), [read_name(row["fqdn"]) for row in services])
    for service in services:
        fqdn, zone = read_name(service["fqdn"]), read_name(service["zone"])
        hosts = {host["name"]: host for host in service["hosts"]}
        for endpoint in service["endpoints"]:
            endpoint["by_node"] = {vote["node"]: vote for vote in endpoint["votes"]}
            endpoint["host"] = hosts.get(endpoint["address"])
            # A host name without an address is down whatever the votes.
            follows_votes = service["checked"] and endpoint["reason"] != "unresolved"
            endpoint["held"] = follows_votes and _has_no_majority(endpoint, len(state.members))
            # The Raft thread may have added the endpoint after the timelines were made.
            endpoint["cells"] = timelines.get((fqdn, endpoint["address"]), ["undecided"] * TIMELINE_MINUTES)
        service["pushes"] = [
            push
            for push in status.pushes
            if push["name"] in state.targets and state.targets[push["name"]].spec.covers(zone)
        ]
    return services


def _is_healthy(service: ServiceSummary) -> bool:
    is_resolved = all(host.state == "resolved" for host in service.hosts)
    return (
        is_resolved
        and not service.fail_open
        and all(endpoint.verdict == "up" and not endpoint.override for endpoint in service.endpoints)
    )


def _has_no_majority(endpoint: Row, members: int) -> bool:
    """Return whether the verdict is an old one, because no majority of the present votes confirms it."""
    agreeing = sum(vote["up"] == (endpoint["verdict"] == "up") for vote in endpoint["votes"])
    needed = quorum(len(endpoint["probe_from"]) or members)
    return bool(endpoint["verdict"] != "undecided" and agreeing < needed)


def _without_replicas(status: ClusterStatus) -> list[NodeStatus]:
    return [node for node in status.nodes if node.member_role != "replica"]


def _counts(status: ClusterStatus) -> Row:
    endpoints: list[EndpointRow] = []
    for service in status.services:
        endpoints += service.endpoints
    nodes = _without_replicas(status)
    replicas = [node for node in status.nodes if node.member_role == "replica"]
    lags = [node.lag_entries for node in replicas if node.lag_entries is not None]
    return {
        "nodes": len(nodes),
        "reachable": sum(node.state != "unreachable" for node in nodes),
        "replicas": len(replicas),
        "replicas_following": sum(node.state in ("ready", "connected") for node in replicas),
        "replica_lag": max(lags, default=None),
        "is_halted": any(node.name == status.node and node.state == "halted" for node in status.nodes),
        "endpoints": len(endpoints),
        "published": sum(endpoint.published for endpoint in endpoints),
        "withdrawn": sum(endpoint.verdict == "down" and not endpoint.published for endpoint in endpoints),
    }
