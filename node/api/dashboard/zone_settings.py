"""Change the settings of a zone, replace it by a zone file, and delete it."""

from uuid import uuid4

from starlette.responses import Response

from node.api.context import ApiContext
from node.api.dashboard.layout import form, page, render_page, url_part
from node.api.dashboard.preview import call_api, propose_or_preview, read_numbers
from node.api.http.http_types import Compute, Download, Proposal, Reply, Request
from node.api.http.names import named_zone
from node.api.http.problem_details import Problem
from node.api.v1 import zone_files
from node.api.v1.responses import write_response
from node.api.v1.zone_rows import zone_row
from node.api.v1.zones import delete_zone, put_zone
from node.state.changes.staging import PART_CHANGES
from node.state.state import count_rrsets
from node.util.text import pluralize, split_list
from node.zone.name import Name, plain

FILE_BYTES_MAX = 1024 * 1024
"""Longer zone files need ``qdns zone import``. A form encodes some characters with three bytes."""
POLICIES = ("increment", "date", "unixtime", "keep")


@page("/zones/{zone}/edit")
def get_zone_edit(context: ApiContext, request: Request) -> Response:
    """Show the forms for a whole zone."""
    state = context.state()
    zone = named_zone(state, request.values["zone"])
    return render_page(
        "zone_edit.html.j2", context, request, part="zones", command=f"qdns zone show {plain(zone.name)}",
        zone=zone_row(state, zone), policies=POLICIES,
    )  # fmt: skip


@page("/zones/{zone}/check")
def get_zone_check(context: ApiContext, request: Request) -> Compute:
    """Show what is wrong with the records of a zone."""
    state = context.state()
    zone = named_zone(state, request.values["zone"])
    name = plain(zone.name)
    return Compute(
        lambda: render_page(
            "zone_check.html.j2", context, request, part="zones", command=f"qdns zone check {name}",
            zone=name, findings=zone_files.finding_rows(state, zone),
        )
    )  # fmt: skip


@page("/zones/{zone}/file")
def get_zone_file(context: ApiContext, request: Request) -> Download:
    """Download a zone file."""
    return zone_files.get_file(context, request)


@form("/zones/{zone}/edit", "records:write", is_heavy=True, body_bytes_max=FILE_BYTES_MAX)
def post_zone_edit(context: ApiContext, request: Request) -> Reply:
    """Preview or make a change: ``action`` is settings, import or delete."""
    sent, state = request.form, context.state()
    zone = named_zone(state, request.values["zone"])
    name = plain(zone.name)
    path, action = f"/zones/{url_part(name)}", sent.get("action")
    if action == "import":
        return import_file(context, request, zone.name)
    if action == "delete":
        proposal = call_api(delete_zone, context, request, {"zone": name})
        return propose_or_preview(
            context, request, proposal, part="zones", title=f"Delete zone {name}", command=f"qdns zone delete {name}",
            next_path="/zones", notes=[f"{pluralize(count_rrsets(state, zone), 'RRset')} will be deleted."],
        )  # fmt: skip
    if action != "settings":
        raise Problem("bad_request", f"{action!r} is none of settings, import, delete")
    row = zone_row(state, zone)
    body: dict[str, object] = {"refresh_s": row.refresh_s, "retry_s": row.retry_s, "expire_s": row.expire_s}
    body |= read_numbers(sent, "default_ttl", "negative_ttl")
    body |= {key: sent[key] for key in ("contact", "serial_policy") if sent.get(key)}
    body["nameservers"] = split_list(sent.get("nameservers", ""))
    return propose_or_preview(
        context, request, call_api(put_zone, context, request, {"zone": name}, body), part="zones",
        title=f"Settings of {name}", command=f"qdns zone show {name}", next_path=path,
    )  # fmt: skip


def import_file(context: ApiContext, request: Request, apex: Name) -> Proposal | Response:
    """Preview or make the changes of a zone file in the form's field ``file``. Raises ``Problem``."""
    zone_files.require_any_scope(request.identity, apex)
    state = context.state()
    plan = zone_files.plan_file(
        state, apex, request.form.get("file", "").encode(), zone_files.GeneratedRecords(state, request.identity)
    )
    if request.form.get("step") != "commit":
        plan = zone_files.try_import(plan, request, context)
    row, name = plan.row(), plain(apex)
    # A preview adds the zone's serial to the form, and the commit sends it back.
    request.form = {"serial": str(plan.base_serial), **request.form}
    if request.form["serial"] != str(plan.base_serial):
        raise Problem("precondition", f"{name} changed since the preview", "look at the changes again")
    notes = list(row.findings)
    if row.diff_is_cut:
        notes.append("Only the first differences are shown.")
    command = plan.at_once(PART_CHANGES)
    if command is None:
        import_id = uuid4().hex
        parts = tuple(plan.parts(import_id))
        proposal = Proposal(plan.commit(import_id, len(parts)), write_response, staging=parts)
    else:
        proposal = Proposal(command, write_response)
    return propose_or_preview(
        context, request, proposal, part="zones", title=f"Import zone file of {name}",
        command=f"qdns zone import {name} FILE", next_path=f"/zones/{url_part(name)}",
        lines=row.diff, notes=notes,
    )  # fmt: skip
