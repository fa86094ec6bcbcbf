"""The routes of the PowerDNS API for servers and zones."""

from collections.abc import Collection

from starlette.responses import PlainTextResponse, Response

from node.api.context import ApiContext
from node.api.http.http_types import Proposal, Reply, Request, json_response
from node.api.http.json_encoding import JSON, encode
from node.api.http.names import read_name, read_type
from node.api.http.problem_details import Problem
from node.api.http.request_body import read_model
from node.api.http.routes import Route
from node.compat.powerdns.bodies import ZoneCreation, ZonePatch, ZoneUpdate
from node.compat.powerdns.changes import build_command, read_absolute_name
from node.compat.powerdns.new_zone import creation_steps
from node.compat.powerdns.rows import SERVER, Row, iter_rrset_rows, name_rows
from node.compat.powerdns.zone_settings import changed_settings, read_id, settings_steps, zone_row
from node.state.apply.signing import own_rrset
from node.state.model.command import (
    ENTRY_BYTES_MAX,
    BatchCommand,
    Command,
    DeleteZone,
    PutZone,
    Step,
)
from node.state.model.secondary_types import RequestRefresh
from node.state.state import Accepted, Refused, State
from node.util.cancellation import until_cancelled
from node.util.text import escape_controls
from node.zone.files.zone_file import iter_lines
from node.zone.name import Name, to_text
from node.zone.rrset import NS, SOA, type_to_text
from node.zone.zone import Zone, new_zone, sort_names, zone_at

VERSION = "4.9.12"
"""The release that this API imitates; clients depend on it."""


def render_powerdns_problem(problem: Problem, _state: State) -> Response:
    """Return a problem as PowerDNS does: plain text for 401, else JSON with ``error``."""
    if problem.code == "unauthorized":
        return PlainTextResponse("Unauthorized", 401, problem.headers)
    status = (
        422 if problem.code in ("conflict", "worse_answer", "precondition", "too_large") else problem.status
    )
    text = f"{problem.detail} ({problem.hint})" if problem.hint else problem.detail
    return json_response({"error": text}, status=status, headers=problem.headers)


def _render_refused_deletion(problem: Problem, state: State) -> Response:
    """Return a problem with a status that PowerDNS-Admin does not take for a successful deletion."""
    response = render_powerdns_problem(problem, state)
    if response.status_code in (400, 409, 422):
        response.status_code = 412
    return response


def powerdns_route(method: str, pattern: str, scope: str, *, accepts_zone_scopes: bool = False) -> Route:
    """Return a route whose problems are rendered as PowerDNS does."""
    bytes_max = ENTRY_BYTES_MAX if method in ("POST", "PATCH") else None  # many records in one request
    return Route(
        method,
        pattern,
        scope,
        render_problem=_render_refused_deletion if method == "DELETE" else render_powerdns_problem,
        body_bytes_max=bytes_max,
        accepts_zone_scopes=accepts_zone_scopes,
    )


@powerdns_route("GET", "/api", "read", accepts_zone_scopes=True)
def list_apis(_context: ApiContext, _request: Request) -> Response:
    """PowerDNS: the versions of the API."""
    return json_response([{"url": "/api/v1", "version": 1}])


@powerdns_route("GET", "/api/v1/servers", "read", accepts_zone_scopes=True)
def list_servers(_context: ApiContext, _request: Request) -> Response:
    """PowerDNS: the servers."""
    return json_response([_server()])


@powerdns_route("GET", "/api/v1/servers/localhost", "read", accepts_zone_scopes=True)
def get_server(_context: ApiContext, _request: Request) -> Response:
    """PowerDNS: the server."""
    return json_response(_server())


@powerdns_route("GET", "/api/v1/servers/localhost/config", "read", accepts_zone_scopes=True)
def list_config(_context: ApiContext, _request: Request) -> Response:
    """PowerDNS: the configuration, which is not shown here."""
    return json_response([])


@powerdns_route("GET", "/api/v1/servers/localhost/statistics", "read", accepts_zone_scopes=True)
def list_statistics(context: ApiContext, _request: Request) -> Response:
    """PowerDNS: the uptime."""
    uptime_s = (context.cluster.now_ms() - context.started_at_ms) // 1000
    return json_response([{"name": "uptime", "type": "StatisticItem", "value": str(uptime_s)}])


