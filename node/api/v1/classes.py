"""/v1/classes, /v1/class-maps, /v1/class-rrsets, /v1/clients."""

import base64
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from typing import Annotated

import msgspec
from msgspec import Meta
from starlette.responses import Response

from node.api.context import ApiContext
from node.api.http.http_types import Parameter, Proposal, Reply, Request, json_response
from node.api.http.names import named_zone, read_rdatas, read_type
from node.api.http.problem_details import Problem, invalid_body
from node.api.http.query_params import list_page, read_name_pattern
from node.api.http.request_body import Body, read_model
from node.api.http.routes import Route, name_parameter
from node.api.v1.kinds import Status, add_routes
from node.api.v1.models import RRsetBody, RRsetPatch
from node.api.v1.responses import live_object_response, propose_write
from node.api.v1.rrsets import read_patch, read_path, with_rdatas
from node.api_types.classes import ClassMapRow, ClassRRsetRow, ClassStatus, ClientRow
from node.api_types.records import RRsetWritten
from node.state.apply import classes
from node.state.apply.classes import CLASS
from node.state.model.class_types import (
    ChangeClassRRset,
    ClassMap,
    ClassRRset,
    ClassRRsetKey,
    DeleteClassMap,
    PutClassMap,
)
from node.state.model.command_types import Change, DeleteRRset, PutRRset
from node.state.state import State
from node.state.zone_defaults import default_ttl
from node.util.addresses import read_plain
from node.util.failures import Failures
from node.util.text import Glob
from node.zone import class_map
from node.zone.name import format_name, to_text
from node.zone.rdata_text import rdata_to_text
from node.zone.rrset import make_rrset, type_to_text, with_comments_of

RRSET_PATH = "/v1/zones/{zone}/rrsets/{name}/{type}/for/{class}"


class ClassMapBody(Body):
    """A map as qdns class load compiles it."""

    classes: Annotated[
        list[str], Meta(max_length=class_map.CLASSES_MAX, description="names of the classes 1, 2 and so on")
    ]
    data: Annotated[
        str,
        Meta(
            description="zlib, then base64. For IPv4, then IPv6: the number of ranges (32 bits, little-endian), "
            "their first addresses ascending from zero, and a byte with the class of each, 0 for none"
        ),
    ]
    source: Annotated[str, Meta(description="human-readable description")] = ""


def _iter_statuses(_context: ApiContext, state: State, keys: Sequence[str]) -> Iterator[ClassStatus]:
    """Yield the maps and the number of RRsets of each class."""
    counts = Counter(rrset.class_name for rrset in classes.iter_class_rrsets(state))
    for name in keys:
        maps = sorted(loaded.name for loaded in state.class_maps.values() if name in loaded.classes)
        yield ClassStatus(maps, counts[name])


CLASSES = add_routes(CLASS, status=Status(ClassStatus, _iter_statuses), list_accepts_zone_scopes=True)


def _map_row(name: str, state: State) -> ClassMapRow | None:
    return _show_map(state, name) if name in state.class_maps else None


def read_client(text: str) -> str:
    """Return the canonical text of a client's address. Raises ``Problem``."""
    try:
        return str(read_plain(text.strip()))
    except ValueError:
        raise Problem("bad_request", f"{text[:60]} is not an IPv4 or IPv6 address") from None


@Route("GET", "/v1/clients/{address}", "read", returns=ClientRow)
def get_client(context: ApiContext, request: Request) -> Response:
    """Find the class of an IP address."""
    return json_response(client_row(context.state(), request.values["address"]), context.state().index)


def client_row(state: State, text: str) -> ClientRow:
    """Show the class of an address. Raises ``Problem``."""
    address = read_client(text)
    match = classes.match_client(state, address)
    return ClientRow(
        address=address,
        class_name=match.known.spec.name if match.known else None,
        network=match.network,
        map=match.map or None,
        text=f"{address} is in {match.describe()}",
    )


# --- maps -----------------------------------------------------------------------------------------


