"""Create, change and delete services and their endpoints."""

import hashlib
from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Any

from starlette.responses import Response

from node.api.auth.authentication import require_scope
from node.api.context import ApiContext
from node.api.http.body_data import read_data
from node.api.http.http_types import Proposal, Reply, Request
from node.api.http.names import closest_zone, read_name
from node.api.http.problem_details import Problem, invalid_body
from node.api.v1 import services
from node.api.v1.service_tests import plan_trial, run_trial
from node.api_types.builders.services import full_row
from node.api_types.probes import ServiceTestRow
from node.dashboard import check_form
from node.dashboard.layout import form, page, render_page, service_path
from node.dashboard.preview import call_api, read_fields
from node.dashboard.results import redirect_after
from node.dashboard.service_pages import propose_override, render_service_page, run_test
from node.dashboard.service_questions import ask_before_early_return, ask_before_failing_check
from node.health.check import CHECK_TYPES, Check
from node.health.service import ENDPOINTS_MAX, Endpoint, Service, endpoint_key, find_endpoint, probe_fields
from node.state.preference import describe_missing_sites
from node.state.publishers import current_ttl
from node.state.state import ServiceState, State
from node.util.fields import form_fields, keys_of, to_data
from node.zone.name import Name, format_name
from node.zone.rrset import RRset

POLICIES: dict[str, dict[str, str]] = {
    "all": {},
    "standby": {"mode": "active-standby"},
    "weighted": {"selection": "weighted"},
    "nearest": {"prefer": "nearest"},
}
"""The answers to the first question about a new service, and the keys that they set."""
_ENDPOINT_KEYS = {"weighted": ("name", "weight"), "nearest": ("name", "site")}
_ROWS_MIN = 2


def _form_values(context: ApiContext, check: Check) -> dict[str, Any]:
    return {
        "check_types": CHECK_TYPES,
        "kinds": check_form.KINDS,
        "schemes_with": check_form.schemes_with,
        "port_schemes": check_form.PORT_SCHEMES,
        "unprobed_schemes": check_form.UNPROBED_SCHEMES,
        "check_fields": check_form.FIELDS,
        "check": check_form.shown_values(check),
        "keys": keys_of(Service),
        "probe_fields": probe_fields(),
        "defaults": to_data(context.state().whole.service_defaults),
    }


def _read_settings(sent: Mapping[str, str], present: Service | None) -> dict[str, Any]:
    """Return the definition of a service with the form's settings; all others stay. Raises ``Problem``."""
    written = read_fields(sent, Service, {} if present is None else to_data(present))
    written["healthcheck"] = check_form.read_check_fields(sent, None if present is None else present.check)
    if not CHECK_TYPES[sent["kind"]].is_probed:  # the form hides these fields
        for field in probe_fields():
            written.pop(field.name, None)

    had_fallback = present is not None and bool(present.fallback)
    if written.get("when_down") == "fallback" and not written.get("fallback"):
        if not had_fallback:
            raise invalid_body([("/fallback", "enter an IP address or a host name")])
        written["when_down"] = "auto"
    elif had_fallback and written.get("when_down") != "fallback":
        written.pop("fallback", None)
    return written


def _as_typed(request: Request) -> Request:
    """Return a request whose page shows the form as it was sent."""
    return replace(request, form_problem=Problem("invalid", ""))


def _test_first(
    context: ApiContext,
    request: Request,
    fqdn: Name,
    proposal: Proposal,
    show: Callable[[ServiceTestRow], Response],
) -> Reply:
    trial = plan_trial(context, request, fqdn, proposal.command)

    async def respond() -> Response:
        return show(await run_trial(context, request, trial))

    return respond()


# --- a new service --------------------------------------------------------------------------------


@page("/new-service", accepts_zone_scopes=True)
def get_new_service(context: ApiContext, request: Request) -> Response:
    """Show the form for a new service; with ``from``, for the address records of that name."""
    return _new_service_page(context, request)


def _new_service_page(context: ApiContext, request: Request, test: ServiceTestRow | None = None) -> Response:
    sent = request.form
    origin = sent.get("from") or request.query.get("from", "")
    records = _records_at(context.state(), read_name(origin)) if origin else []
    addresses = [str(address) for rrset in records for address in services.addresses_of(rrset)]
    if origin and not addresses and not sent:
        raise Problem("not_found", f"{origin} has no address records", "create a new service instead")
    count = sum(field.startswith("address_") for field in sent)
    if sent.get("action") == "more":
        count += 1
    return render_page(
        "service_new.html.j2",
        context,
        request,
        part="services",
        command="qdns service create NAME ADDRESS --check CHECK",
        origin=origin and format_name(read_name(origin)),
        addresses=addresses,
        records_seen=_digest(records),
        former_ttl=max((current_ttl(context.state(), rrset) for rrset in records), default=0),
        endpoint_keys=keys_of(Endpoint),
        test=test,
        row_count=min(max(count, len(addresses), _ROWS_MIN), ENDPOINTS_MAX),
        is_adding_row=sent.get("action") == "more",
        nearest_warning=describe_missing_sites(context.state(), "nearest"),
        has_zones=bool(context.state().zones),
        **_form_values(context, Check("http", 80)),
    )


