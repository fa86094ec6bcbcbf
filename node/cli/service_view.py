"""Services, endpoints and overrides as text."""

from collections.abc import Mapping, Sequence
from typing import Any

from node.cli import status_view
from node.cli.output import Column, Printer, age_column
from node.cli.times import age_s, clock, short_span
from node.text import pluralize

Json = Mapping[str, Any]


def show_overrides(out: Printer, word: str, reply: Json, undo: str) -> None:
    """Print a line for each overridden endpoint, then the end time and the undo command."""
    if not out.is_for_people:
        out.document(reply)
        return
    places = reply["endpoints"]
    names = [f"{each['service']} {each['address']}" for each in places]
    width = max(map(len, names), default=0)
    verb = word if reply.get("changed", True) else f"already {word}"
    for number, (name, each) in enumerate(zip(names, places, strict=True)):
        out.line(
            f"{verb}  {name.ljust(width)}   {_dns_state(each)} at index {reply['index']}{_follow(each, number)}"
        )
    undo = out.commands(undo)
    until = next((each["override"]["until_at"] for each in places if each.get("override")), None)
    if until:
        out.line(f"ends {clock(until)}" + (f"; undo: {undo}" if undo else ""))
    elif undo:
        out.line(f"undo: {undo}")


def _dns_state(place: Json) -> str:
    return "in DNS" if place["published"] else "out of DNS"


def _follow(place: Json, number: int) -> str:
    """Return the TTL, for the first line only."""
    if number or place.get("ttl") is None:
        return ""
    return f"; clients notice within about {place['ttl']} s (TTL)"


def maintenance_line(reply: Json) -> str:
    """Return the result of a maintenance command."""
    found, service = reply["maintenance"], reply["service"]
    dns_state = f"{reply['published']} of {reply['endpoints']} in DNS"
    if found is None:
        return f"{service}: maintenance ended ({dns_state})   index {reply['index']}"
    until = f" until {clock(found['until_at'])}" if found["until_at"] else ""
    if not found["active"]:
        return (
            f"{service}: maintenance scheduled from {clock(found['from_at'])}{until}   index {reply['index']}"
        )
    frozen = f"frozen in DNS ({dns_state}){until}"
    return f"{service}: {frozen}; probes continue, no alerts, no pushes   index {reply['index']}"


def failover_line(reply: Json, fqdn: str, *, is_auto: bool) -> str:
    """Return the result of a failover command."""
    places = reply["endpoints"]
    if is_auto:
        word = "failover ended" if places else "no failover was active"
        return f"{fqdn}: {word}   index {reply['index']}"
    published = ", ".join(each["address"] for each in places if each["published"]) or "nothing"
    withdrawn = ", ".join(each["address"] for each in places if not each["published"]) or "nothing"
    until = next((each["override"]["until_at"] for each in places if each.get("override")), None)
    ends = f"until {clock(until)}, or: " if until else "until: "
    undo = f"{ends}qdns service failover {fqdn} --auto"
    return f"{fqdn}: {published} published, {withdrawn} withdrawn   index {reply['index']}   {undo}"


OVERRIDES = {"drain": "◌ drained", "up": "⚑ forced up", "down": "⚑ forced down"}
SELECTIONS = {
    "weighted": "all, ordered by weight",
    "weighted-one": "one, drawn by weight",
    "sticky": "one, always the same for a client network",
    "site": "those at the node's site, or all if there are none",
    "nearest": "those at the first healthy site of the client's class, or all",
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
    return str(event.get("data", {}).get("service", "")).rstrip(".") == fqdn.rstrip(".")


def show(service: Json, nodes: Sequence[Json], events: Sequence[Json], out: Printer) -> None:
    """Print a service with its endpoints, votes and recent events."""
    out.heading("   ".join(_head(service)))
    definition = service["definition"]
    out.line(
        f"check  {service['check_text']}   every {definition['interval']}   timeout {definition['timeout']}   "
        f"rise {definition['rise']}   fall {definition['fall']}"
    )
    for line in map(out.commands, settings(service)):
        out.line(line)
    out.line()
    out.table(service["endpoints"], endpoint_columns(nodes))
    if any("(kept)" in verdict(each, nodes) for each in service["endpoints"]):
        out.line(KEPT)
    for line in (*override_lines(service), *withdrawn_votes(service)):
        out.line(line)
    if events:
        out.line()
        out.heading("Events")
        out.table(events, event_columns())


def settings(service: Json) -> list[str]:
    """Return the settings that differ from the defaults."""
    lines = []
    definition = service["definition"]
    limit, failback = definition["flap_limit"], definition["failback"]
    if limit:
        times = f"{pluralize(limit['changes'], 'change')} within {limit['per']}"
        lines.append(f"flapping  {times}: on hold until stable for {limit['hold']}")
    if definition["selection"] != "all":
        lines.append(f"answers  {SELECTIONS[definition['selection']]}")
    if definition["when_down"] != "auto":
        lines.append(f"all down  {' '.join(definition['fallback']) or definition['when_down']}")
    if definition["separate_families"]:
        lines.append("families  separate decisions for A and AAAA")
    if failback == "manual":
        lines.append(f"failback  by qdns endpoint failback '{service['fqdn']}/*'")
    elif failback != "auto":
        lines.append(f"failback  after {failback} up")
    return lines


def _head(service: Json) -> tuple[str, ...]:
    percent = int(service["definition"]["fail_open"].removesuffix("%"))
    fail_open = f"fail-open below {percent} % up" if percent else "no fail-open"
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
        text += f" ({waiting(endpoint['wait'])})"
    since_s = age_s(endpoint.get("since_at"))
    if word == "down" and since_s is not None:
        text += f" {short_span(since_s)}"
    return f"{text} (kept)" if _is_kept(endpoint, nodes) else text


def waiting(hold: Json) -> str:
    """Return why an endpoint is on hold, and until when."""
    word = "held" if hold["kind"] == "flapping" else "waits"
    return f"{word}{_until(hold)}" if hold.get("until_at") or word == "held" else "waiting for failback"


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
    found: dict[tuple[str, str], list[str]] = {}
    for endpoint in service["endpoints"]:
        for each in endpoint.get("withdrawn_votes", ()):
            found.setdefault((each["node"], each["evidence"]), []).append(endpoint["address"])
    return [f"{node} cannot check {', '.join(them)}: {why}" for (node, why), them in found.items()]


def _author_and_reason(row: Json) -> str:
    by = f", by {row['author']}" if row.get("author") else ""
    return f"{by}: {row['reason']}" if row.get("reason") else by


def _is_kept(endpoint: Json, nodes: Sequence[Json]) -> bool:
    """Check whether the present votes have no majority for the verdict."""
    if endpoint["verdict"] == "undecided":
        return False
    voters = endpoint.get("probe_from") or [node["name"] for node in nodes]
    is_up = endpoint["verdict"] == "up"
    agreeing = sum(vote["up"] == is_up for vote in endpoint["votes"] if vote["node"] in voters)
    return bool(2 * agreeing <= len(voters))


def _vote_column(node: Json) -> Column:
    name = node["name"]
    title = f"{name} {node['site']}" if node.get("site") else name
    return Column(title, lambda row: _vote(next((v for v in row["votes"] if v["node"] == name), None)))


def _vote(vote: Json | None) -> str:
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