def map_rows(state: State, failures: Failures) -> list[ClassMapRow]:
    """Show all maps."""
    return failures.build_rows(sorted(state.class_maps), partial(_show_map, state), "map {}".format)


def _show_map(state: State, name: str) -> ClassMapRow:
    stored = state.class_maps[name]
    ranges = class_map.count_ranges(class_map.decompress_layer(stored.data))
    return ClassMapRow(name, list(stored.classes), ranges, stored.source, stored.index)


@Route("GET", "/v1/class-maps", "read", returns=list[ClassMapRow])
def list_maps(context: ApiContext, request: Request) -> Response:
    """List the maps of networks to classes; earlier ones win."""
    state = context.state()
    return json_response(list_page(request, map_rows(state, request.failures), "name"), state.index)


@Route(
    "PUT",
    "/v1/class-maps/{map}",
    "cluster:admin",
    ClassMapBody,
    body_bytes_max=2 * class_map.COMPRESSED_BYTES_MAX,
)
def put_map(context: ApiContext, request: Request) -> Proposal:
    """Create or replace a map, and create its classes."""
    name = request.values["map"]
    body = read_model(ClassMapBody, request)
    try:
        data = base64.b64decode(body.data, validate=True)
        layer = class_map.decompress_layer(data)
    except ValueError as error:
        raise invalid_body([("/data", str(error))]) from None
    if not class_map.is_sorted(layer) or class_map.renumber(layer, range(1, len(body.classes) + 1)) != layer:
        raise invalid_body([("/data", "its addresses do not ascend, or one of its classes has no name")])
    command = PutClassMap(ClassMap(name, tuple(body.classes), data, body.source))
    return propose_write(context, request, command, partial(_map_row, name))


@Route("DELETE", "/v1/class-maps/{map}", "cluster:admin")
def delete_map(context: ApiContext, request: Request) -> Proposal:
    """Delete a map; its classes stay."""
    name = request.values["map"]
    return propose_write(context, request, DeleteClassMap(name), partial(_map_row, name))


# --- records --------------------------------------------------------------------------------------


def rrset_rows(state: State, rrsets: Iterable[ClassRRset], failures: Failures) -> list[ClassRRsetRow]:
    """Show RRsets of classes, sorted by name."""
    rows = failures.build_rows(
        rrsets, partial(_show_rrset, state), lambda stored: classes.describe_key(stored.key)
    )
    return sorted(rows, key=lambda row: row.key)


def _show_rrset(state: State, stored: ClassRRset) -> ClassRRsetRow:
    return ClassRRsetRow(
        key=f"{classes.describe_key(stored.key)} in {format_name(stored.zone)}",
        class_name=stored.class_name,
        zone=format_name(stored.zone),
        name=to_text(stored.rrset.name),
        type=type_to_text(stored.rrset.type),
        ttl=stored.rrset.ttl,
        rdatas=[rdata_to_text(stored.rrset.type, rdata) for rdata in stored.rrset.rdatas],
        comment="; ".join(stored.rrset.comment_texts),
        problem=classes.unserved_reason(state, stored) or "",
        index=stored.index,
    )


@Route(
    "GET",
    "/v1/class-rrsets",
    "read",
    returns=list[ClassRRsetRow],
    query=(
        name_parameter("records"),
        *(
            Parameter(key, {"type": "string"}, f"only records of this {key.removesuffix('_name')}")
            for key in ("zone", "type", "class_name")
        ),
    ),
    accepts_zone_scopes=True,
)
def list_rrsets(context: ApiContext, request: Request) -> Reply:
    """List the RRsets of client classes."""
    state = context.state()
    query = request.query
    zone = named_zone(state, query["zone"]).name if query.get("zone") else None
    type_ = read_type(query["type"]) if query.get("type") else None
    name = CLASSES.find_key(context, state, query["class_name"]) if query.get("class_name") else None
    pattern = Glob(read_name_pattern(request).removesuffix(".") or "*")

    def is_wanted(class_rrset: ClassRRset) -> bool:
        return (
            zone in (None, class_rrset.zone)
            and type_ in (None, class_rrset.rrset.type)
            and name in (None, class_rrset.class_name)
            and pattern.matches(format_name(class_rrset.rrset.name))
        )

    rows = rrset_rows(state, filter(is_wanted, classes.iter_class_rrsets(state)), request.failures)
    return json_response(list_page(request, rows, "key"), state.index)


