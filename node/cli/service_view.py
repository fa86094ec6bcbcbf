"""Services, endpoints and overrides as text."""

from collections.abc import Mapping, Sequence
from typing import Any

from node.cli import status_view
from node.cli.output import Column, Printer, age_column
from node.cli.times import age_s, clock
from node.util.text import format_duration, pluralize

Json = Mapping[str, Any]


def show_overrides(out: Printer, word: str, reply: Json) -> None:
    """Print a line for each overridden endpoint, then the end time."""
    if not out.is_for_people:
        out.document(reply)
        return
    endpoints = reply["endpoints"]
    names = [f"{endpoint['service']}/{endpoint['address']}" for endpoint in endpoints]
    verb = word if reply.get("changed", True) else f"already {word}"
    for position, (name, endpoint) in enumerate(zip(names, endpoints, strict=True)):
        dns_state = "in DNS" if endpoint["published"] else "out of DNS"
        line = f"Endpoint {name} {verb}: {dns_state}"
        if position == 0 and endpoint.get("ttl") is not None:
            line += f"; clients notice within about {endpoint['ttl']} s (TTL)"
        out.line(line)
    until = _override_end(endpoints)
    if until:
        out.line(f"ends {clock(until)}")


def _override_end(endpoints: Sequence[Json]) -> str | None:
    """Return when the first override of these endpoints ends; one command gives all the same time."""
    return next((row["override"]["until_at"] for row in endpoints if row.get("override")), None)


def maintenance_line(reply: Json) -> str:
    """Return the result of a maintenance command."""
    maintenance, service = reply["maintenance"], reply["service"]
    dns_state = f"{reply['published']} of {reply['endpoints']} in DNS"
    if maintenance is None:
        return f"{service}: maintenance ended ({dns_state})"
    until = _until(maintenance)
    if not maintenance["active"]:
        return f"{service}: maintenance scheduled from {clock(maintenance['from_at'])}{until}"
    frozen = f"frozen in DNS ({dns_state}){until}"
    return f"{service}: {frozen}; probes continue, no alerts, no pushes"


def failover_line(reply: Json, fqdn: str, *, is_auto: bool) -> str:
    """Return the result of a failover command."""
    endpoints = reply["endpoints"]
    if is_auto:
        word = "failover ended" if endpoints else "no failover was active"
        return f"{fqdn}: {word}"
    published = ", ".join(row["address"] for row in endpoints if row["published"]) or "nothing"
    withdrawn = ", ".join(row["address"] for row in endpoints if not row["published"]) or "nothing"
    until = _override_end(endpoints)
    ends = f" until {clock(until)}" if until else ""
    return f"{fqdn}: {published} published, {withdrawn} withdrawn{ends}"


OVERRIDES = {"drain": "◌ drained", "up": "⚑ forced up", "down": "⚑ forced down"}
SELECTIONS = {
    "weighted": "one endpoint, chosen at random by weight",
    "sticky": "one endpoint, always the same for a client network",
}
PREFERENCES = {
    "site": "endpoints at the node's site, if there are any",
    "nearest": "endpoints at the first healthy site of the client's class",
}
KEPT = "kept = no majority for a change: the last verdict stays"


def show_list(status: Json, out: Printer) -> None:
    """Print the services of a status document."""
    out.table(status["services"], status_view.service_columns(status["pushes"]))


def parts(status: Json) -> dict[str, str]:
    """Return the status of each service, to detect changes."""
    return {key: text for key, text in status_view.parts(status).items() if key.startswith("service ")}


def is_about(event: Json, fqdn: str) -> bool:
    """Check whether an event is about a service."""
    return str(event.get("data", {}).get("service", "")).rstrip(".") == fqdn.rstrip(".").lower()


def show(service: Json, nodes: Sequence[Json], events: Sequence[Json], out: Printer) -> None:
    """Print a service with its endpoints, votes and recent events."""
    out.heading("   ".join(_head(service)))
    definition = service["definition"]
    if service.get("checked", True):
        out.line(
            f"check  {service['check_text']}   every {definition['interval']}   timeout {definition['timeout']}   "
            f"rise {definition['rise']}   fall {definition['fall']}"
        )
    else:
        out.line("check  none")
        nodes = ()
    for line in map(out.commands, settings(service)):
        out.line(line)
    out.line()
    out.table(service["endpoints"], endpoint_columns(nodes))
    if any("(kept)" in verdict(endpoint, nodes) for endpoint in service["endpoints"]):
        out.line(KEPT)
    for line in (*override_lines(service), *withdrawn_votes(service)):
        out.line(line)
    if service.get("hosts"):
        out.line()
        out.heading("Host names")
        for line in host_lines(service):
            out.line(line)
    if events:
        out.line()
        out.heading("Events")
        out.table(events, event_columns())


