"""/v1/catalogs, /v1/secondaries."""

from collections.abc import Callable, Iterable
from functools import partial
from typing import Annotated, TypedDict

import msgspec
from msgspec import Meta, field
from starlette.responses import Response

from node.addresses import parse_server
from node.api.context import ApiContext
from node.api.http_types import Parameter, Proposal, Reply, Request, compute_if_large, json_response
from node.api.names import named_zone, read_name
from node.api.problem_details import Problem, invalid_body
from node.api.query_params import list_page, list_response, page_of_names, read_limit
from node.api.request_body import Body, read_model
from node.api.routes import FLAG, Route
from node.api.rows import Row
from node.api.schemas import Index
from node.api.v1.responses import live_object_response, propose_write
from node.state.catalogs import CATALOG, members_of
from node.state.secondary_lag import SecondaryLag
from node.state.state import State
from node.zone import catalog as catalog_zone
from node.zone.name import Name, plain


class CatalogBody(Body):
    """A catalog zone (RFC 9432). Of several patterns that match a zone, the last one decides."""

    zones: Annotated[list[str], Meta(description="patterns of zone names; ! excludes", examples=[["*"]])]
    group: Annotated[dict[str, str], Meta(description="group by pattern")] = field(default_factory=dict)
    secondaries: Annotated[list[str], Meta(description="addresses that get NOTIFY")] = field(
        default_factory=list
    )
    force: Annotated[bool, Meta(description="allow patterns that match no zone or remove most members")] = False


class Catalog(TypedDict):
    """A catalog zone that the cluster generates."""

    name: str
    zones: list[str]
    group: dict[str, str]
    secondaries: list[str]
    members: list[str]
    serial: int
    index: Index


@Route("GET", "/v1/catalogs", "read", returns=list[Catalog])
def list_catalogs(context: ApiContext, request: Request) -> Reply:
    """List the catalogs."""
    state = context.state()
    return compute_if_large(
        len(state.zones), lambda: json_response(list_page(request, catalog_rows(state), "name"), state.index)
    )


@Route("GET", "/v1/catalogs/{name}", "read", returns=Catalog)
def get_catalog(context: ApiContext, request: Request) -> Reply:
    """Show a catalog with its members."""
    state, name = context.state(), read_name(request.values["name"])
    if name not in state.catalogs:
        raise Problem("not_found", f"there is no catalog {plain(name)}", "qdns catalog list")
    index = state.catalogs[name].index
    return compute_if_large(
        len(state.zones), lambda: live_object_response(_show(name, state), index, state.index)
    )


@Route("PUT", "/v1/catalogs/{name}", "cluster:admin", CatalogBody)
def put_catalog(context: ApiContext, request: Request) -> Proposal:
    """Create or replace a catalog."""
    name, body = read_name(request.values["name"]), read_model(CatalogBody, request)
    catalog = catalog_zone.Catalog(
        name,
        read_each("zones", catalog_zone.read_pattern, body.zones),
        tuple(zip(read_each("group", catalog_zone.read_pattern, body.group), body.group.values(), strict=True)),
        read_each("secondaries", parse_server, body.secondaries),
    )
    return propose_write(context, request, CATALOG.put(catalog, force=body.force), partial(_show, name))


@Route("DELETE", "/v1/catalogs/{name}", "cluster:admin", query=(Parameter("force", FLAG, "also with members"),))
def delete_catalog(context: ApiContext, request: Request) -> Proposal:
    """Delete a catalog; its members stay zones of the cluster."""
    name = read_name(request.values["name"])
    command = CATALOG.delete(name, force=request.query.get("force") == "true")
    return propose_write(context, request, command, partial(_show, name))


@Route(
    "GET",
    "/v1/secondaries",
    "read",
    returns=list[SecondaryLag],
    query=(Parameter("zone", {"type": "string"}, "only this zone"),),
)
async def list_secondaries(context: ApiContext, request: Request) -> Response:
    """Ask the secondaries for their serials; limit counts zones."""
    return json_response(list_response(request, *await survey_page(context, request)), context.state().index)


async def survey_page(context: ApiContext, request: Request) -> tuple[list[Row], str | None]:
    """Return the secondaries of some zones, and where the next page starts. Raises ``Problem``."""
    state, only = context.state(), request.query.get("zone")
    zones = [named_zone(state, only).name] if only else state.zones
    names, after = page_of_names(zones, request, read_limit(request, 100))
    found = await context.dns.monitor.survey(names)
    if len(found) < len(names):
        _, after = page_of_names(names, request, len(found))
    return [msgspec.structs.asdict(lag) for lags in found.values() for lag in lags], after


def read_each(key: str, read: Callable[[str], str], texts: Iterable[str]) -> tuple[str, ...]:
    """Parse the texts at a key of the body. Raises ``Problem``."""
    try:
        return tuple(map(read, texts))
    except ValueError as error:
        raise invalid_body([(f"/{key}", str(error))]) from None


def catalog_rows(state: State) -> list[Row]:
    """Show all catalogs."""
    return [row for name in sorted(state.catalogs, key=plain) if (row := _show(name, state))]


def catalog_definition(catalog: catalog_zone.Catalog) -> Row:
    """Show what a request can set."""
    return {
        "zones": list(catalog.zones),
        "group": dict(catalog.groups),
        "secondaries": list(catalog.secondaries),
    }


def _show(name: Name, state: State) -> Row | None:
    known = state.catalogs.get(name)
    if known is None:
        return None
    members, serial = sorted(map(plain, members_of(state, name))), state.zones[name].serial
    return {
        "name": plain(name),
        **catalog_definition(known.spec),
        "members": members,
        "serial": serial,
        "index": known.index,
    }