@powerdns_route("GET", "/api/v1/servers/localhost/zones", "read", accepts_zone_scopes=True)
def list_zones(context: ApiContext, request: Request) -> Reply:
    """PowerDNS: list the zones."""
    state = context.state()
    names: Collection[Name] = state.zones
    if "zone" in request.query:
        apex = read_name(request.query["zone"])
        names = [apex] if apex in state.zones else []
    return json_response([zone_row(state, state.zones[name]) for name in until_cancelled(sort_names(names))])


@powerdns_route("GET", "/api/v1/servers/localhost/zones/{id}", "read", accepts_zone_scopes=True)
def get_zone(context: ApiContext, request: Request) -> Reply:
    """PowerDNS: show a zone with its records."""
    state = context.state()
    zone = find_zone(state, request)
    if request.query.get("rrsets", "true") == "false":
        return json_response(zone_row(state, zone))
    name = request.query.get("rrset_name")
    if name is not None:
        rows = list(name_rows(state, zone, read_name(name)))
        type_ = request.query.get("rrset_type")
        rows = [row for row in rows if type_ is None or row["type"] == type_to_text(read_type(type_))]
        return json_response(zone_row(state, zone) | {"rrsets": rows})
    return _whole_zone(context, state, zone)


def _whole_zone(context: ApiContext, state: State, zone: Zone) -> Response:
    """Encode a zone row by row, so that other threads can run in between."""
    rows = b",".join(encode(row) for row in iter_rrset_rows(state, context.order, zone))
    # The closing brace is cut off, so that ``rrsets`` can be added as the last member.
    head = encode(zone_row(state, zone)).rstrip(b"}\n")
    return Response(b'%s,"rrsets":[%s]}\n' % (head, rows), media_type=JSON)


@powerdns_route("POST", "/api/v1/servers/localhost/zones", "records:write", accepts_zone_scopes=True)
def post_zone(context: ApiContext, request: Request) -> Reply:
    """PowerDNS: create a zone."""
    body = read_model(ZoneCreation, request)
    apex = read_absolute_name(body.name)
    steps = creation_steps(context, apex, body)
    rrsets = steps[0].rrsets if isinstance(steps[0], PutZone) else ()

    def answer(state: State, accepted: Accepted) -> Response:
        present = state.zones.get(apex)  # None: another client has deleted it since
        zone = new_zone(apex, rrsets, accepted.index) if present is None else zone_at(present, accepted.index)
        row = zone_row(state, zone) | {"rrsets": list(iter_rrset_rows(state, context.order, zone))}
        return json_response(row, status=201)

    def refuse(refused: Refused, _state: State) -> Problem:
        if refused.code == "precondition":
            return Problem("exists", "Conflict")
        return Problem("invalid", refused.detail, refused.hint)

    return Proposal(as_command(steps), answer, refuse)


def as_command(steps: list[Step]) -> Command:
    """Return one command for one or more steps."""
    return BatchCommand(tuple(steps)) if len(steps) > 1 else steps[0]


@powerdns_route("PATCH", "/api/v1/servers/localhost/zones/{id}", "records:write", accepts_zone_scopes=True)
def patch_zone(context: ApiContext, request: Request) -> Proposal | Response:
    """PowerDNS: change records, all or nothing."""
    state = context.state()
    zone = find_zone(state, request)
    body = read_model(ZonePatch, request)
    for key, value in changed_settings(zone_row(state, zone), body).items():
        if value:  # Go clients send empty values for what they do not set
            raise Problem("invalid", f"PATCH changes only rrsets, not {key}", "change settings with PUT")
    warnings: list[str] = []
    command = build_command(state, zone.name, body.rrsets, warnings)
    if command is None:
        request.warnings.extend(warnings)
        return Response(status_code=204)

    def answer(after: State, accepted: Accepted) -> Response:
        request.warnings.extend(warnings)
        changed = after.zones.get(zone.name)  # None: another client has deleted it since
        for type_ in (SOA, NS):
            rrset = None if changed is None else changed.get(zone.name, type_)
            if rrset is not None and rrset.is_marked_deleted:
                what = f"the {type_to_text(type_)} records of {to_text(zone.name)}"
                request.warnings.append(f"{what} are served until they are replaced: a zone needs them")
        return no_content(after, accepted)

    return Proposal(command, answer, can_replan=True)


