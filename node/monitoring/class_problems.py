"""Problems of client classes."""

from collections.abc import Iterator

from node.api_types.problems import StatusProblem
from node.monitoring.problem_rows import problem_row
from node.state.state import State
from node.util.cancellation import until_cancelled
from node.util.text import and_more

NAMES_SHOWN_MAX = 3


def find_class_problems(state: State) -> Iterator[StatusProblem]:
    """Report classes that choose among the sites of a service, but that no client can be in.

    An import leaves such classes until their maps are loaded. ``state`` must not be a view, which hides networks.
    """
    mapped = {name for class_map in state.class_maps.values() for name in class_map.classes}
    empty_classes = [
        row.spec for name, row in state.classes.items() if not row.spec.networks and name not in mapped
    ]
    if not empty_classes:
        return
    used_sites: set[str | None] = set()
    for stored in until_cancelled(state.services.values()):
        if stored.service.prefer == "nearest":
            used_sites.update(endpoint.site for endpoint in stored.service.endpoints)
    names = sorted(spec.name for spec in empty_classes if not used_sites.isdisjoint(spec.sites))
    if not names:
        return
    more = and_more(len(names) - NAMES_SHOWN_MAX)
    text = (
        "clients do not get their nearest site: "
        f"no networks are loaded for {', '.join(names[:NAMES_SHOWN_MAX])}{more}; "
        "load the maps (qdns import prints the commands), or delete unused classes"
    )
    yield problem_row("class_without_networks", "warning", text, "qdns class list")
