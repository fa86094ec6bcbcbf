"""The routes of the PowerDNS API for servers, zones and search."""

from collections.abc import Collection
from itertools import islice

from starlette.responses import PlainTextResponse, Response

from node.api.context import ApiContext
from node.api.http.cancellation import until_cancelled
from node.api.http.http_types import Proposal, Reply, Request, compute_if_large, json_response
from node.api.http.json_encoding import JSON, encode
from node.api.http.names import default_settings, read_name, read_type
from node.api.http.problem_details import Problem
from node.api.http.query_params import read_count
from node.api.http.request_body import read_model
from node.api.http.routes import Route
from node.api.name_order import ROWS_PER_OBJECT
from node.api.powerdns.rows import (
    SERVER,
    Row,
    ZoneCreation,
    ZonePatch,
    account_of,
    build_command,
    iter_rrset_rows,
    name_rows,
    read_rrset,
    with_account,
    zone_row,
)
from node.api.powerdns.rows import ZoneSettings as PowerDnsSettings
from node.api.v1.dnssec import SignBody, sign, unsign
from node.state.apply.signing import own_rrset
from node.state.model.command import (
    ENTRY_BYTES_MAX,
    BatchCommand,
    ChangeZone,
    DeleteZone,
    PutZone,
    Step,
    ZoneSettings,
)
from node.state.model.command_types import PutRRset
from node.state.model.zone_settings import apex_rrsets
from node.state.state import Accepted, Refused, State
from node.util.text import PATTERN_CHARACTERS_MAX, Glob
from node.zone.name import Name, from_wire, to_text
from node.zone.rrset import NS, SOA, RRset, type_to_text
from node.zone.zone import Zone, new_zone, soa_with_serial, sort_names, zone_at
from node.zone.zone_file import format_zone_file

VERSION = "4.9.12"
"""The release that this API imitates; clients depend on it."""
_PRIMARY_KINDS = ("native", "master", "primary")
"""All mean the same: configured secondaries get NOTIFY."""


def render_powerdns_problem(problem: Problem, _state: State) -> Response:
    """Return a problem as PowerDNS does: plain text for 401, else JSON with ``error``."""
    if problem.code == "unauthorized":
        return PlainTextResponse("Unauthorized", 401, problem.headers)
    status = 422 if problem.code in ("conflict", "precondition", "too_large") else problem.status
    text = f"{problem.detail} ({problem.hint})" if problem.hint else problem.detail
    return json_response({"error": text}, status=status, headers=problem.headers)


def powerdns_route(method: str, pattern: str, scope: str) -> Route:
    """Return a route whose problems are rendered as PowerDNS does."""
    bytes_max = ENTRY_BYTES_MAX if method in ("POST", "PATCH") else None  # many records in one request
    return Route(method, pattern, scope, render_problem=render_powerdns_problem, body_bytes_max=bytes_max)


@powerdns_route("GET", "/api", "read")
def list_apis(_context: ApiContext, _request: Request) -> Response:
    """PowerDNS: the versions of the API."""
    return json_response([{"url": "/api/v1", "version": 1}])


@powerdns_route("GET", "/api/v1/servers", "read")
def list_servers(_context: ApiContext, _request: Request) -> Response:
    """PowerDNS: the servers."""
    return json_response([_server()])


@powerdns_route("GET", "/api/v1/servers/localhost", "read")
def get_server(_context: ApiContext, _request: Request) -> Response:
    """PowerDNS: the server."""
    return json_response(_server())


@powerdns_route("GET", "/api/v1/servers/localhost/config", "read")
@powerdns_route("GET", "/api/v1/servers/localhost/tsigkeys", "read")
@powerdns_route("GET", "/api/v1/servers/localhost/zones/{id}/metadata", "read")
def list_empty(_context: ApiContext, _request: Request) -> Response:
    """PowerDNS: always an empty list."""
    return json_response([])


@powerdns_route("GET", "/api/v1/servers/localhost/statistics", "read")
def list_statistics(context: ApiContext, _request: Request) -> Response:
    """PowerDNS: the uptime."""
    uptime_s = (context.cluster.now_ms() - context.started_at_ms) // 1000
    return json_response([{"name": "uptime", "type": "StatisticItem", "value": str(uptime_s)}])


@powerdns_route("GET", "/api/v1/servers/localhost/zones", "read")
def list_zones(context: ApiContext, request: Request) -> Reply:
    """PowerDNS: list the zones."""
    state = context.state()
    names: Collection[Name] = state.zones
    if "zone" in request.query:
        apex = read_name(request.query["zone"])
        names = [apex] if apex in state.zones else []

    def work() -> Response:
        return json_response([zone_row(state.zones[name]) for name in until_cancelled(sort_names(names))])

    return compute_if_large(ROWS_PER_OBJECT * len(names), work)


