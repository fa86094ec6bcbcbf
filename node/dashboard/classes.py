"""Client classes, their maps and their records."""

from dataclasses import replace

from starlette.responses import Response

from node.api.context import ApiContext
from node.api.http.http_types import Reply, Request
from node.api.http.json_encoding import as_dict
from node.api.http.problem_details import Problem
from node.api.v1 import classes
from node.api.v1.classes import CLASSES
from node.dashboard.layout import form, page, render_page
from node.dashboard.object_forms import read_action, report_deleted
from node.dashboard.paging import read_page
from node.dashboard.preview import call_api, propose_or_preview, read_fields, read_numbers
from node.dashboard.results import redirect_after
from node.state.apply.classes import iter_class_rrsets
from node.state.model.class_types import ClientClass
from node.util.fields import options
from node.util.shell import quote_word


@page("/settings/classes", accepts_zone_scopes=True)
def list_classes(context: ApiContext, request: Request) -> Response:
    """Show classes and maps, and find the class of an address."""
    state = context.state()
    address = request.query.get("address", "")
    try:
        match_text = classes.client_row(state, address).text if address else ""
    except Problem as problem:
        match_text = problem.detail
    return render_page(
        "classes.html.j2",
        context,
        request,
        part="settings",
        tab="classes",
        command="qdns class list",
        classes=CLASSES.show_all(context, state, request.failures),
        maps=classes.map_rows(state, request.failures),
        address=address,
        match_text=match_text,
        class_keys=options(ClientClass),
    )


@page("/settings/classes/{class}", accepts_zone_scopes=True)
def get_class(context: ApiContext, request: Request) -> Reply:
    """Show a class with its records."""
    state = context.state()
    name = request.values["class"]
    client_class = CLASSES.show(context, CLASSES.find_key(context, state, name), state)
    assert client_class is not None
    rrsets = (rrset for rrset in iter_class_rrsets(state) if rrset.class_name == name)
    rows = classes.rrset_rows(state, rrsets, request.failures)
    edited_key = request.form.get("key") or request.query.get("edit")
    edited = next((as_dict(row) for row in rows if row.key == edited_key), {})
    if edited_key and not edited:
        report_deleted(request, f"record {edited_key}")
    paging = read_page(request.query, len(rows))
    return render_page(
        "class.html.j2",
        context,
        request,
        part="settings",
        command=f"qdns class show {name}",
        client_class=client_class,
        rows=rows[paging.start : paging.end],
        paging=paging,
        edited=edited,
        class_keys=options(ClientClass),
    )


@form("/settings/classes", "cluster:admin", has_preview=True, accepts_zone_scopes=True)
def change_class(context: ApiContext, request: Request) -> Reply:
    """Create, change or delete a class, or delete a map."""
    if not request.identity.has_scope("cluster:admin"):
        raise Problem("forbidden", "only administrators can change classes")
    if (
        request.form.get("action") == "unload"
    ):  # a map changes the answers for many clients, so it has a preview
        name = request.form.get("name", "")
        return propose_or_preview(
            context,
            request,
            call_api(classes.delete_map, context, request, {"map": name}),
            part="settings",
            title=f"Delete the map {name}",
            command=f"qdns class unload {quote_word(name)}",
            next_path="/settings/classes",
            message=f"Map {name} deleted.",
        )
    action, name = read_action(request)
    if action == "delete":
        proposal = call_api(CLASSES.delete, context, request, {"name": name})
        return redirect_after(proposal, "/settings/classes", f"Class {name} deleted.")
    proposal = call_api(
        CLASSES.put, context, request, {"name": name}, read_fields(request.form, ClientClass, {})
    )
    return redirect_after(proposal, f"/settings/classes/{name}", f"Class {name} saved.")


@form("/settings/classes/{class}", "records:write", has_preview=True, accepts_zone_scopes=True)
def change_records(context: ApiContext, request: Request) -> Reply:
    """Replace or delete an RRset of a class, or change the class."""
    sent = request.form
    name = CLASSES.find_key(context, context.state(), request.values["class"])
    if sent.get("action") not in ("records", "delete-records"):
        return change_class(context, request)
    values = {"zone": "-", "name": sent.get("name", ""), "type": sent.get("type", "").upper(), "class": name}
    if sent["action"] == "delete-records":
        proposal = call_api(classes.delete_rrset, context, request, values)
        result = "deleted"
    else:
        rdatas = [line.strip() for line in sent.get("rdatas", "").splitlines() if line.strip()]
        # Without a TTL, the API would keep the present one, but the empty field says "Same as in the zone".
        key = classes.read_key(context.state(), replace(request, values=values))
        ttl = read_numbers(sent, "ttl").get("ttl", classes.ttl_in_zone(context.state(), key))
        body = {"rdatas": rdatas, "comment": sent.get("comment", ""), "ttl": ttl}
        proposal = call_api(classes.put_rrset, context, request, values, body)
        result = "saved"
    return redirect_after(proposal, f"/settings/classes/{name}", f"{values['type']} record {result}.")
