"""Overview and service pages, operator actions."""

import json
from collections.abc import Mapping
from dataclasses import replace
from shlex import quote
from typing import Any

import msgspec
from starlette.responses import RedirectResponse, Response

from node.api.context import ApiContext
from node.api.dashboard.charts import SPANS_MS, TIMELINE_MINUTES, chart, uptime, verdict_timelines
from node.api.dashboard.layout import form, format_duration, page, redirect_after, render_page
from node.api.dashboard.preview import call_api, propose_or_preview
from node.api.http.http_types import Handler, Proposal, Reply, Request, compute_if_large
from node.api.http.names import read_name
from node.api.http.problem_details import Problem, invalid_body
from node.api.http.query_params import page_of_names, read_duration_s, read_limit
from node.api.monitoring.cluster_status import ClusterStatus, compute_with_status
from node.api.monitoring.node_status import NodeStatus
from node.api.name_order import ROWS_PER_OBJECT
from node.api.peers import PeerAnswer
from node.api.v1 import overrides
from node.api.v1.event_rows import newest_event_rows
from node.api.v1.rows import Row
from node.api.v1.service_rows import EndpointRow, ServiceSummary, full_row, service_row
from node.api.v1.services import find_service
from node.health.verdict import quorum
from node.probe.history import LATENCY_SPANS, Cell
from node.state.state import Event, ServiceState, ZoneView, listed_services
from node.util.text import split_list
from node.zone.name import plain, to_text