@powerdns_route("GET", "/api/v1/servers/localhost/zones/{id}", "read")
def get_zone(context: ApiContext, request: Request) -> Reply:
    """PowerDNS: show a zone with its records."""
    state = context.state()
    zone = find_zone(state, request)
    if request.query.get("rrsets", "true") == "false":
        return json_response(zone_row(zone))
    name = request.query.get("rrset_name")
    if name is not None:
        rows = list(name_rows(state, zone, read_name(name)))
        type_ = request.query.get("rrset_type")
        rows = [row for row in rows if type_ is None or row["type"] == type_to_text(read_type(type_))]
        return json_response(zone_row(zone) | {"rrsets": rows})
    return compute_if_large(zone.rrset_count, lambda: _whole_zone(context, state, zone))


def _whole_zone(context: ApiContext, state: State, zone: Zone) -> Response:
    """Encode a zone row by row, so that other threads can run in between."""
    rows = b",".join(encode(row) for row in iter_rrset_rows(state, context.order, zone))
    # The closing brace is cut off, so that ``rrsets`` can be added as the last member.
    head = encode(zone_row(zone)).rstrip(b"}\n")
    return Response(b'%s,"rrsets":[%s]}\n' % (head, rows), media_type=JSON)


@powerdns_route("POST", "/api/v1/servers/localhost/zones", "records:write")
def post_zone(context: ApiContext, request: Request) -> Proposal:
    """PowerDNS: create a zone."""
    body = read_model(ZoneCreation, request)
    _require_primary(body.kind)
    apex = read_name(body.name)
    rrsets = [
        read_rrset(context.state(), apex, change, position) for position, change in enumerate(body.rrsets or [])
    ]
    for server in body.nameservers or []:
        if not server.endswith("."):
            raise Problem("invalid", f"Nameserver is not canonical: '{server}'", "it needs a final dot")
    settings = _settings(apex, [read_name(server) for server in body.nameservers or []], rrsets)
    if body.account:  # it is kept in the comment of the SOA, so the zone needs an explicit one
        if not any(rrset.type == SOA for rrset in rrsets):
            rrsets.append(soa_with_serial(apex_rrsets(apex, settings)[0], 1))
        rrsets = [with_account(rrset, body.account) if rrset.type == SOA else rrset for rrset in rrsets]

    def answer(state: State, accepted: Accepted) -> Response:
        present = state.zones.get(apex)  # None: another client has deleted it since
        zone = new_zone(apex, rrsets, accepted.index) if present is None else zone_at(present, accepted.index)
        row = zone_row(zone) | {"rrsets": list(iter_rrset_rows(state, context.order, zone))}
        return json_response(row, status=201)

    def refuse(refused: Refused, _state: State) -> Problem:
        if refused.code == "precondition":
            return Problem("exists", "Conflict")
        return Problem("invalid", refused.detail, refused.hint)

    create = PutZone(apex, settings, tuple(rrsets), if_index=0)
    if body.dnssec:
        return Proposal(BatchCommand((create, sign(context, apex, SignBody()))), answer, refuse)
    return Proposal(create, answer, refuse)


@powerdns_route("PATCH", "/api/v1/servers/localhost/zones/{id}", "records:write")
def patch_zone(context: ApiContext, request: Request) -> Proposal | Response:
    """PowerDNS: change records, all or nothing."""
    state = context.state()
    zone = find_zone(state, request)
    body = read_model(ZonePatch, request)
    command = build_command(state, zone.name, body.rrsets, request.identity)
    return Response(status_code=204) if command is None else Proposal(command, no_content)


@powerdns_route("PUT", "/api/v1/servers/localhost/zones/{id}", "records:write")
def put_zone(context: ApiContext, request: Request) -> Response | Proposal:
    """PowerDNS: set the account, sign a zone or stop that; other settings are not kept."""
    state = context.state()
    zone = find_zone(state, request)
    body = read_model(PowerDnsSettings, request) if request.body else PowerDnsSettings()
    _require_primary(body.kind)
    steps: list[Step] = []
    soa = zone.get(zone.name, SOA)
    if soa is not None and body.account is not None and body.account != account_of(zone):
        steps.append(ChangeZone(zone.name, (PutRRset(with_account(soa, body.account)),), if_serial=zone.serial))
    if body.dnssec is not None and body.dnssec != (zone.name in state.signing):
        steps.append(sign(context, zone.name, SignBody()) if body.dnssec else unsign(context, zone.name))
    if not steps:
        return Response(status_code=204)
    return Proposal(BatchCommand(tuple(steps)) if len(steps) > 1 else steps[0], no_content, can_replan=True)


@powerdns_route("DELETE", "/api/v1/servers/localhost/zones/{id}", "records:write")
def delete_zone(context: ApiContext, request: Request) -> Proposal:
    """PowerDNS: delete a zone."""
    return Proposal(DeleteZone(find_zone(context.state(), request).name), no_content)


