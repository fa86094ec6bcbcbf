"""One note for a server that is drained in several services."""

from collections import Counter, defaultdict

from msgspec.structs import replace

from node.api_types.problems import StatusProblem
from node.util.text import and_more

_NAMES_SHOWN = 3
_DRAINED = " is drained"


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
