"""Apply changes of the status page and of its incidents."""

from dataclasses import replace

import msgspec

from node.state.draft import Draft
from node.state.kinds import Edit, Kind, SingleKind, store, store_setting
from node.state.model.status_page_types import Incident, StatusPage
from node.state.state import Refused, is_service
from node.util.fields import find_problem
from node.util.text import pluralize
from node.zone.name import Name, plain

INCIDENTS_MAX = 100


def _names(page: StatusPage | None) -> list[Name]:
    return [] if page is None else [entry.service for entry in page.services]


def _apply_page(draft: Draft, edit: Edit[StatusPage]) -> Refused | None:
    """Refuse to add an unknown service. One that was deleted later may stay, so that other edits are possible."""
    for name in _names(edit.after):
        if name not in _names(edit.before) and not is_service(draft.state, name):
            return draft.refused("invalid", f"there is no service {plain(name)}", "qdns service list")
    store_setting(draft, edit)
    return None


STATUS_PAGE = SingleKind(
    name="status-page",
    noun="status page",
    spec=StatusPage,
    table="status_page",
    list_command="qdns status-page show",
    path="/v1/status-page",
    describe=lambda page: f"{page.title}, {pluralize(len(page.services), 'service')}",
    problem=find_problem,
    apply=_apply_page,
    read_scope="read",
    write_scope="cluster:admin",
    needs_confirmation=(),
    in_file=True,
)


def _apply_incident(draft: Draft, edit: Edit[Incident]) -> Refused | None:
    """Store an incident. New updates get the time of the entry."""
    if edit.after is None:
        store(draft, edit)
        return None
    page = STATUS_PAGE.get(draft.state)
    allowed = {*_names(page), *(edit.before.services if edit.before else ())}
    for name in edit.after.services:
        if name not in allowed:
            return draft.refused(
                "invalid", f"{plain(name)} is not on the status page", STATUS_PAGE.list_command
            )
    if edit.before is None and (refusal := _drop_oldest(draft)):
        return refusal
    updates = tuple(
        msgspec.structs.replace(update, at_ms=update.at_ms or draft.entry.at_ms)
        for update in edit.after.updates
    )
    store(draft, replace(edit, after=msgspec.structs.replace(edit.after, updates=updates)))
    return None


def _drop_oldest(draft: Draft) -> Refused | None:
    """At the limit, drop the incident that ended first. Nobody should have to tidy up during an outage."""
    if len(draft.state.incidents) < INCIDENTS_MAX:
        return None
    ended = []
    for name, row in draft.state.incidents.items():
        ended_ms = row.spec.ended_ms(draft.entry.at_ms)
        if ended_ms is not None:
            ended.append((ended_ms, name))
    if not ended:
        detail = f"{INCIDENTS_MAX} incidents are open, which is the limit"
        return draft.refused("conflict", detail, "resolve or delete one: qdns incident list")
    _, name = min(ended)
    store(draft, Edit(INCIDENT, name, draft.state.incidents[name].spec, None))
    return None


INCIDENT: Kind[Incident] = Kind(
    name="incident",
    noun="incident",
    spec=Incident,
    table="incidents",
    count_max=None,
    list_command="qdns incident list",
    path="/v1/incidents",
    describe=lambda incident: f"{incident.title}: {incident.updates[-1].status}",
    problem=find_problem,
    apply=_apply_incident,
    read_scope="read",
    write_scope="services:write",
    needs_confirmation=(),
)