def _records_at(state: State, fqdn: Name) -> list[RRset]:
    zone = closest_zone(state, fqdn)
    if zone is None or fqdn in state.services:
        return []
    return services.conflicting_records(state, zone.name, fqdn)


def _digest(records: list[RRset]) -> str:
    content = repr([(rrset.type, rrset.rdatas, rrset.disabled) for rrset in records])
    return hashlib.sha256(content.encode()).hexdigest()[:16]


@form("/new-service", "services:write", has_preview=True, accepts_zone_scopes=True)
def post_new_service(context: ApiContext, request: Request) -> Reply:
    """Create a service. The action ``test`` only tests it, and ``more`` adds a row for an endpoint."""
    # Index 0 makes the write fail if the service exists already.
    sent = request.form = {**request.form, "index": "0"}
    if sent.get("action") == "more":
        return _new_service_page(context, _as_typed(request))
    state = context.state()
    policy = sent.get("policy", "all")
    fqdn = _read_new_name(state, sent)
    if policy not in POLICIES:
        raise invalid_body([("/policy", f"must be one of {', '.join(POLICIES)}")])
    body = _read_settings(sent, None) | POLICIES[policy] | {"endpoints": _read_endpoint_rows(sent, policy)}
    query = {"replace_records": "true"} if sent.get("from") or "replace_records" in sent else {}
    name = format_name(fqdn)
    proposal = call_api(services.put_service, context, request, {"fqdn": name}, body, query)
    if sent.get("from") and sent.get("records_seen") != _digest(_records_at(state, fqdn)):
        raise Problem(
            "precondition",
            f"someone else changed the records of {name} in the meantime",
            "check the addresses, and try again",
        )
    if sent.get("action") == "test":
        return _test_first(
            context, request, fqdn, proposal, lambda test: _new_service_page(context, _as_typed(request), test)
        )
    return redirect_after(
        proposal, _path_with_test(name), "Health check added." if sent.get("from") else "Service created."
    )


def _path_with_test(name: str) -> str:
    """Return the path of the overview with the first results of the check, so that a wrong check is seen at once."""
    return f"{service_path(name)}?test=1"


def _read_new_name(state: State, sent: Mapping[str, str]) -> Name:
    text = sent.get("from") or sent.get("fqdn")
    if not text:
        raise invalid_body([("/fqdn", "enter the name of the service")])
    try:
        fqdn = read_name(text)
    except Problem as problem:
        raise invalid_body([("/fqdn", problem.detail)]) from None
    if closest_zone(state, fqdn) is None:
        raise invalid_body([("/fqdn", _describe_missing_zone(state, fqdn))])
    if fqdn in state.services:
        raise invalid_body([("/fqdn", f"{format_name(fqdn)} is already a service")])
    if not sent.get("from") and "replace_records" not in sent and _records_at(state, fqdn):
        raise invalid_body(
            [("/fqdn", f'{format_name(fqdn)} has records; tick "Replace existing records" to replace them')]
        )
    return fqdn


def _describe_missing_zone(state: State, fqdn: Name) -> str:
    name = format_name(fqdn)
    if not state.zones:
        return f"{name} is in none of your zones; add its zone first"
    example = f"{name.partition('.')[0]}.{format_name(min(state.zones, key=len))}"
    return f"{name} is in none of your zones; enter the full name, such as {example}, or add its zone first"


def _read_endpoint_rows(sent: Mapping[str, str], policy: str) -> list[dict[str, Any]]:
    """Return the endpoints in the fields ``address_0``, ``name_0``, ``address_1`` and so on. Raises ``Problem``."""
    endpoints = []
    for number in range(ENDPOINTS_MAX):
        fields = {key: f"{key}_{number}" for key in ("address", *_ENDPOINT_KEYS.get(policy, ("name",)))}
        typed = {key: sent.get(field, "") for key, field in fields.items()}
        if not any(typed.values()):
            continue
        if not typed["address"]:
            raise invalid_body([(f"/{fields['address']}", "enter an IP address or a host name")])
        if policy == "nearest" and not typed["site"]:
            raise invalid_body([(f"/{fields['site']}", "enter the site of this endpoint")])
        try:
            endpoint = read_fields(typed, Endpoint, {"address": typed["address"]})
            read_data(Endpoint, endpoint)
        except Problem as problem:
            raise check_form.move_errors(problem, fields | {"": fields["address"]}) from None
        endpoints.append(endpoint)
    if not endpoints:
        raise invalid_body([("/address_0", "enter an IP address or a host name")])
    return endpoints


