"""One note for a server that is drained in several services, and one for the drained servers of a service."""

from collections import Counter, defaultdict

from msgspec.structs import replace

from node.api_types.problems import StatusProblem
from node.util.text import and_more

_NAMES_SHOWN = 3
_DRAINED = " is drained"


def merge_shared_drains(problems: list[StatusProblem]) -> list[StatusProblem]:
    """Return the problems in their order. Drains with the same author, reason and end share notes."""
    notes = [problem for problem in problems if problem.code in ("drained", "forced")]
    return _merge_by_service(_merge_by_server(problems), notes) if notes else problems


def _merge_by_service(problems: list[StatusProblem], notes: list[StatusProblem]) -> list[StatusProblem]:
    """``notes`` has those on all overrides, from before any merge."""
    overrides = Counter(map(_service_of, notes))
    single_drains = {id(note) for note in notes if note.code == "drained"}
    drained = {_service_of(note) for note in notes if note.code == "drained"}
    groups: dict[object, list[StatusProblem]] = defaultdict(list)
    for position, problem in enumerate(problems):
        if id(problem) in single_drains:
            groups[_service_of(problem), problem.text.partition(_DRAINED)[2]].append(problem)
        elif not (_is_empty_pool(problem) and problem.subject in drained):  # its drains say why
            groups[position].append(problem)
    return [_summarize_service(group, overrides) if len(group) > 1 else group[0] for group in groups.values()]


def _is_empty_pool(problem: StatusProblem) -> bool:
    return bool(problem.is_pool) and problem.state == "no_address"


def _summarize_service(notes: list[StatusProblem], overrides: Counter[str]) -> StatusProblem:
    """Return one note. ``overrides`` counts those of each service."""
    fqdn = _service_of(notes[0])
    labels = [note.text.partition(_DRAINED)[0].partition(" ")[2] for note in notes]
    text = f"{fqdn} {_name_some(labels)} are drained{notes[0].text.partition(_DRAINED)[2]}"
    covers_all = overrides[fqdn] == len(notes) and "*" not in fqdn
    command = ["endpoint", "undrain", f"{fqdn}/*"] if covers_all else ["service", "show", fqdn]
    return replace(notes[0], text=text, next=["qdns", *command])


def _service_of(note: StatusProblem) -> str:
    return note.text.partition(" ")[0]


def _merge_by_server(problems: list[StatusProblem]) -> list[StatusProblem]:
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
    fqdns = list(map(_service_of, notes))
    text = f"{label}{_DRAINED}{details} in {len(fqdns)} services: {_name_some(fqdns)}"

    # The wildcard must not end an override that the note does not mention.
    covers_all = overrides[address] == len(notes)
    command = ["endpoint", "undrain", f"*/{address}"] if covers_all else ["service", "list"]
    return replace(notes[0], text=text, next=["qdns", *command])


def _name_some(names: list[str]) -> str:
    more = len(names) - _NAMES_SHOWN
    return ", ".join(names[:_NAMES_SHOWN]) + and_more(more)
