"""Create, change and delete services and their endpoints."""

from collections.abc import Mapping
from shlex import quote
from typing import Any

from starlette.responses import Response

from node.api.context import ApiContext
from node.api.dashboard.layout import form, page, render_page, url_part
from node.api.dashboard.preview import call_api, propose_or_preview, read_fields
from node.api.dashboard.zones import read_field
from node.api.http.http_types import Reply, Request
from node.api.http.names import read_name
from node.api.http.problem_details import Problem, invalid_body
from node.api.v1 import services
from node.api.v1.service_rows import ServiceRow, full_row
from node.health.check import BadCheck, read_check, write_check
from node.health.service import Endpoint, Service
from node.util.fields import form_fields, options, to_data, write_typed
from node.util.text import split_list
from node.zone.name import plain


@page("/new-service")
def get_new_service(context: ApiContext, request: Request) -> Response:
    """Show the form for a new service."""
    return _edit_page(context, request, None)


@page("/services/{fqdn}/edit")
def get_service_edit(context: ApiContext, request: Request) -> Response:
    """Show the forms for a service and its endpoints."""
    stored = services.find_service(context.state(), request.values["fqdn"])
    return _edit_page(
        context, request, full_row(stored, with_secrets=request.identity.may_change(stored.service))
    )


def _edit_page(context: ApiContext, request: Request, service: ServiceRow | None) -> Response:
    command = (
        f"qdns service edit {service.fqdn}" if service else "qdns service create NAME ADDRESS --check CHECK"
    )
    return render_page(
        "service_edit.html.j2", context, request, part="services", command=command, service=service,
        groups=form_fields(Service), endpoint_fields=options(Endpoint), write_typed=write_typed,
        defaults=to_data(context.state().whole.service_defaults),
    )  # fmt: skip


@form("/new-service", "services:write", is_heavy=True)
def post_new_service(context: ApiContext, request: Request) -> Reply:
    """Preview or create a service."""
    # Index 0 makes the write fail if the service exists already.
    sent = request.form = {"index": "0", **request.form}
    if not sent.get("fqdn"):
        raise invalid_body([("/fqdn", "enter the name of the service")])
    fqdn = plain(read_field("fqdn", lambda: read_name(sent["fqdn"])))
    body = _read_settings(sent, None) | {"endpoints": split_list(sent.get("endpoints", ""))}
    query = {"replace_records": "true"} if "replace_records" in sent else {}
    return propose_or_preview(
        context, request, call_api(services.put_service, context, request, {"fqdn": fqdn}, body, query), part="services",
        title=f"New service {fqdn}", command=f"qdns service create {quote(fqdn)}",
        next_path=f"/services/{url_part(fqdn)}",
    )  # fmt: skip


@form("/services/{fqdn}/edit", "services:write", is_heavy=True)
def post_service_edit(context: ApiContext, request: Request) -> Reply:
    """Preview or make a change: ``action`` is settings, endpoint, remove or delete."""
    sent = request.form
    row = full_row(services.find_service(context.state(), request.values["fqdn"]))
    fqdn, address, action = row.fqdn, sent.get("address", ""), sent.get("action")
    values, next_path = {"fqdn": fqdn, "address": address}, f"/services/{url_part(fqdn)}/edit"
    if action == "settings":
        title, command = f"Settings of {fqdn}", f"qdns service edit {fqdn}"
        proposal = call_api(services.put_service, context, request, values, _read_settings(sent, row))
    elif action == "endpoint":
        title, command = f"Endpoint {address} of {fqdn}", f"qdns endpoint add {fqdn}/{quote(address)}"
        proposal = call_api(services.put_endpoint, context, request, values, _read_endpoint(sent, row))
    elif action == "remove":
        title, command = f"Remove {address} from {fqdn}", f"qdns endpoint remove {fqdn}/{quote(address)}"
        proposal = call_api(services.delete_endpoint, context, request, values)
    elif action == "delete":
        title, command, next_path = f"Delete service {fqdn}", f"qdns service delete {fqdn}", "/services"
        query = {"keep_records": "true"} if "keep_records" in sent else {}
        proposal = call_api(services.delete_service, context, request, values, query=query)
    else:
        raise Problem("bad_request", f"{action!r} is none of settings, endpoint, remove, delete")
    return propose_or_preview(
        context, request, proposal, part="services", title=title, command=command, next_path=next_path
    )


def _read_settings(sent: Mapping[str, str], row: ServiceRow | None) -> dict[str, Any]:
    """Return the definition of a service with the form's settings; all others stay. Raises ``Problem``."""
    return read_fields(sent, Service, row.definition if row else {}) | {"healthcheck": _read_check(sent, row)}


def _read_check(sent: Mapping[str, str], row: ServiceRow | None) -> dict[str, Any]:
    """Return the form's check. While its kind stays, it keeps the options that the form does not have. Raises ``Problem``."""
    text = sent.get("healthcheck", "")
    check = dict(row.definition["healthcheck"]) if row else {}
    if row is None or text != row.check_text:
        try:
            typed = read_check(text)
        except BadCheck as error:
            raise invalid_body(
                [("/healthcheck", ": ".join(filter(None, (str(error), error.suggestion))))]
            ) from None
        if "url" not in check or read_check(check["url"]).kind != typed.kind:
            check = {}
        check["url"] = write_check(typed)
    check["expect_body"] = sent.get("expect_body", "")
    if check["expect_body"] and not check.get("url", "").startswith("http"):
        raise invalid_body([("/expect_body", "only an HTTP check reads a page")])
    return check


def _read_endpoint(sent: Mapping[str, str], row: ServiceRow) -> dict[str, Any]:
    """Return the settings of an endpoint with those of the form. Raises ``Problem``."""
    endpoints = {endpoint["address"]: endpoint for endpoint in row.definition["endpoints"]}
    return read_fields(sent, Endpoint, endpoints.get(sent.get("address"), {}))