@powerdns_route("PUT", "/api/v1/servers/localhost/zones/{id}/notify", "records:write")
def notify_zone(context: ApiContext, request: Request) -> Response:
    """PowerDNS: tell secondaries, which happens anyway."""
    find_zone(context.state(), request)
    return json_response({"result": "Notification queued"})


@powerdns_route("PUT", "/api/v1/servers/localhost/zones/{id}/rectify", "records:write")
def rectify_zone(context: ApiContext, request: Request) -> Response:
    """PowerDNS: put in order, which is never needed."""
    find_zone(context.state(), request)
    return json_response({"result": "Rectified"})


@powerdns_route("GET", "/api/v1/servers/localhost/zones/{id}/export", "read")
def export_zone(context: ApiContext, request: Request) -> Reply:
    """PowerDNS: a zone as a master file."""
    state = context.state()
    zone = find_zone(state, request)

    def work() -> Response:
        own = (own_rrset(state, zone.name, rrset) for rrset in until_cancelled(zone.iter_rrsets()))
        return PlainTextResponse(format_zone_file((rrset for rrset in own if rrset is not None), zone.name))

    return compute_if_large(zone.rrset_count, work)


def find_zone(state: State, request: Request) -> Zone:
    """Return the zone of the path, in which ``=XX`` escapes a character. Raises ``Problem``."""
    text = request.values["id"]
    for escape, char in (("=2F", "/"), ("=2E", "."), ("=2f", "/"), ("=2e", ".")):
        text = text.replace(escape, char)
    zone = state.zones.get(read_name(text))
    if zone is None:
        raise Problem("not_found", "Not Found")
    return zone


def _require_primary(kind: str | None) -> None:
    """Refuse secondary and catalog zones. Raises ``Problem``."""
    if kind is not None and kind.lower() not in _PRIMARY_KINDS:
        raise Problem("invalid", f"a zone of kind {kind} is not supported", "Native")


def _settings(apex: Name, nameservers: list[Name], rrsets: list[RRset]) -> ZoneSettings:
    defaults = default_settings(apex)
    names = list(nameservers)
    if not nameservers:
        for rrset in rrsets:
            if (rrset.name, rrset.type) == (apex, NS):
                names += map(from_wire, rrset.rdatas)
    return ZoneSettings(nameservers=tuple(names) or defaults.nameservers, contact=defaults.contact)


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


_RRSETS_MAX = 100_000
_CONTENT_CHARACTERS_MAX = 1_024
"""Only the beginning of a record is searched."""
_KINDS = ("all", "zone", "record", "comment")


@powerdns_route("GET", "/api/v1/servers/localhost/search-data", "read")
def search(context: ApiContext, request: Request) -> Reply:
    """PowerDNS: find records."""
    pattern, kind = request.query.get("q", "").lower(), request.query.get("object_type", "all")
    if not pattern:
        raise Problem("invalid", "q is missing: what to look for, with * and ?")
    if len(pattern) > PATTERN_CHARACTERS_MAX:
        detail = f"q has {len(pattern)} characters, at most {PATTERN_CHARACTERS_MAX} are possible"
        raise Problem("invalid", detail, "use a shorter pattern")
    if kind not in _KINDS:
        raise Problem("invalid", f"object_type={kind[:20]} is none of {', '.join(_KINDS)}")
    limit = read_count(request, "max", 100, 1, 1_000)
    state = context.state()
    count = sum(zone.rrset_count for zone in state.zones.values())
    return compute_if_large(
        count, lambda: json_response(_search_rows(context, state, Glob(pattern), kind, limit))
    )


def _search_rows(context: ApiContext, state: State, pattern: Glob, kind: str, limit: int) -> list[Row]:
    """Return zones, then records; comments are not searched."""
    zones = [state.zones[name] for name in sort_names(state.zones)]
    rows: list[Row] = []
    if kind in ("all", "zone"):
        rows += [_zone_row(zone) for zone in zones if pattern.matches(_text(zone).removesuffix("."))]
    if kind in ("all", "record"):
        for zone in zones:
            if len(rows) >= limit:
                break
            rows += _records(context, state, zone, pattern, limit - len(rows))
    return rows[:limit]


def _records(context: ApiContext, state: State, zone: Zone, pattern: Glob, limit: int) -> list[Row]:
    matches: list[Row] = []
    for row in islice(iter_rrset_rows(state, context.order, zone), _RRSETS_MAX):
        owner = row["name"].removesuffix(".")
        matches += [
            {"object_type": "record", "zone": _text(zone), "zone_id": _text(zone)}
            | {key: row[key] for key in ("name", "type", "ttl")}
            | record
            for record in row["records"]
            if pattern.matches(owner) or pattern.matches(record["content"][:_CONTENT_CHARACTERS_MAX].lower())
        ]
        if len(matches) >= limit:
            break
    return matches


def _zone_row(zone: Zone) -> Row:
    return {"object_type": "zone", "name": _text(zone), "zone": _text(zone), "zone_id": _text(zone)}


def _text(zone: Zone) -> str:
    return to_text(zone.name)
