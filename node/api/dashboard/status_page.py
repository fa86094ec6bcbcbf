"""The public status page, and the page on which operators edit it."""

from collections.abc import Mapping
from dataclasses import replace
from datetime import UTC, datetime
from functools import partial
from itertools import count, takewhile
from secrets import token_hex

from starlette.responses import Response

from node.api.context import ApiContext
from node.api.dashboard.layout import (
    form,
    page,
    redirect_after,
    render_page,
    render_problem_page,
    render_template,
)
from node.api.dashboard.preview import call_api, read_fields
from node.api.http.http_types import Proposal, Request
from node.api.http.problem_details import Problem, invalid_body
from node.api.http.routes import Route
from node.api.monitoring.status_page import INCIDENTS_SHOWN, UPDATES_SHOWN, public_status
from node.api.v1.settings import INCIDENTS, delete_page_definition, put_page_definition, show_single
from node.cluster.freshness import is_in_contact
from node.state.apply.status_page import INCIDENT, STATUS_PAGE
from node.state.kinds import SINGLE_KEY
from node.state.model.status_page_types import SERVICES_MAX, Incident, StatusPage
from node.state.state import listed_services
from node.util.fields import to_data
from node.zone.name import plain

PATH = "/settings/status-page"
CACHE_MS = 5_000


def _format_time(time_ms: int) -> str:
    return f"{datetime.fromtimestamp(time_ms / 1000, UTC):%-d %b %Y, %H:%M} UTC"


@Route("GET", "/status", None, render_problem=render_problem_page, documented=False)
def get_status_page(context: ApiContext, _request: Request) -> Response:
    """Show the state of chosen services to anybody, without names and addresses."""
    state, now_ms, cache = context.state().whole, context.cluster.now_ms(), context.status_page
    definition = STATUS_PAGE.get(state)
    if definition is None:
        raise Problem("not_found", "this cluster has no public status page")
    is_current = is_in_contact(context.cluster.status())
    # Edits show at once, changes of health within CACHE_MS.
    key = (now_ms // CACHE_MS, STATUS_PAGE.index_of(state, SINGLE_KEY), state.incidents, is_current)
    if cache.key != key:
        days_of = partial(context.prober.history.availability, span="90d")
        rendered = render_template(
            "status_page.html.j2",
            definition=definition,
            status=public_status(state, definition, days_of, now_ms, is_current=is_current),
            now_ms=now_ms,
            incidents_shown=INCIDENTS_SHOWN,
            updates_shown=UPDATES_SHOWN,
            format_time=_format_time,
        )
        cache.key, cache.body, cache.headers = key, bytes(rendered.body), tuple(rendered.headers.items())
    return Response(cache.body, headers=dict(cache.headers))


@page(PATH)
def get_editor(context: ApiContext, request: Request) -> Response:
    """Show the definition of the status page, and its incidents."""
    state, now_ms = context.state(), context.cluster.now_ms()
    incidents = [(row.spec, row.index) for row in state.incidents.values()]
    incidents.sort(key=lambda pair: (pair[0].ended_ms(now_ms) is not None, -pair[0].began_ms))
    definition = show_single(STATUS_PAGE, state)
    if request.form.get("action") == "save":
        entries = _read_entries(request.form)
        entries = entries[:-1] if "is_picking" in request.form else entries
    else:
        entries = list(definition.get("services", ())) if definition else []
    listed = {entry["service"].removesuffix(".") for entry in entries}
    return render_page(
        "status_page_editor.html.j2",
        context,
        request,
        part="settings",
        tab="status-page",
        command=STATUS_PAGE.list_command,
        definition=definition,
        entries=entries,
        unlisted=sorted({plain(fqdn) for fqdn in listed_services(state)} - listed),
        services_max=SERVICES_MAX,
        incidents=incidents,
        format_time=_format_time,
    )


def _read_entries(sent: Mapping[str, str]) -> list[dict[str, str]]:
    """Return the rows of the form's list of services. With ``is_picking``, the last row is the picker."""
    numbers = takewhile(lambda number: f"service_{number}" in sent, count())
    return [
        {"service": sent[f"service_{number}"], "title": sent.get(f"title_{number}", "")} for number in numbers
    ]


def _chosen_entries(sent: Mapping[str, str]) -> list[dict[str, str]]:
    """Return the rows without an unused picker. Raises ``Problem``."""
    entries = _read_entries(sent)
    if entries and not entries[-1]["service"] and entries.pop()["title"]:
        raise invalid_body([(f"/service_{len(entries)}", "choose a service")])
    return entries


def _entries_to_save(sent: Mapping[str, str]) -> list[dict[str, str]]:
    entries = _chosen_entries(sent)
    untitled = [f"/title_{number}" for number, entry in enumerate(entries) if not entry["title"]]
    if untitled:
        raise invalid_body([(pointer, "enter the name that visitors see") for pointer in untitled])
    return entries


def _edit_rows(sent: Mapping[str, str]) -> dict[str, str]:
    """Return the fields of the form after a click on Add, Remove or Move up. Only Save stores them."""
    entries = _chosen_entries(sent)
    for number in range(len(entries)):
        if sent["edit_rows"] == f"remove {number}":
            del entries[number]
        elif sent["edit_rows"] == f"up {number}" and number:
            entries.insert(number - 1, entries.pop(number))
    fields = {
        name: text for name, text in sent.items() if not name.startswith(("service_", "title_", "is_picking"))
    }
    for number, entry in enumerate(entries):
        fields |= {f"service_{number}": entry["service"], f"title_{number}": entry["title"]}
    return fields


@form(PATH, INCIDENT.write_scope)
def post_editor(context: ApiContext, request: Request) -> Proposal | Response:
    """Change the status page or an incident. The dispatcher checks the scope of the resulting command."""
    sent, state = request.form, context.state()
    match sent.get("action"):
        case "save":
            if "edit_rows" in sent:
                draft = replace(request, form=_edit_rows(sent), form_problem=Problem("invalid", ""))
                return get_editor(context, draft)
            body = read_fields(sent, StatusPage, {}) | {"services": _entries_to_save(sent)}
            proposal = call_api(put_page_definition, context, request, {}, body)
            return redirect_after(proposal, PATH, "Status page saved.")
        case "unpublish":
            proposal = call_api(delete_page_definition, context, request, {})
            return redirect_after(proposal, PATH, "Status page taken offline.")
        case "report":
            name = f"{datetime.fromtimestamp(context.cluster.now_ms() / 1000, UTC):%Y-%m-%d}-{token_hex(3)}"
            body = read_fields(sent, Incident, {}) | {"services": list(request.form_lists.get("services", ()))}
            proposal = call_api(INCIDENTS.put, context, request, {"name": name}, body)
            return redirect_after(proposal, PATH, "Published on the status page.")
        case "update":
            name = INCIDENTS.find_key(context, state, sent.get("name", ""))
            body = read_fields(sent, Incident, to_data(state.incidents[name].spec))
            proposal = call_api(INCIDENTS.put, context, request, {"name": name}, body)
            return redirect_after(proposal, PATH, "Update published.")
        case "delete":
            proposal = call_api(INCIDENTS.delete, context, request, {"name": sent.get("name", "")})
            return redirect_after(proposal, PATH, "Incident deleted.")
    raise Problem("bad_request", "this is not a form of the status page")
