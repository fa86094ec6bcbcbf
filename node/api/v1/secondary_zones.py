"""/v1/zones/{zone}/source, refresh and promote.

``add_routes`` does not fit: /v1/zones lists, shows and deletes secondary zones with all others.
"""

from functools import partial

from node.api.context import ApiContext
from node.api.http.body_data import read_data
from node.api.http.http_types import Parameter, Proposal, Request
from node.api.http.names import named_zone, read_name, require_zone_name
from node.api.http.problem_details import Problem, invalid_body
from node.api.http.query_params import read_flag
from node.api.http.request_body import read_named
from node.api.http.routes import FLAG, Route
from node.api.v1.responses import propose_write, write_response
from node.api_types.builders.zones import source_row
from node.state.apply.secondary_zones import SECONDARY_ZONE
from node.state.model.secondary_types import PromoteZone, RequestRefresh, SecondaryZone
from node.zone.name import format_name


@Route(
    "PUT",
    "/v1/zones/{zone}/source",
    SECONDARY_ZONE.write_scope,
    SecondaryZone,
    query=(Parameter("replace", FLAG, "allow an existing primary zone to become a secondary zone"),),
)
def put_source(context: ApiContext, request: Request) -> Proposal:
    """Create a secondary zone, or change its primaries."""
    name = read_name(request.values["zone"])
    require_zone_name(context.state(), name)
    source = read_data(SecondaryZone, read_named(request, format_name(name)))
    if source.tsig and source.tsig not in {key.name for key in context.tsig_keys()}:
        raise invalid_body([("/tsig", f"there is no TSIG key {source.tsig[:80]}; create it: qdns tsig create")])
    command = SECONDARY_ZONE.put(source, force=bool(read_flag(request, "replace")))
    return propose_write(context, request, command, partial(source_row, name=name))


@Route(
    "POST",
    "/v1/zones/{zone}/refresh",
    "cluster:admin",
    query=(
        Parameter(
            "force",
            FLAG,
            "transfer the whole zone, even if it is older or is a catalog that lost most of its members",
        ),
    ),
)
def refresh_zone(context: ApiContext, request: Request) -> Proposal:
    """Let the leader ask the primaries of a secondary zone now."""
    name = named_zone(context.state(), request.values["zone"]).name
    if name not in context.state().secondary_zones:
        raise Problem("conflict", f"{format_name(name)} is not a secondary zone", "qdns zone list")
    return Proposal(RequestRefresh((name,), request.query.get("force") == "true"), write_response)


@Route("POST", "/v1/zones/{zone}/promote", "cluster:admin")
def promote_zone(context: ApiContext, request: Request) -> Proposal:
    """Turn a secondary zone, or all members of a catalog, into primary zones."""
    name = read_name(request.values["zone"])
    return propose_write(context, request, PromoteZone(name), partial(source_row, name=name))
