"""Create, change and delete services and their endpoints."""

from collections.abc import Mapping
from shlex import quote
from typing import Any

from msgspec.structs import asdict
from starlette.responses import Response

from node.api.context import ApiContext
from node.api.dashboard.layout import form, page, render_page, url_part
from node.api.dashboard.preview import call_api, propose_or_preview, read_numbers
from node.api.dashboard.zones import read_field
from node.api.http_types import Reply, Request
from node.api.models import EndpointSettings, ServiceBody
from node.api.names import read_name
from node.api.problem_details import Problem, invalid_body
from node.api.rows import Row
from node.api.v1.services import (
    delete_endpoint,
    delete_service,
    find_service,
    full_row,
    put_endpoint,
    put_service,
)
from node.health.check import BadCheck, check_row, read_check
from node.health.flap_damping import FlapLimit
from node.health.verdict import Rule, read_rule, write_rule
from node.text import split_list
from node.zone.name import plain

_NUMBERS = (
    "ttl",
    "interval_ms",
    "timeout_ms",
    "rise",
    "fall",
    "fail_open_percent",
    "max_answers",
    "ttl_min",
    "min_up",
    "failback_after_ms",
)
_WORDS = ("mode", "selection", "when_down", "failback")
_IN_ONE_LINE = ("port", "path", "tls", "grpc_service", "query_name", "query_type", "command", "lease_s")
"""Options of a check that its one-line form has."""


@page("/new-service")
def get_new_service(context: ApiContext, request: Request) -> Response:
    """Show the form for a new service."""
    return _edit_page(context, request, None)


@page("/services/{fqdn}/edit")
def get_service_edit(context: ApiContext, request: Request) -> Response:
    """Show the forms for a service and its endpoints."""
    known = find_service(context.state(), request.values["fqdn"])
    return _edit_page(
        context, request, full_row(known, with_secrets=request.identity.may_change(known.service))
    )


def _edit_page(context: ApiContext, request: Request, service: Row | None) -> Response:
    command = (
        f"qdns service edit {service['fqdn']}" if service else "qdns service create NAME ADDRESS --check CHECK"
    )
    return render_page(
        "service_edit.html.j2", context, request, part="services", command=command, service=service,
        rule=write_rule(Rule(**service["rule"]) if service else Rule()), usual_limit=FlapLimit(),
    )  # fmt: skip


@form("/new-service", "services:write", is_heavy=True)
def post_new_service(context: ApiContext, request: Request) -> Reply:
    """Preview or create a service."""
    sent = request.form = {"index": "0", **request.form}
    if not sent.get("fqdn"):
        raise invalid_body([("/fqdn", "enter the name of the service")])
    fqdn = plain(read_field("fqdn", lambda: read_name(sent["fqdn"])))
    body = _read_settings(sent, {}) | {"endpoints": split_list(sent.get("endpoints", ""))}
    query = {"replace_records": "true"} if "replace_records" in sent else {}
    return propose_or_preview(
        context, request, call_api(put_service, context, request, {"fqdn": fqdn}, body, query), part="services",
        title=f"New service {fqdn}", command=f"qdns service create {quote(fqdn)}",
        next_path=f"/services/{url_part(fqdn)}",
    )  # fmt: skip


@form("/services/{fqdn}/edit", "services:write", is_heavy=True)
def post_service_edit(context: ApiContext, request: Request) -> Reply:
    """Preview or make a change: ``action`` is settings, endpoint, remove or delete."""
    sent = request.form
    row = full_row(find_service(context.state(), request.values["fqdn"]))
    fqdn, address, action = row["fqdn"], sent.get("address", ""), sent.get("action")
    values, next_path = {"fqdn": fqdn, "address": address}, f"/services/{url_part(fqdn)}/edit"
    if action == "settings":
        title, command = f"Settings of {fqdn}", f"qdns service edit {fqdn}"
        proposal = call_api(put_service, context, request, values, _read_settings(sent, row))
    elif action == "endpoint":
        title, command = f"Endpoint {address} of {fqdn}", f"qdns endpoint add {fqdn} {quote(address)}"
        proposal = call_api(put_endpoint, context, request, values, _read_endpoint(sent, row))
    elif action == "remove":
        title, command = f"Remove {address} from {fqdn}", f"qdns endpoint remove {fqdn} {quote(address)}"
        proposal = call_api(delete_endpoint, context, request, values)
    elif action == "delete":
        title, command, next_path = f"Delete service {fqdn}", f"qdns service delete {fqdn}", "/services"
        query = {"keep_records": "true"} if "keep_records" in sent else {}
        proposal = call_api(delete_service, context, request, values, query=query)
    else:
        raise Problem("bad_request", f"{action!r} is none of settings, endpoint, remove, delete")
    return propose_or_preview(
        context, request, proposal, part="services", title=title, command=command, next_path=next_path
    )


def _read_settings(sent: Mapping[str, str], row: Row) -> dict[str, Any]:
    """Return the definition of a service with the form's settings; all others stay. Raises ``Problem``."""
    body = {key: row[key] for key in ServiceBody.__struct_fields__ if key in row}
    body["endpoints"] = [
        {key: each[key] for key in ("address", *EndpointSettings.__struct_fields__)}
        for each in row.get("endpoints", ())
    ]
    body |= {key: sent[key] for key in _WORDS if sent.get(key)}
    body |= {"fallback": split_list(sent["fallback"])} if "fallback" in sent else {}
    return body | read_numbers(sent, *_NUMBERS) | _read_decision(sent) | {"check": _read_check(sent, row)}


def _read_decision(sent: Mapping[str, str]) -> dict[str, Any]:
    """Return the rule and the flap limit, if the form has them. Raises ``Problem``."""
    numbers = read_numbers(sent, "min_voters", *FlapLimit.__struct_fields__)
    min_voters, body = numbers.pop("min_voters", 0), dict[str, Any]()
    if "rule" in sent:
        try:
            body["rule"] = asdict(read_rule(sent["rule"] or "majority", min_voters))
        except ValueError as error:
            raise invalid_body([("/rule", str(error))]) from None
    if "changes" in sent:
        body["flap_limit"] = numbers if numbers.get("changes") else None
    return body


def _read_check(sent: Mapping[str, str], row: Row) -> dict[str, Any]:
    """Return the check with the options that the form does not have. Raises ``Problem``."""
    text, present = sent.get("check", ""), row.get("check", {})
    if text == row.get("check_text"):
        check = dict(present)
    else:
        try:
            check = check_row(read_check(text))
        except BadCheck as error:
            raise invalid_body([("/check", ": ".join(filter(None, (str(error), error.suggestion))))]) from None
        if check["kind"] == present.get("kind"):
            check = present | {key: check[key] for key in _IN_ONE_LINE if key in check}
    if "expect_body" in check:
        check["expect_body"] = sent.get("expect_body", "")
    elif sent.get("expect_body"):
        raise invalid_body([("/expect_body", f"a {check['kind']} check reads no page")])
    return check


def _read_endpoint(sent: Mapping[str, str], row: Row) -> dict[str, Any]:
    """Return the settings of an endpoint with those of the form. Raises ``Problem``."""
    present: Row = next((each for each in row["endpoints"] if each["address"] == sent.get("address")), {})
    body = {key: present[key] for key in EndpointSettings.__struct_fields__ if key in present}
    body |= {"site": sent["site"]} if "site" in sent else {}
    body |= {"tags": split_list(sent["tags"])} if "tags" in sent else {}
    return body | {"name": sent.get("name", "")} | read_numbers(sent, "weight", "priority")
