"""The list of zones, and the header that all pages of one zone share."""

import re
from collections.abc import Callable, Collection, Mapping
from itertools import islice
from typing import Any

from starlette.responses import Response

from node.api.context import ApiContext
from node.api.http.http_types import Request
from node.api.http.names import named_zone
from node.api.http.problem_details import Problem, invalid_body
from node.api.record_index import count_records, group_services, natural_key
from node.api_types.builders.zones import zone_row
from node.api_types.field_types import Row
from node.api_types.times import format_time
from node.dashboard.badges import parent_badges, signing_badges, source_badges
from node.dashboard.banners import list_own_incidents
from node.dashboard.layout import page, render_page, url_part
from node.dashboard.paging import read_page
from node.monitoring.delegations import delegation_status
from node.state.changes.audit_filter import zones_of_entry
from node.state.changes.audit_log import iter_newest
from node.state.model.token_scopes import Need, allows, includes_in_zone
from node.state.name_servers import is_internal
from node.state.state import AuditEntry, State, ZoneView
from node.state.zone_queries import is_read_only, parent_zone
from node.state.zone_view import find_readable_entry
from node.util.cancellation import until_cancelled
from node.zone.name import Name, format_name, to_text, try_encode_labels
from node.zone.zone import Zone, sort_names

AUDIT_ENTRIES_READ = 20_000
"""A page looks through at most this many entries of the audit log."""
_USUAL_ZONE_NAME = re.compile(r"[a-z0-9._/-]+")
"""Zones such as _acme-challenge.example.com and 0/25.2.0.192.in-addr.arpa (RFC 2317) are common, too."""


@page("/zones", accepts_zone_scopes=True)
def list_zones(context: ApiContext, request: Request) -> Response:
    """Show the zones whose names contain ``q``."""
    context.record_indexes.prepare(context.state)
    return _zones_page(context, request)


def _zones_page(context: ApiContext, request: Request) -> Response:
    state = context.state()
    text = request.query.get("q", "").strip()
    part = try_encode_labels(text).lower()
    names = [name for name in until_cancelled(state.zones) if not part or part in to_text(name)]
    paging = read_page(request.query, len(names))
    shown = list(islice(sort_names(until_cancelled(names), _alphabetic_key), paging.start, paging.end))
    changes = _last_changes(state, shown)
    services = group_services(state)
    return render_page(
        "zones.html.j2",
        context,
        request,
        part="zones",
        command="qdns zone list",
        text=text,
        paging=paging,
        zones=request.failures.build_rows(
            shown,
            lambda name: _list_row(context, state, state.zones[name], changes.get(name), services),
            format_name,
        ),
        total=len(state.zones),
        incidents=list_own_incidents(state) if isinstance(state, ZoneView) else None,
    )


def _alphabetic_key(name: Name) -> tuple[bytes, ...]:
    """People look for a zone by its first letters, not by its top-level domain."""
    return natural_key(name, from_left=True)


def _list_row(
    context: ApiContext,
    state: State,
    zone: Zone,
    change: AuditEntry | None,
    services: Mapping[Name, Collection[Name]],
) -> Row:
    return {
        "name": format_name(zone.name),
        "records": count_records(state, zone, services),
        "serial": zone.serial,
        "source": source_badges(state, zone),
        "signing": signing_badges(state, zone),
        "parent": parent_badges(delegation_status(context.delegations, state, zone)),
        "changed_at": change and format_time(change.at_ms),
        "changed_by": change and change.actor,
    }


def _last_changes(state: State, names: Collection[Name]) -> dict[Name, AuditEntry]:
    """Return the newest entry of the audit log for those zones that have a recent one."""
    wanted = {to_text(name): name for name in names}
    changes = {}
    for _, entry in islice(iter_newest(state.whole.audit), AUDIT_ENTRIES_READ):
        if not wanted:
            break
        for zone_text in zones_of_entry(entry):
            if zone_text in wanted and may_read_entry(state, entry):
                changes[wanted.pop(zone_text)] = entry
    return changes


def may_read_entry(state: State, entry: AuditEntry) -> bool:
    """Return whether the client of this State may see an entry of the audit log."""
    return state.whole is state or find_readable_entry(state, entry.index) is entry


def zone_path(name: Name) -> str:
    """Return the path of the records of a zone."""
    return f"/zones/{url_part(format_name(name))}"


def render_zone_page(
    template: str,
    context: ApiContext,
    request: Request,
    state: State,
    zone: Zone,
    /,
    *,
    command: str,
    **values: Any,
) -> Response:
    """Render a template that extends ``zone_frame.html.j2``."""
    scopes = request.identity.scopes
    return render_page(
        template,
        context,
        request,
        part="zones",
        command=command,
        zone=zone_row(state, zone),
        zone_name=format_name(zone.name),
        zone_path=zone_path(zone.name),
        may_add=includes_in_zone(scopes, "records:write", zone.name) and not is_read_only(state, zone),
        may_manage=allows(scopes, Need("records:write", zone.name)),
        **values,
    )


def read_field[T](field: str, read: Callable[[], T]) -> T:
    """Read a field of the form. Raises ``Problem`` with its name."""
    try:
        return read()
    except Problem as problem:
        raise invalid_body([(f"/{field}", problem.detail)]) from None


def has_registrar(state: State, apex: Name) -> bool:
    """Return whether a registrar delegates a zone, unlike an internal one or a subzone of this cluster."""
    return not is_internal(apex) and parent_zone(state, apex) is None


def list_name_doubts(state: State, apex: Name) -> list[str]:
    """Return a question if the name of a new zone is allowed in DNS, but almost always a typing error."""
    name = format_name(apex)
    if apex in state.zones or _USUAL_ZONE_NAME.fullmatch(name):
        return []
    advice = "Domains have only letters, digits and hyphens, such as example.com. To correct it, go back."
    typed = name.replace("\\032", " ")
    return [f"Is “{typed}” the name that you meant? {advice}"]


def recheck_delegation(context: ApiContext, request: Request) -> None:
    """Check the delegation of a page's zone again unless all is well: the reader may just have corrected it."""
    state = context.state()
    zone = named_zone(state, request.values["zone"])
    status = delegation_status(context.delegations, state, zone)
    is_well = status is None or (status.state == "delegated" and status.ds in ("matches", "none"))
    # An open page refreshes itself every few seconds, and so also shows a result that comes late.
    if not is_well and "x-refresh" not in request.headers:
        context.delegations.recheck(state, [zone.name], wait_s=1.0)