@powerdns_route("PUT", "/api/v1/servers/localhost/zones/{id}", "records:write", accepts_zone_scopes=True)
def put_zone(context: ApiContext, request: Request) -> Response | Proposal:
    """PowerDNS: change the settings of a zone."""
    state = context.state()
    zone = find_zone(state, request)
    body = read_model(ZoneUpdate, request) if request.body else ZoneUpdate()
    if body.rrsets:
        raise Problem("invalid", "PUT changes only settings, not rrsets", "change records with PATCH")
    steps = settings_steps(context, zone.name, changed_settings(zone_row(state, zone), body))
    return Proposal(as_command(steps), no_content) if steps else Response(status_code=204)


@powerdns_route("DELETE", "/api/v1/servers/localhost/zones/{id}", "records:write", accepts_zone_scopes=True)
def delete_zone(context: ApiContext, request: Request) -> Proposal:
    """PowerDNS: delete a zone."""
    return Proposal(DeleteZone(find_zone(context.state(), request).name), no_content)


@powerdns_route("PUT", "/api/v1/servers/localhost/zones/{id}/notify", "records:write", accepts_zone_scopes=True)
def notify_zone(context: ApiContext, request: Request) -> Response:
    """PowerDNS: notify secondaries. This has no effect, because they are notified automatically."""
    find_zone(context.state(), request)
    return json_response({"result": "Notification queued"})


@powerdns_route("PUT", "/api/v1/servers/localhost/zones/{id}/axfr-retrieve", "cluster:admin")
def retrieve_zone(context: ApiContext, request: Request) -> Proposal:
    """PowerDNS: transfer a secondary zone now, whatever its serial."""
    state = context.state()
    name = find_zone(state, request).name
    if name not in state.secondary_zones:
        raise Problem("invalid", f"{to_text(name)} is not a secondary zone")
    result = {"result": f"Added retrieval request for '{to_text(name)}'"}
    return Proposal(RequestRefresh((name,), force=True), lambda _state, _accepted: json_response(result))


@powerdns_route("PUT", "/api/v1/servers/localhost/cache/flush", "records:write", accepts_zone_scopes=True)
def flush_cache(_context: ApiContext, request: Request) -> Response:
    """PowerDNS: flush the cache. This has no effect, because answers follow each change automatically."""
    read_absolute_name(request.query.get("domain", ""))
    return json_response({"count": 0, "result": "Flushed cache."})


@powerdns_route(
    "PUT", "/api/v1/servers/localhost/zones/{id}/rectify", "records:write", accepts_zone_scopes=True
)
def rectify_zone(context: ApiContext, request: Request) -> Response:
    """PowerDNS: rectify a zone. This has no effect, because zones never need it."""
    find_zone(context.state(), request)
    return json_response({"result": "Rectified"})


@powerdns_route("GET", "/api/v1/servers/localhost/zones/{id}/export", "read", accepts_zone_scopes=True)
def export_zone(context: ApiContext, request: Request) -> Reply:
    """PowerDNS: a zone as a master file."""
    state = context.state()
    zone = find_zone(state, request)
    own = (own_rrset(state, zone.name, rrset) for rrset in until_cancelled(zone.iter_rrsets()))
    lines = iter_lines((rrset for rrset in own if rrset is not None), zone.name)
    text = "".join(map(escape_controls, lines))
    if JSON in request.headers.get("accept", "").lower():
        return json_response({"zone": text})
    return PlainTextResponse(text)


def find_zone(state: State, request: Request) -> Zone:
    """Return the zone of the path. Raises ``Problem``."""
    zone = state.zones.get(read_id(request.values["id"]))
    if zone is None:
        raise Problem("not_found", "Not Found")
    return zone


def no_content(_state: State, accepted: Accepted) -> Response:
    """Answer a committed write with status 204 and its log index."""
    return Response(status_code=204, headers={"Qdns-Index": str(accepted.index)})


def _server() -> Row:
    return {
        "type": "Server",
        "id": "localhost",
        "daemon_type": "authoritative",
        "version": VERSION,
        "url": SERVER,
        "config_url": f"{SERVER}/config{{/config_setting}}",
        "zones_url": f"{SERVER}/zones{{/zone}}",
    }