SPANS = {name: (span.slots, span.step_s // 60) for name, span in LATENCY_SPANS.items()}
EVENTS_SHOWN = 12
SERVICES_SHOWN = 50
SERVICE_EVENTS_SHOWN = 30
Answers = Mapping[str, PeerAnswer]
Probes = Mapping[str, list[Cell | None]]
"""The probes of one node, by address."""


@form("/services/{fqdn}", "endpoints:operate")
def post_action(context: ApiContext, request: Request) -> Reply:
    """Drain, force, fail over, maintain, or end one of these; a reason is required."""
    sent, path = request.form, f"/services/{request.values['fqdn']}"
    handler, body = _read_action(sent, request.values["fqdn"])
    if not sent.get("reason"):
        raise invalid_body([("/reason", "enter a reason")])
    values = {"fqdn": request.values["fqdn"], "address": sent.get("endpoint", "")}
    content = b"" if body is None else json.dumps(body).encode()
    reply = handler(context, replace(request, values=values, body=content))
    return redirect_after(reply, path) if isinstance(reply, Proposal) else RedirectResponse(path, 303)


@form("/services", "endpoints:operate", is_heavy=True)
def post_overrides(context: ApiContext, request: Request) -> Reply:
    """Preview or make one action on endpoints of any services."""
    sent = request.form
    body = {"endpoints": split_list(sent.get("endpoints", "")), "action": sent.get("action", "")}
    until = {"for_s": read_duration_s(sent["for"])} if sent.get("for") else {}
    return propose_or_preview(
        context, request, call_api(overrides.post_overrides, context, request, {}, body | until), part="services",
        title=f"{sent['action'].capitalize()} {sent['endpoints']}", command="qdns endpoint list", next_path="/services",
    )  # fmt: skip


def _read_action(sent: Mapping[str, str], fqdn: str) -> tuple[Handler, dict[str, Any] | None]:
    """Return the handler of the form's action, and the body it takes. Raises ``Problem``."""
    until = {"for_s": read_duration_s(sent["for"])} if sent.get("for") else {}
    options = until | ({"allow_empty": True} if "allow_empty" in sent else {})
    start = {"from_at": f"{sent['from_at']}Z"} if sent.get("from_at") else {}
    actions: dict[str, tuple[Handler, dict[str, Any] | None]] = {
        "drain": (overrides.put_drain, options),
        "undrain": (overrides.delete_drain, None),
        "force-up": (overrides.put_force, {"verdict": "up"} | options),
        "force-down": (overrides.put_force, {"verdict": "down"} | options),
        "unforce": (overrides.delete_force, None),
        "failover": (overrides.put_failover, {"to": sent.get("endpoint", "")} | options),
        "failback": (overrides.delete_failover, None),
        "end-hold": (
            overrides.post_overrides,
            {"endpoints": [f"{fqdn}/{sent.get('endpoint')}"], "action": "failback"},
        ),
        "maintenance": (overrides.put_maintenance, until | start),
        "maintained": (overrides.delete_maintenance, None),
    }
    action = sent.get("action", "")
    if action not in actions:
        raise Problem("bad_request", f"{action!r} is none of {', '.join(actions)}")
    return actions[action]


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


@page("/services")
def list_services(context: ApiContext, request: Request) -> Reply:
    """Show the services by name."""
    state = context.state()

    def show() -> Response:
        names, after = page_of_names(listed_services(state), request, read_limit(request, 200))
        rows = [service_row(state.services[name]) for name in names]
        return render_page(
            "services.html.j2", context, request, part="services", command="qdns service list",
            services=rows, after=after,
        )  # fmt: skip

    return compute_if_large(ROWS_PER_OBJECT * len(state.services), show)


@page("/services/{fqdn}")
async def get_service(context: ApiContext, request: Request) -> Reply:
    """Show a service, with the probes of each node."""
    stored = find_service(context.state(), request.values["fqdn"])
    name, span = plain(stored.service.fqdn), request.query.get("span", "1h")
    if span not in SPANS:
        raise Problem("bad_request", f"span={span} is none of {', '.join(SPANS)}")

    def show(context: ApiContext, status: ClusterStatus, answers: Answers) -> Response:
        with_secrets = request.identity.may_change(stored.service)
        (row,) = _with_details(context, [full_row(stored, with_secrets=with_secrets)], status)
        nodes = _without_replicas(status)
        names = [node.name for node in nodes]
        _add_probes(row, names, _probe_histories(context, stored, answers, span), span)
        _add_uptime(context, stored, row)
        fqdn = to_text(stored.service.fqdn)

        def is_wanted(event: Event) -> bool:
            return event.data.get("service") == fqdn or event.subject.partition(" ")[0] == fqdn

        return render_page(
            "service.html.j2", context, request, part="services", command=f"qdns service show {quote(name)}",
            service=row, nodes=nodes, span=span, spans=tuple(SPANS), step_min=SPANS[span][1],
            events=newest_event_rows(context.state(), SERVICE_EVENTS_SHOWN, is_wanted),
        )  # fmt: skip

    return await compute_with_status(context, show, f"/v1/probe-history?service={name}&span={span}")


def _probe_histories(
    context: ApiContext, stored: ServiceState, answers: Answers, span: str
) -> dict[str, Probes]:
    """Return the probes of each node by address."""
    fqdn, (count, _) = stored.service.fqdn, SPANS[span]
    own = {address: context.prober.history.cells(fqdn, address, span) for address, _ in stored.endpoints}
    return {name: _read_history(answer, count) for name, answer in answers.items()} | {context.node: own}


def _read_history(answer: PeerAnswer, count: int) -> Probes:
    """Return the probes in a peer's answer; a node of another version may send something else."""
    try:
        endpoints = msgspec.convert((answer.row or {}).get("endpoints"), dict[str, list[Cell | None]])
    except msgspec.ValidationError:
        return {}
    return {address: cells for address, cells in endpoints.items() if len(cells) == count}


def _add_probes(row: Row, names: list[str], histories: Mapping[str, Probes], span: str) -> None:
    count, minutes = SPANS[span]
    for endpoint in row["endpoints"]:
        cells = {name: histories.get(name, {}).get(endpoint["address"], [None] * count) for name in names}
        endpoint["by_node_cells"] = {name: _summary(cells[name]) for name in names}
        latencies = {
            name: [cell.mean_ms if cell and cell.good else None for cell in cells[name]] for name in names
        }
        endpoint["chart"] = chart(latencies, minutes * 60)


def _summary(cells: list[Cell | None]) -> Row:
    probes = sum(cell.probes for cell in cells if cell)
    good = sum(cell.good for cell in cells if cell)
    latest = cells[-1] or cells[-2]  # the present minute may have no probe yet
    return {
        "latency_ms": latest.mean_ms if latest and latest.good else None,
        "cells": [_verdict_label(cell) for cell in cells],
        "percent": 100 * good / probes if probes else None,
        "probes": probes,
    }


def _verdict_label(cell: Cell | None) -> str:
    if cell is None:
        return "none"
    if cell.good == cell.probes:
        return "up"
    return "some" if cell.good else "down"


def _add_uptime(context: ApiContext, stored: ServiceState, row: Row) -> None:
    """Add the share of a day, a week and a month in which each endpoint was up, as far as the events tell."""
    state, now_ms, by_address = context.state(), context.cluster.now_ms(), dict(stored.endpoints)
    for endpoint in row["endpoints"]:
        pair = (endpoint["address"], by_address[endpoint["address"]])
        endpoint["uptime"] = []
        for label, span_ms in SPANS_MS.items():
            share = uptime(state, stored.service.fqdn, pair, now_ms, span_ms)
            is_whole = share.known_ms >= span_ms * 0.99
            known_text = "" if is_whole else format_duration(share.known_ms // 1000)
            endpoint["uptime"].append({"span": label, "percent": share.percent, "known": known_text})
