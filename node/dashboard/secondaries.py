"""Catalogs, the serials of secondaries, and secondary zones."""

from starlette.responses import Response

from node.api.context import ApiContext
from node.api.http.http_types import Reply, Request
from node.api.http.names import read_name
from node.api.v1.catalogs import CATALOGS, survey_page
from node.api.v1.secondary_zones import promote_zone, put_source, refresh_zone
from node.api_types.builders.zones import source_row
from node.dashboard.layout import form, page, render_page, url_part
from node.dashboard.object_forms import find_edited, read_action
from node.dashboard.preview import call_api, propose_or_preview, read_fields
from node.dashboard.results import redirect_after
from node.dashboard.zones import list_name_doubts, read_field
from node.state.apply.secondary_zones import SECONDARY_ZONE
from node.state.model.secondary_types import SecondaryZone
from node.util.fields import keys_of, options, to_data
from node.util.shell import quote_word
from node.util.text import format_duration
from node.zone.catalog import Catalog
from node.zone.name import format_name


@page("/settings/secondaries")
async def show_secondaries(context: ApiContext, request: Request) -> Response:
    """Show which serial each secondary has."""
    rows, after = await survey_page(context, request)
    return render_page(
        "secondaries.html.j2",
        context,
        request,
        part="settings",
        tab="secondaries",
        command="qdns zone secondaries",
        rows=rows,
        after=after,
        duration=format_duration,
    )


@page("/settings/catalogs")
def show_catalogs(context: ApiContext, request: Request) -> Reply:
    """Show the catalogs, and the form to create or change one."""
    state = context.state()
    rows = CATALOGS.show_all(context, state, request.failures)
    return render_page(
        "catalogs.html.j2",
        context,
        request,
        part="settings",
        tab="catalogs",
        command="qdns catalog list",
        catalogs=rows,
        edited=find_edited(request, rows, "catalog"),
        keys=keys_of(Catalog),
    )


@form("/settings/catalogs", "cluster:admin", has_preview=True)
def post_catalog(context: ApiContext, request: Request) -> Reply:
    """Add, change or delete a catalog. This has a preview, because secondaries delete the zones that leave it."""
    action, typed_name = read_action(request)
    name = format_name(read_field("name", lambda: read_name(typed_name)))
    if action == "delete":
        proposal = call_api(CATALOGS.delete, context, request, {"name": name}, query={"force": "true"})
    else:
        body = read_fields(request.form, Catalog, {})
        proposal = call_api(CATALOGS.put, context, request, {"name": name}, body)
    return propose_or_preview(
        context,
        request,
        proposal,
        part="settings",
        title=f"{action.capitalize()} catalog {name}",
        command="qdns catalog list",
        next_path="/settings/catalogs",
        message=f"Catalog {name} {'deleted' if action == 'delete' else 'saved'}.",
    )


@page("/secondary-zone")
def show_source(context: ApiContext, request: Request) -> Response:
    """Show the form for a new secondary zone, or for the one in ``zone``."""
    name = request.form.get("zone") or request.query.get("zone")
    source = SECONDARY_ZONE.find(context.state(), read_name(name)) if name else None
    return render_page(
        "source.html.j2",
        context,
        request,
        part="zones",
        command="qdns zone follow ZONE --primary ADDRESS",
        name=name,
        source=source_row(context.state(), read_name(name)) if name else None,
        source_keys=options(SecondaryZone),
        present=to_data(source) if source else {},
    )


@form("/secondary-zone", "cluster:admin", has_preview=True)
def post_source(context: ApiContext, request: Request) -> Reply:
    """Preview or make a change of the primaries, unless ``action`` is refresh or promote."""
    sent = request.form
    apex = read_field("name", lambda: read_name(sent.get("zone") or sent.get("name", "")))
    name = format_name(apex)
    values = {"zone": name}
    path = f"/zones/{url_part(name)}"
    title = f"Secondary zone {name}"
    if sent.get("action") == "refresh":
        return redirect_after(call_api(refresh_zone, context, request, values), path)
    if sent.get("action") == "promote":
        proposal = call_api(promote_zone, context, request, values)
        title = f"Promote {name} to a primary zone"
    else:
        body = read_fields(sent, SecondaryZone, {})
        proposal = call_api(put_source, context, request, values, body)
    return propose_or_preview(
        context,
        request,
        proposal,
        part="zones",
        title=title,
        command=f"qdns zone show {quote_word(name)}",
        next_path="/zones",
        errors=list_name_doubts(context.state(), apex),
    )