# --- settings -------------------------------------------------------------------------------------


@page("/services/{fqdn}/settings", accepts_zone_scopes=True)
def get_settings(context: ApiContext, request: Request) -> Response:
    """Show the settings of a service."""
    return _settings_page(context, request)


def _settings_page(context: ApiContext, request: Request, test: ServiceTestRow | None = None) -> Response:
    stored = services.find_service(context.state(), request.values["fqdn"])
    may_change = request.identity.may_change(stored.service)
    # The check may hold secrets, so clients that only read get none of its fields.
    check = stored.service.check if may_change else Check("none", 0)
    return render_service_page(
        "service_settings.html.j2",
        context,
        request,
        stored,
        tab="settings",
        groups=form_fields(Service),
        test=test,
        service=full_row(context.state(), stored, with_secrets=may_change),
        **_form_values(context, check),
    )


@form("/services/{fqdn}/settings", "services:write", has_preview=True, accepts_zone_scopes=True)
def post_settings(context: ApiContext, request: Request) -> Reply:
    """Save the settings. The action ``test`` only tests them, and ``delete`` deletes the service."""
    sent = request.form
    stored = services.find_service(context.state(), request.values["fqdn"])
    service = stored.service
    name = format_name(service.fqdn)
    if sent.get("action") == "delete":
        query = {"keep_records": "true"} if "keep_records" in sent else {}
        proposal = call_api(services.delete_service, context, request, {"fqdn": name}, query=query)
        return redirect_after(proposal, "/services", f"{name} deleted.")
    if not request.identity.may_change(service):  # else errors could quote the secrets of the check
        raise Problem("forbidden", f"you may not change {name}")
    body = _read_settings(sent, service)
    proposal = call_api(services.put_service, context, request, {"fqdn": name}, body)
    if sent.get("action") == "test":
        return _test_first(
            context,
            request,
            service.fqdn,
            proposal,
            lambda test: _settings_page(context, _as_typed(request), test),
        )
    if read_data(Check, body["healthcheck"]) == service.check:
        return redirect_after(proposal, f"{service_path(name)}/settings", "Settings saved.")
    return ask_before_failing_check(
        context, request, stored, redirect_after(proposal, _path_with_test(name), "Settings saved.")
    )


# --- the overview and endpoints -------------------------------------------------------------------
# Forms post to the page that has them, so that it can show their errors. These pages have forms for operators and
# for those who edit services, so the routes ask for the lesser scope, and each command for its own.


@form("/services/{fqdn}", "endpoints:operate", has_preview=True, accepts_zone_scopes=True)
def post_overview(context: ApiContext, request: Request) -> Reply:
    """Add an endpoint, test the check, or do what ``propose_override`` does."""
    sent = request.form
    stored = services.find_service(context.state(), request.values["fqdn"])
    path = service_path(format_name(stored.service.fqdn))
    if sent.get("action") == "test":
        return run_test(context, request)
    if sent.get("action") != "add":
        return propose_override(context, request, sent.get("endpoint", ""), path)
    try:
        address = endpoint_key(sent.get("address", ""))
    except ValueError as error:
        raise invalid_body([("/address", str(error))]) from None
    if find_endpoint(stored.service, address) is not None:
        raise invalid_body([("/address", f"{address} is already an endpoint")])
    request.form = {
        **sent,
        "index": str(stored.index),
    }  # so that it replaces no endpoint that is added meanwhile
    return redirect_after(_put_endpoint(context, request, stored, address), path, f"{address} added.")


@form("/services/{fqdn}/endpoints/{address}", "endpoints:operate", has_preview=True, accepts_zone_scopes=True)
def post_endpoint(context: ApiContext, request: Request) -> Reply:
    """Save or remove an endpoint, or do what ``propose_override`` does."""
    stored = services.find_service(context.state(), request.values["fqdn"])
    address = services.read_address(request)
    action = request.form.get("action")
    path = service_path(format_name(stored.service.fqdn))
    if action == "save":
        return redirect_after(_put_endpoint(context, request, stored, address), path, f"{address} saved.")
    if action == "remove":
        proposal = call_api(services.delete_endpoint, context, request, request.values)
        return ask_before_early_return(context, request, redirect_after(proposal, path, f"{address} removed."))
    return propose_override(context, request, address, path)


def _put_endpoint(context: ApiContext, request: Request, stored: ServiceState, address: str) -> Proposal:
    require_scope(request.identity, "services:write")
    present = find_endpoint(stored.service, address)
    body = read_fields(request.form, Endpoint, {} if present is None else to_data(present))
    return call_api(services.put_endpoint, context, request, {**request.values, "address": address}, body)
