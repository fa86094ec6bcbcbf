"""/v1/zones/{zone}/source, refresh and promote."""

from functools import partial
from typing import Annotated

from msgspec import Meta

from node.addresses import parse_server
from node.api.context import ApiContext
from node.api.http_types import Parameter, Proposal, Request
from node.api.names import named_zone, read_name
from node.api.problem_details import Problem, invalid_body
from node.api.request_body import Body, read_model
from node.api.routes import FLAG, Route
from node.api.rows import source_row
from node.api.v1.catalogs import read_each
from node.api.v1.responses import propose_write, write_response
from node.state.secondary_types import PromoteZone, RequestRefresh, SecondaryZone
from node.state.secondary_zones import SECONDARY_ZONE
from node.zone.name import plain


class SourceBody(Body):
    """Where a secondary zone comes from."""

    primaries: Annotated[list[str], Meta(description="addresses, by default with port 53, or 853 with tls")]
    tsig: Annotated[str, Meta(description="name of the TSIG key")] = ""
    tls: Annotated[str, Meta(description="use TLS; the name in the primaries' certificates")] = ""
    is_catalog: Annotated[bool, Meta(description="its members become secondary zones")] = False
    replace: Annotated[bool, Meta(description="allow a zone that is the cluster's own")] = False


@Route("PUT", "/v1/zones/{zone}/source", "cluster:admin", SourceBody)
def put_source(context: ApiContext, request: Request) -> Proposal:
    """Create a secondary zone, or change its primaries."""
    name, body = read_name(request.values["zone"]), read_model(SourceBody, request)
    key = body.tsig.lower().rstrip(".")
    if body.tsig and key not in {each.name for each in context.tsig_keys()}:
        raise invalid_body([("/tsig", f"there is no TSIG key {key[:80]}; create it: qdns tsig create")])
    primaries = read_each("primaries", partial(parse_server, is_tls=bool(body.tls)), body.primaries)
    command = SECONDARY_ZONE.put(
        SecondaryZone(name, primaries, key, body.tls, body.is_catalog), force=body.replace
    )
    return propose_write(context, request, command, partial(source_row, name=name))


@Route(
    "POST",
    "/v1/zones/{zone}/refresh",
    "cluster:admin",
    query=(
        Parameter("force", FLAG, "take the whole zone, also an older one or a catalog without most members"),
    ),
)
def refresh_zone(context: ApiContext, request: Request) -> Proposal:
    """Let the leader ask the primaries of a secondary zone now."""
    name = named_zone(context.state(), request.values["zone"]).name
    if name not in context.state().secondary_zones:
        raise Problem("conflict", f"{plain(name)} is not a secondary zone", "qdns zone list")
    return Proposal(RequestRefresh((name,), request.query.get("force") == "true"), write_response)


@Route("POST", "/v1/zones/{zone}/promote", "cluster:admin")
def promote_zone(context: ApiContext, request: Request) -> Proposal:
    """Make a secondary zone, or all members of a catalog, the cluster's own."""
    name = read_name(request.values["zone"])
    return propose_write(context, request, PromoteZone(name), partial(source_row, name=name))
