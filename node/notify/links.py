"""Links from messages to the dashboard."""

from collections.abc import Collection, Mapping
from urllib.parse import quote

from node.state.incident_values import find_main_name
from node.state.notification import is_incident
from node.state.state import Event, State
from node.state.texts.titles import find_service
from node.zone.name import from_text


def make_link(dashboards: Mapping[str, str], reachable: Collection[str], state: State, event: Event) -> str:
    """Return the URL of an event's page; empty without a dashboard.

    ``dashboards`` has URLs by node, the best first. It is some seconds old, so ``reachable`` nodes are preferred.
    """
    if not dashboards:
        return ""
    node = min(dashboards, key=lambda name: name not in reachable)
    return f"{dashboards[node].rstrip('/')}/open?page={quote(_find_page(state, event))}"


def _find_page(state: State, event: Event) -> str:
    if find_service(state, event) is not None:
        return f"/services/{quote(event.data['service'].removesuffix('.'), safe='')}"
    if is_incident(event):
        name = find_main_name(event.data)
        return f"/services/{quote(name, safe='')}" if from_text(name or ".") in state.services else "/"
    if event.number >= 0:
        return f"/activity?at={event.index}"

    subject = event.subject.rpartition(" ")[2]
    is_about_nodes = event.kind.startswith(("node.", "quorum.")) or any(
        member.name == subject for member in state.members
    )
    return "/nodes" if is_about_nodes else "/"  # Home lists all problems
