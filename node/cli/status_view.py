"""Print the status of the cluster."""

import shlex
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from node.cli.output import Column, Printer, age_column, or_dash, state_column
from node.cli.times import age_s, grouped
from node.util.text import format_duration, pluralize

Json = Mapping[str, Any]

NODE_STATES: dict[str, str] = {
    "ready": "● ready",
    "starting": "◐ starting",
    "outdated": "! outdated",
    "expired": "✕ expired",
    "connected": "● connected",
    "halted": "! halted",
    "diverged": "! diverged",
    "unreachable": "✕ unreachable",
    "unknown": "◌ unknown",
}
REPLICA_ROWS_MAX = 5
"""With more replicas, the status has one line for all of them."""
VERDICTS = {"up": "●", "down": "✕", "undecided": "◐"}
PUSH_STATES: dict[str, str] = {
    "synced": "● synced",
    "partial": "! partial",
    "behind": "! behind",
    "failing": "✕ failing",
    "idle": "-",
    "held": "✕ held",
    "paused": "! paused",
}
_PUSH_ORDER = ("held", "failing", "paused", "behind", "synced")
"""The states of a push target, the worst first."""


def _uptime(node: Json) -> str:
    seconds = age_s(node.get("started_at"))
    return "-" if seconds is None else format_duration(seconds)


def _lag(node: Json) -> str:
    if node.get("role") == "leader":
        return "-"
    away_s = age_s(node.get("since_at"))
    text = or_dash(node.get("lag_entries"))
    return text if away_s is None else f"{text} ({format_duration(away_s)})"


def _role(row: Json) -> str:
    """Return leader, follower or candidate, or the member role of a node that does not vote."""
    member_role = row.get("member_role", "voter")
    return or_dash(row.get("role")) if member_role == "voter" else str(member_role)


def count_running(nodes: Iterable[Json]) -> int:
    """Count the nodes that are ready, answer without a leader, or are connected with an unknown status."""
    return sum(node["state"] in ("ready", "outdated", "connected") for node in nodes)


def split_replicas(nodes: Sequence[Json]) -> tuple[list[Json], list[Json]]:
    """Return the voters and learners, and the replicas."""
    replicas = [node for node in nodes if node.get("member_role") == "replica"]
    return [node for node in nodes if node.get("member_role") != "replica"], replicas


def running_text(nodes: Sequence[Json]) -> str:
    """Return ``1 node``, ``3 of 3 nodes``, or ``3 of 3 nodes, 29 of 30 replicas``."""
    others, replicas = split_replicas(nodes)
    text = _running_share(others, "node")
    return f"{text}, {_running_share(replicas, 'replica')}" if replicas else text


def _running_share(nodes: Sequence[Json], noun: str) -> str:
    running, total = count_running(nodes), pluralize(len(nodes), noun)
    return total if running == len(nodes) == 1 else f"{running} of {total}"


def _replica_summary(replicas: Sequence[Json]) -> str:
    """Return ``30 replicas: ● 29 connected  ✕ 1 unreachable, largest lag 12``."""
    counts = Counter(node["state"] for node in replicas)
    states = [text.replace(" ", f" {counts[state]} ") for state, text in NODE_STATES.items() if counts[state]]
    lag = max((node["lag_entries"] for node in replicas if node["lag_entries"] is not None), default=None)
    return f"{pluralize(len(replicas), 'replica')}: {'  '.join(states)}, largest lag {or_dash(lag)}"


def _number(title: str, key: str) -> Column:
    return Column(title, key, right=True, raw=lambda row: row.get(key))


def _milliseconds(title: str, key: str) -> Column:
    def text(row: Json) -> str:
        return "-" if row.get(key) is None else f"{row[key]} ms"

    return Column(title, text, right=True, raw=lambda row: row.get(key))