def host_lines(service: Json) -> list[str]:
    """Return the addresses of each host name, and what each node found."""
    lines = []
    for host in service.get("hosts", ()):
        since = f" (since {clock(host['unresolved_at'])})" if host["unresolved_at"] else ""
        lines.append(f"{host['name']}  {' '.join(host['addresses']) or 'no address'}")
        lines.append(f"  {host['text']}{since}")
        for lookup in host["lookups"]:
            unlike = "  (differs from the majority)" if lookup["outvoted"] else ""
            lines.append(f"  {lookup['node']}  {lookup['text']}{unlike}")
    return lines


def settings(service: Json) -> list[str]:
    """Return the settings that differ from the defaults."""
    lines = []
    definition = service["definition"]
    limit, failback = definition["flap_limit"], definition["failback"]
    if limit:
        times = f"{pluralize(limit['changes'], 'change')} within {limit['per']}"
        lines.append(f"flapping  {times}: on hold until stable for {limit['hold']}")
    if definition["prefer"] != "none":
        lines.append(f"prefers  {PREFERENCES[definition['prefer']]}")
    if definition["selection"] != "all":
        lines.append(f"answers  {SELECTIONS[definition['selection']]}")
    if definition["when_down"] != "auto":
        lines.append(f"all down  {' '.join(definition['fallback']) or definition['when_down']}")
    if definition["separate_families"]:
        lines.append("families  separate decisions for A and AAAA")
    if definition["family"] != "both":
        lines.append(f"family  only {definition['family']} addresses of host names")
    if failback == "manual":
        lines.append(f"failback  manual: qdns endpoint failback '{service['fqdn']}/*'")
    elif failback != "auto":
        lines.append(f"failback  after being up for {failback}")
    return lines


def _head(service: Json) -> tuple[str, ...]:
    minimum = str(service["definition"]["fail_open"]).replace("%", " %")
    fail_open = "no fail-open" if minimum == "0 %" else f"fail-open below {minimum} up"
    if service["fail_open"]:
        fail_open += ": active"
    types = " ".join(service["types"])
    words = (service["fqdn"], f"zone {service['zone']}", types, _ttl(service), service["mode"])
    return tuple(word for word in (*words, fail_open) if word)


def _ttl(service: Json) -> str:
    if not service["definition"]["ttl_min"]:
        return f"ttl {service['ttl']}"
    return f"ttl {service['ttl_now']} ({service['definition']['ttl_min']} to {service['ttl']})"


_WIDE_COLUMNS = (
    Column("PRIORITY", lambda row: row.get("priority", 1), right=True, wide=True),
    Column("WEIGHT", lambda row: row.get("weight", 1), right=True, wide=True),
    Column("REASON", "reason", wide=True),
)


def endpoint_columns(nodes: Sequence[Json]) -> tuple[Column, ...]:
    """Return the columns of endpoints, with one for each node's vote."""
    return (
        Column("ENDPOINT", lambda row: f"{row['address']} {row['name']}".strip()),
        Column("IN DNS", lambda row: "yes" if row["published"] else "no"),
        Column("VERDICT", lambda row: verdict(row, nodes)),
        *(_vote_column(node) for node in nodes),
        *_WIDE_COLUMNS,
    )


def verdict(endpoint: Json, nodes: Sequence[Json]) -> str:
    """Return the verdict, with its age if down, and ``(kept)`` without a majority for it."""
    word = endpoint["verdict"]
    override = endpoint.get("override")
    if override:
        return f"{OVERRIDES[override['kind']]}{_until(override)}"
    text = f"{status_view.VERDICTS.get(word, '◐')} {word}"
    if endpoint.get("hold"):
        text += f" ({waiting(endpoint['hold'])})"
    since_s = age_s(endpoint.get("since_at"))
    if word == "down" and since_s is not None:
        text += f" {format_duration(since_s, units=1)}"
    return f"{text} (kept)" if _is_kept(endpoint, nodes) else text


