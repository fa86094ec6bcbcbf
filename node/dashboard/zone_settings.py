"""The Settings tab of a zone: SOA, import, export, check and deletion."""

from dataclasses import replace

from starlette.responses import Response

from node.api.context import ApiContext
from node.api.http.http_types import Download, Proposal, Reply, Request
from node.api.http.names import named_zone
from node.api.http.problem_details import Problem
from node.api.record_index import count_records, group_services
from node.api.v1 import zone_files
from node.api.v1.zones import delete_zone, put_zone
from node.api_types.builders.zones import zone_row
from node.dashboard.layout import form, page
from node.dashboard.preview import call_api, propose_or_preview, with_accepted_loss
from node.dashboard.record_fields import read_seconds
from node.dashboard.results import redirect_after
from node.dashboard.zone_import import import_file
from node.dashboard.zones import render_zone_page, zone_path
from node.state.apply.quotas import zone_usage
from node.state.quota_limits import zone_limits
from node.state.zone_queries import is_read_only
from node.util.field_types import write_seconds
from node.util.shell import quote_word
from node.util.text import pluralize, split_list
from node.zone.check import FINDINGS_OMITTED
from node.zone.contact import format_contact
from node.zone.name import format_name, from_text
from node.zone.zone import Zone

FILE_BYTES_MAX = 1024 * 1024
"""Longer zone files need ``qdns zone import``. A form encodes some characters with three bytes."""
FINDINGS_SHOWN = 500
_POLICIES = {
    "increment": "Count up",
    "date": "Date (YYYYMMDDnn)",
    "unixtime": "Unix time",
    "keep": "Keep the imported serial",
}
_TIMES = {
    "default_ttl": ("Default TTL", "Used when a new record has no TTL."),
    "negative_ttl": ("Negative TTL", "How long resolvers cache a missing name."),
    "refresh_s": ("Refresh", "How often secondaries check for changes."),
    "retry_s": ("Retry", "How soon secondaries retry after a failure."),
    "expire_s": ("Expire", "How long secondaries answer without a refresh."),
}


@page("/zones/{zone}/settings", accepts_zone_scopes=True)
def get_zone_settings(context: ApiContext, request: Request) -> Response:
    """Show the forms for a whole zone."""
    state = context.state()
    zone = named_zone(state, request.values["zone"])
    row = zone_row(state, zone)
    return render_zone_page(
        "zone_settings.html.j2",
        context,
        request,
        state,
        zone,
        tab="settings",
        command=f"qdns zone show {quote_word(row.zone)}",
        contact=format_contact(from_text(row.contact)),
        policies=_POLICIES,
        is_read_only=is_read_only(state, zone),
        times=[(key, label, about, write_seconds(getattr(row, key))) for key, (label, about) in _TIMES.items()],
        usage=zone_usage(state, zone.name),
        quota=zone_limits(state, zone.name),
    )


@page("/zones/{zone}/check", accepts_zone_scopes=True)
def get_zone_check(context: ApiContext, request: Request) -> Response:
    """Show what is wrong with the records of a zone."""
    state = context.state()
    zone = named_zone(state, request.values["zone"])
    findings = zone_files.finding_rows(state, zone)
    return render_zone_page(
        "zone_check.html.j2",
        context,
        request,
        state,
        zone,
        tab="settings",
        command=f"qdns zone check {quote_word(format_name(zone.name))}",
        findings=findings[:FINDINGS_SHOWN],
        count=len(findings),
        has_more=any(finding.text == FINDINGS_OMITTED for finding in findings),
    )


@page("/zones/{zone}/file", accepts_zone_scopes=True)
def get_zone_file(context: ApiContext, request: Request) -> Download:
    """Download a zone file."""
    return zone_files.get_file(context, request)


@form(
    "/zones/{zone}/settings",
    "records:write",
    has_preview=True,
    body_bytes_max=FILE_BYTES_MAX,
    accepts_zone_scopes=True,
)
def post_zone_settings(context: ApiContext, request: Request) -> Reply:
    """Save the settings, or preview and make an import or the deletion: ``action`` says which."""
    zone = named_zone(context.state(), request.values["zone"])
    action = request.form.get("action")
    if action == "import":
        return import_file(context, request, zone.name)
    if action == "delete":
        return _delete(context, request, zone)
    if action != "settings":
        raise Problem("bad_request", f"{action!r} is none of settings, import, delete")
    return _save_settings(context, request, zone)


def _delete(context: ApiContext, request: Request, zone: Zone) -> Reply:
    name = format_name(zone.name)
    proposal = call_api(delete_zone, context, request, {"zone": name})
    proposal = with_accepted_loss(context, request, proposal, has_preview=True)
    records = pluralize(count_records(context.state(), zone, group_services(context.state())), "record")
    return propose_or_preview(
        context,
        request,
        proposal,
        part="zones",
        title=f"Delete zone {name}",
        next_path="/zones",
        command=f"qdns zone delete {quote_word(name)}",
        submit_label="Delete zone",
        is_destructive=True,
        totals=f"This deletes {records}.",
        message=f"Zone {name} deleted.",
    )


def _save_settings(context: ApiContext, request: Request, zone: Zone) -> Proposal:
    sent = request.form
    row = zone_row(context.state(), zone)
    if sent.get("index", str(row.index)) != str(row.index):
        detail = "Someone else changed the settings of this zone, or records at its apex, in the meantime."
        raise Problem("precondition", detail, "See the History tab, or save again to replace their settings.")
    body: dict[str, object] = {"nameservers": split_list(sent.get("nameservers", ""))}
    for key in _TIMES:
        seconds = read_seconds(sent, key)
        body[key] = getattr(row, key) if seconds is None else seconds
    body |= {key: sent[key] for key in ("contact", "serial_policy") if sent.get(key)}
    body["allow_private"] = "allow_private" in sent
    proposal = replace(call_api(put_zone, context, request, {"zone": row.zone}, body), can_replan=True)
    return redirect_after(proposal, f"{zone_path(zone.name)}/settings", "Settings saved.")