def node_columns(own: str) -> tuple[Column, ...]:
    """Return the columns of the nodes; the node that answered, ``own``, gets a star."""
    return (
        Column("NODE", lambda row: f"{row['name']} *" if row["name"] == own else row["name"]),
        Column("SITE", "site"),
        Column("ROLE", _role, raw=lambda row: row.get("role")),
        state_column(NODE_STATES),
        _number("TERM", "term"),
        _number("COMMIT", "commit_index"),
        _number("APPLIED", "applied_index"),
        Column("LAG", _lag, right=True, raw=lambda row: row.get("lag_entries")),
        Column("VERSION", "version"),
        _milliseconds("RTT", "round_trip_ms"),
        _milliseconds("TIMEOUT", "election_timeout_ms"),
        Column("FORMAT", "reads_format", right=True, wide=True),
        Column("UPTIME", _uptime, wide=True, raw=lambda row: row.get("started_at")),
        Column("DIGEST", lambda row: or_dash(row.get("state_digest"))[:12], wide=True),
        Column("DNS", "dns", wide=True),
        Column("API", "api", wide=True),
        Column("ERROR", "error", wide=True),
    )


def verdict_summary(service: Json) -> str:
    """Count the endpoints of a service by state: ``● 2 up  ✕ 1 down  ◌ 1 standby``."""
    counts = Counter(_endpoint_state(service, endpoint) for endpoint in service["endpoints"])
    order = (
        "up",
        "down",
        "undecided",
        "unresolved",
        "standby",
        "flapping",
        "waiting",
        "drained",
        "forced up",
        "forced down",
    )
    symbols = VERDICTS | {"unresolved": "✕", "forced up": "⚑", "forced down": "⚑"}
    return "  ".join(f"{symbols.get(word, '◌')} {counts[word]} {word}" for word in order if counts[word])


def _endpoint_state(service: Json, endpoint: Json) -> str:
    override = endpoint.get("override")
    if override:
        return {"drain": "drained", "up": "forced up", "down": "forced down"}[override["kind"]]
    if endpoint.get("reason") in ("flapping", "waiting"):
        return str(endpoint["reason"])
    if any(
        host["name"] == endpoint["address"] and host["state"] == "unresolved"
        for host in service.get("hosts", ())
    ):
        return "unresolved"
    # The mode is not the only cause of standbys: a CNAME, a limit on addresses and weight 0 also leave endpoints out.
    may_be_standby = service.get("mode") == "active-standby" or endpoint.get("reason") == "standby"
    is_held_back = may_be_standby and not endpoint["published"]
    return "standby" if endpoint["verdict"] == "up" and is_held_back else str(endpoint["verdict"])


def in_dns(service: Json) -> str:
    """Return the number of published endpoints."""
    text = f"{len(service['published'])} of {len(service['endpoints'])}"
    maintenance = service.get("maintenance")
    if maintenance and maintenance["active"]:
        return f"{text} (maintenance)"
    return f"{text} (fail-open)" if service.get("fail_open") else text


def push_state(service: Json, pushes: Iterable[Json]) -> str:
    """Return the worst push state of a service's records."""
    states = {
        _state_there(service, push)
        for push in pushes
        # A target without a list of zones gets all of them.
        if service["zone"] in (push["zones"] or [service["zone"]])
    }
    return next((word for word in _PUSH_ORDER if word in states), "idle")


def _state_there(service: Json, push: Json) -> str:
    """Return the push state of a service on a target that may refuse some records."""
    if push["state"] != "partial":
        return str(push["state"])
    # A failure without a type counts for every service.
    refused = {failure["name"] if failure["type"] else service["fqdn"] for failure in push["failures"]}
    return "failing" if service["fqdn"] in refused else "synced"


def service_columns(pushes: Iterable[Json]) -> tuple[Column, ...]:
    """Return the columns of the services."""
    targets = list(pushes)
    return (
        Column("SERVICE", "fqdn"),
        Column("TYPE", lambda row: " ".join(row["types"]) or "-"),
        Column("IN DNS", in_dns),
        Column("VERDICTS", lambda row: verdict_summary(row) or "-"),
        Column(
            "PUSH", lambda row: PUSH_STATES[push_state(row, targets)], raw=lambda row: push_state(row, targets)
        ),
        age_column("CHANGED", "changed_at"),
        Column("TTL", "ttl", right=True, wide=True),
        Column("MODE", "mode", wide=True),
        Column("ZONE", "zone", wide=True),
    )