def waiting(hold: Json) -> str:
    """Return why an endpoint is on hold, and until when."""
    if hold["kind"] == "flapping":
        return f"held{_until(hold)}"
    if hold.get("until_at"):
        return f"waits{_until(hold)}"
    return "waiting for failback"


def _until(row: Json) -> str:
    return f" until {clock(row['until_at'])}" if row.get("until_at") else ""


def override_lines(service: Json) -> list[str]:
    """Return the maintenance and the overrides of a service."""
    lines = []
    maintenance = service.get("maintenance")
    if maintenance:
        what = "frozen in DNS" if maintenance["active"] else f"from {clock(maintenance['from_at'])}"
        lines.append(f"maintenance: {what}{_until(maintenance)}{_author_and_reason(maintenance)}")
    for endpoint in service["endpoints"]:
        override = endpoint.get("override")
        if override:
            words = f"{OVERRIDES[override['kind']]}{_until(override)}{_author_and_reason(override)}"
            lines.append(f"{endpoint['address']}: {words}; verdict by votes: {endpoint['verdict']}")
    return lines


def withdrawn_votes(service: Json) -> list[str]:
    """Return the nodes that cannot check endpoints, with the reason."""
    by_cause: dict[tuple[str, str], list[str]] = {}
    for endpoint in service["endpoints"]:
        for vote in endpoint.get("withdrawn_votes", ()):
            by_cause.setdefault((vote["node"], vote["evidence"]), []).append(endpoint["address"])
    return [
        f"{node} cannot check {', '.join(addresses)}: {evidence}"
        for (node, evidence), addresses in by_cause.items()
    ]


def _author_and_reason(row: Json) -> str:
    by = f", by {row['author']}" if row.get("author") else ""
    return f"{by}: {row['reason']}" if row.get("reason") else by


def _is_kept(endpoint: Json, nodes: Sequence[Json]) -> bool:
    """Check whether the present votes have no majority for the verdict."""
    if endpoint["verdict"] == "undecided" or not nodes:
        return False
    voters = endpoint.get("probe_from") or [node["name"] for node in nodes]
    is_up = endpoint["verdict"] == "up"
    agreeing = sum(vote["up"] == is_up for vote in endpoint["votes"] if vote["node"] in voters)
    return bool(2 * agreeing <= len(voters))


def _vote_column(node: Json) -> Column:
    name = node["name"]
    title = f"{name} {node['site']}" if node.get("site") else name
    return Column(title, lambda row: _vote(row, name))


def _vote(endpoint: Json, node: str) -> str:
    vote = next((vote for vote in endpoint["votes"] if vote["node"] == node), None)
    if vote is None:
        return "· no vote"
    if vote["up"]:
        return "▲ up"
    return f"▼ {vote['evidence'] or 'down'}"


def votes_summary(endpoint: Json) -> str:
    """Return all votes as ``▲ns1 ▲ns2 ▼ns3``."""
    return " ".join(f"{'▲' if vote['up'] else '▼'}{vote['node']}" for vote in endpoint["votes"]) or "-"


def _listed_verdict(row: Json) -> str:
    override = row.get("override")
    if override:
        return OVERRIDES[override["kind"]]
    return f"{status_view.VERDICTS.get(row['verdict'], '◐')} {row['verdict']}"


def listed_columns() -> tuple[Column, ...]:
    """Return the columns of endpoints across services."""
    return (
        Column("SERVICE", "service"),
        Column("ENDPOINT", "address"),
        Column("IN DNS", lambda row: "yes" if row["published"] else "no"),
        Column(
            "VERDICT",
            _listed_verdict,
            raw=lambda row: row["verdict"],
        ),
        Column("VOTES", votes_summary),
        age_column("SINCE", "since_at"),
        Column("NAME", "name", wide=True),
        *_WIDE_COLUMNS,
    )


def event_columns() -> tuple[Column, ...]:
    """Return the columns of events."""
    return (
        Column("TIME", lambda row: clock(row["at"]), raw=lambda row: row["at"]),
        Column("INDEX", "index", right=True),
        Column("KIND", "kind"),
        Column("SUBJECT", "subject"),
        Column("TEXT", "text", flexible=True),
        Column("WHO", "actor", wide=True),
        Column("WHY", "reason", wide=True),
    )
