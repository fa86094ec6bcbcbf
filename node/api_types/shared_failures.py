"""One problem for a server that has failed, or is drained, in several services."""

from collections import Counter, defaultdict
from operator import add

from msgspec.structs import replace

from node.api_types.problems import StatusProblem
from node.api_types.services import EndpointRow, ServiceSummary
from node.util.text import and_more

_NAMES_SHOWN = 3
_DRAINED = " is drained"
_EFFECTS = {
    "service_down": ("service is down", "services are down"),
    "ipv4_down": ("service is down for IPv4", "services are down for IPv4"),
    "fail_open": ("service keeps failed endpoints in DNS", "services keep failed endpoints in DNS"),
    "endpoint_down": (
        "service points to its other endpoints",
        "services point to their other endpoints",
    ),
}
"""Singular and plural for each ``StatusProblem.effect``, the worst first."""


def merge_shared_failures(problems: list[StatusProblem], services: list[ServiceSummary]) -> list[StatusProblem]:
    """Return the problems in their order. Those with the same failed server become one, without a subject."""
    by_fqdn = {service.fqdn: service for service in services}
    endpoints: dict[str, EndpointRow] = {}
    positions_by_server: dict[str, list[int]] = defaultdict(list)
    for position, problem in enumerate(problems):
        for endpoint in _failed_endpoints(problem, by_fqdn.get(problem.subject)):
            endpoints.setdefault(endpoint.address, endpoint)
            positions_by_server[endpoint.address].append(position)

    # Servers of the same services share a problem, such as the IPv4 and IPv6 addresses of one machine.
    groups: dict[tuple[str, ...], list[str]] = defaultdict(list)
    for address, positions in positions_by_server.items():
        if len(positions) > 1:
            groups[tuple(problems[position].subject for position in positions)].append(address)

    replacements: dict[int, list[StatusProblem]] = {}
    for addresses in groups.values():
        for address in addresses:
            for position in positions_by_server[address]:
                replacements.setdefault(position, [])
        positions = positions_by_server[addresses[0]]
        effects = [problems[position] for position in positions]
        servers = [endpoints[address] for address in addresses]
        replacements[positions[0]].append(_summarize(servers, by_fqdn[effects[0].subject].labels, effects))

    merged = []
    for position, problem in enumerate(problems):
        merged += replacements.get(position, [problem])
    return merged


def _failed_endpoints(problem: StatusProblem, service: ServiceSummary | None) -> list[EndpointRow]:
    """Return the endpoints whose failure a problem reports."""
    if service is None or problem.code not in _EFFECTS:
        return []
    if problem.code == "endpoint_down":  # there is one for each endpoint, which only the text names
        labels = service.labels
        return [
            row
            for row in service.endpoints
            if problem.text.startswith(f"{service.fqdn} {labels[row.address]} is withdrawn")
        ]
    return service.failed_endpoints


def _summarize(
    servers: list[EndpointRow], labels: dict[str, str], effects: list[StatusProblem]
) -> StatusProblem:
    """Return one problem with the severity of the first effect, which is the worst."""
    names = [labels[server.address] for server in servers]
    causes = [_describe_cause(server) for server in servers]
    if len(set(causes)) == 1:
        verb = "is" if len(servers) == 1 else "are"
        sentences = [f"{_name_some(names)} {verb} down{causes[0]}"]
    else:
        sentences = [f"{_name_some(list(map(add, names, causes, strict=True)))} are down"]

    for effect, (singular, plural) in _EFFECTS.items():
        if fqdns := [problem.subject for problem in effects if problem.effect == effect]:
            sentences.append(f"{len(fqdns)} {singular if len(fqdns) == 1 else plural}: {_name_some(fqdns)}")
    return replace(effects[0], subject="", text=". ".join(sentences), next=["qdns", "service", "list"])


def _describe_cause(server: EndpointRow) -> str:
    """Return what most nodes have seen, in parentheses after a blank; nothing if no node has said."""
    evidence = Counter(vote.evidence for vote in server.votes if not vote.up and vote.evidence)
    return f" ({evidence.most_common(1)[0][0]})" if evidence else ""


def merge_shared_drains(problems: list[StatusProblem]) -> list[StatusProblem]:
    """Return the problems in their order. Drains of one server with the same author, reason and end become one note."""
    overrides: Counter[str] = Counter()
    groups: dict[object, list[StatusProblem]] = defaultdict(list)
    for position, problem in enumerate(problems):
        if problem.code in ("drained", "forced"):
            overrides[_address_of(problem)] += 1
        details = problem.text.partition(_DRAINED)[2]
        groups[(_address_of(problem), details) if problem.code == "drained" else position].append(problem)
    return [_summarize_drains(group, overrides) if len(group) > 1 else group[0] for group in groups.values()]


def _address_of(note: StatusProblem) -> str:
    """Return the endpoint of a note on an override, whose command has SERVICE/ADDRESS as its first argument."""
    return note.next[3].rpartition("/")[2]


def _summarize_drains(notes: list[StatusProblem], overrides: Counter[str]) -> StatusProblem:
    """Return one note. ``overrides`` counts those of each address in all services."""
    place, _, details = notes[0].text.partition(_DRAINED)
    label = place.partition(" ")[2]
    address = _address_of(notes[0])
    fqdns = [note.text.partition(" ")[0] for note in notes]
    text = f"{label}{_DRAINED}{details} in {len(fqdns)} services: {_name_some(fqdns)}"

    # The wildcard must not end an override that the note does not mention.
    covers_all = overrides[address] == len(notes)
    command = ["endpoint", "undrain", f"*/{address}"] if covers_all else ["service", "list"]
    return replace(notes[0], text=text, next=["qdns", *command])


def _name_some(names: list[str]) -> str:
    more = len(names) - _NAMES_SHOWN
    return ", ".join(names[:_NAMES_SHOWN]) + and_more(more)