def read_key(state: State, request: Request) -> ClassRRsetKey:
    """Read the zone, name, type and class in the path. Raises ``Problem``."""
    zone, name, type_ = read_path(state, request)
    return zone.name, name, type_, request.values["class"]


def _rrset_row(key: ClassRRsetKey, state: State) -> ClassRRsetRow | None:
    stored = classes.find_class_rrset(state, key)
    return None if stored is None else _show_rrset(state, stored)


@Route("GET", RRSET_PATH, "read", returns=ClassRRsetRow, accepts_zone_scopes=True)
def get_rrset(context: ApiContext, request: Request) -> Response:
    """Show an RRset of a client class."""
    state = context.state()
    key = read_key(state, request)
    row = _rrset_row(key, state)
    if row is None:
        raise Problem("not_found", f"there is no {classes.describe_key(key)}")
    return live_object_response(row, row.index, state.index)


@Route("PUT", RRSET_PATH, "records:write", RRsetBody, returns=RRsetWritten, accepts_zone_scopes=True)
def put_rrset(context: ApiContext, request: Request) -> Proposal:
    """Replace an RRset of a client class."""
    key = read_key(context.state(), request)
    body = read_model(RRsetBody, request)
    zone, name, type_, _ = key
    ttl = _ttl(context.state(), key, body)
    rrset = make_rrset(name, type_, ttl, read_rdatas(type_, body.rdatas, zone, "/rdatas"))
    rrset = msgspec.structs.replace(rrset, comments=body.comment or "", disabled=body.disabled)
    if body.comment is None and (present := classes.find_class_rrset(context.state(), key)):
        rrset = with_comments_of(rrset, present.rrset)
    return _propose(context, request, key, PutRRset(rrset))


@Route("PATCH", RRSET_PATH, "records:write", RRsetPatch, returns=RRsetWritten, accepts_zone_scopes=True)
def patch_rrset(context: ApiContext, request: Request) -> Proposal:
    """Add and remove single records of a client class."""
    key = read_key(context.state(), request)
    body = read_model(RRsetPatch, request)
    zone, name, type_, _ = key
    if body.comment is not None:
        raise Problem("invalid", "the records of a class share their comment", "set it with all of them")
    changes = read_patch(body, zone, name, type_, _ttl(context.state(), key, body))
    return _propose(context, request, key, *changes)


@Route("DELETE", RRSET_PATH, "records:write", accepts_zone_scopes=True)
def delete_rrset(context: ApiContext, request: Request) -> Proposal:
    """Delete an RRset of a client class."""
    key = read_key(context.state(), request)
    _, name, type_, _ = key
    return _propose(context, request, key, DeleteRRset(name, type_))


def _ttl(state: State, key: ClassRRsetKey, body: RRsetBody | RRsetPatch) -> int:
    """Return the TTL of the body, else the present one, else that for other clients. Raises ``Problem``."""
    if body.lease_s is not None:
        raise Problem("invalid", "records of a class cannot have a lease")
    if body.ttl is not None:
        return body.ttl
    class_rrset = classes.find_class_rrset(state, key)
    return class_rrset.rrset.ttl if class_rrset else ttl_in_zone(state, key)


def ttl_in_zone(state: State, key: ClassRRsetKey) -> int:
    """Return the TTL that other clients get for this name and type, or else the zone's default."""
    zone, name, type_, _ = key
    present = state.zones[zone].get(name, type_)
    return present.ttl if present else default_ttl(state, zone)


def _propose(context: ApiContext, request: Request, key: ClassRRsetKey, *changes: Change) -> Proposal:
    proposal = propose_write(context, request, ChangeClassRRset(key, changes), partial(_rrset_row, key))
    return with_rdatas(proposal, changes)
