"""Banners for problems and incidents. A client of some zones has no Home, so its list of zones shows its incidents."""

from collections.abc import Sequence
from dataclasses import dataclass

from node.dashboard.layout import url_part
from node.state.incident_faults import Fault, find_faults
from node.state.incident_groups import group_faults
from node.state.incident_values import describe_faults, find_main_name, severity_of
from node.state.state import ZoneView
from node.state.texts.incidents import describe_incident
from node.zone.name import from_text

BANNERS_SHOWN = 100


@dataclass(frozen=True, slots=True)
class ProblemBanner:
    """A problem with its cause, and a link to the page for the next step."""

    tone: str
    text: str
    button: str
    path: str
    title: str = ""
    cause: str = ""
    since_at: str | None = None
    command: str = ""
    is_incident: bool = True


def list_own_incidents(view: ZoneView) -> list[ProblemBanner]:
    """Return the first incidents, the critical ones before the others. They have only the view's names and servers."""
    groups = group_faults(view, [fault for fault in find_faults(view) if not fault.is_expected])
    groups.sort(key=lambda group: severity_of(group) != "critical")
    return [_make_banner(view, group) for group in groups[:BANNERS_SHOWN]]


def _make_banner(view: ZoneView, group: Sequence[Fault]) -> ProblemBanner:
    values = describe_faults(view, group)
    tone = "bad" if values["severity"] == "critical" else "warn"
    text = f"{describe_incident(values)}."
    name = find_main_name(values)
    if not name:
        return ProblemBanner(tone, text, "Open services", "/services")
    if from_text(name) in view.services:
        return ProblemBanner(tone, text, "Open service", f"/services/{url_part(name)}")
    return ProblemBanner(tone, text, "Explain answer", f"/query?name={url_part(name)}")