def headline(status: Json) -> str:
    """Return the state of the cluster in one sentence."""
    cluster, nodes = status["cluster"], running_text(status["nodes"])
    if any(node["name"] == status["node"] and node["state"] == "halted" for node in status["nodes"]):
        answers = "answers DNS queries from old data" if status["zones"] else "has no zones to answer from"
        return f"This node ({status['node']}) has halted and {answers}."
    if not status["quorum"]:
        return f"Cluster {cluster} has no quorum and refuses changes: {nodes} running."
    return f"Cluster {cluster} is {status['health']}: {nodes} running."


def problem_lines(problems: Iterable[Json], out: Printer) -> list[str]:
    """Return the problems with their next commands, in the same line if the terminal is wide enough."""
    rows = [(str(problem["text"]), out.commands(shlex.join(problem.get("next") or ()))) for problem in problems]
    width_max = out.terminal.width
    width = max((len(text) for text, command in rows if command), default=0)
    longest = max((width + len(command) for _, command in rows), default=0) + len("#    -> ")
    below = width_max is not None and longest > width_max
    lines = []
    for text, command in rows:
        if not command:
            lines.append(f"#  {text}")
        elif below:
            lines += [f"#  {text}", f"#    -> {command}"]
        else:
            lines.append(f"#  {text.ljust(width)}  -> {command}")
    return lines


def show(status: Json, out: Printer, *, has_details: bool = True) -> None:
    """Print one sentence and the problems; the details are the tables of nodes and services."""
    out.heading(headline(status))
    if has_details:
        _show_details(status, out)
    if status["problems"]:
        out.line()
        out.heading("# Problems")
        for line in problem_lines(status["problems"], out):
            out.line(line)


def _show_details(status: Json, out: Printer) -> None:
    leader = f"Leader {status['leader']}" if status["leader"] else "No leader"
    out.line(f"{leader}, term {status['term']}, commit index {grouped(status['commit_index'])}")
    out.line()
    others, replicas = split_replicas(status["nodes"])
    if len(replicas) <= REPLICA_ROWS_MAX:
        out.table(status["nodes"], node_columns(status["node"]))
    else:
        own = [node for node in replicas if node["name"] == status["node"]]
        out.table([*others, *own], node_columns(status["node"]))
        out.line(f"{_replica_summary(replicas)}  -> {out.commands('qdns node list')}")
    if len(status["nodes"]) > 1:
        out.line(f"* as seen by {status['node']}; --api URL asks another node")
    if status["services"]:
        out.line()
        out.table(status["services"], service_columns(status["pushes"]))


def parts(status: Json) -> dict[str, str]:
    """Return the state of each object, to detect changes."""
    states = {"cluster": f"{status['health']}  leader {status['leader'] or '-'}  term {status['term']}"}
    for node in status["nodes"]:
        states[f"node {node['name']}"] = NODE_STATES.get(node["state"], node["state"])
    for service in status["services"]:
        states[f"service {service['fqdn']}"] = f"{in_dns(service)} in DNS  {verdict_summary(service)}"
    for push in status["pushes"]:
        states[f"push {push['name']}"] = PUSH_STATES.get(push["state"], push["state"])
    return states


def nagios(status: Json) -> tuple[str, int]:
    """Return the line of a monitoring plug-in with its performance data, and the plug-in's exit code."""
    words = {"healthy": ("OK", 0), "degraded": ("WARNING", 1), "critical": ("CRITICAL", 2)}
    word, code = words.get(status["health"], ("UNKNOWN", 3))
    nodes = status["nodes"]
    ready = count_running(nodes)
    endpoints = []
    for service in status["services"]:
        endpoints += service["endpoints"]
    down = sum(endpoint["verdict"] == "down" for endpoint in endpoints)
    behind = sum(push["state"] in ("partial", "behind", "failing", "held") for push in status["pushes"])
    lag = max((node.get("lag_entries") or 0 for node in nodes), default=0)
    summary = f"{status['cluster']} {status['health']}, leader {status['leader'] or 'none'}, {ready}/{len(nodes)} nodes"
    first_problem = f", {status['problems'][0]['text']}" if status["problems"] else ""
    # The format of performance data is label=value;warning;critical;minimum;maximum.
    data = (
        f"nodes_ready={ready};;;0;{len(nodes)} endpoints_down={down};;;0;{len(endpoints)} "
        f"pushes_behind={behind};;;0;{len(status['pushes'])} lag_entries={lag};;;0"
    )
    return f"QDNS {word} - {summary}{first_problem} | {data}".replace("\n", " "), code
