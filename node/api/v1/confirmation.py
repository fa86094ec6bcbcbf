"""/v1/confirmation."""

import asyncio

from starlette.responses import Response

from node.api.context import ApiContext
from node.api.http.holding import hold
from node.api.http.http_types import Parameter, Request, json_response
from node.api.http.names import read_name
from node.api.http.problem_details import Problem
from node.api.http.routes import Route
from node.api.waiting.caches import confirm
from node.api_types.confirmations import Confirmation
from node.state.publishers import iter_publishers
from node.state.state import State
from node.zone.name import Name, format_name


@Route(
    "GET",
    "/v1/confirmation",
    "read",
    returns=Confirmation,
    query=(
        Parameter(
            "zones",
            {"type": "string", "examples": ["example.org,example.net"]},
            "only these zones and those that follow their names, separated by commas",
        ),
    ),
    accepts_zone_scopes=True,
)
async def get_confirmation(context: ApiContext, request: Request) -> Response:
    """Wait up to 10 seconds until all nodes, secondaries and push targets have all changes so far.

    These are the changes that this node has applied; ``min_index`` and ``consistency`` make it catch up first.
    """
    with hold(context.confirmations, request.holder):
        zones = await asyncio.to_thread(_read_zones, context.state(), request)
        confirmation = await confirm(context, request.identity.name, zones)
    return json_response(confirmation, confirmation.index)


def _read_zones(state: State, request: Request) -> set[Name] | None:
    """Return the zones of the query; None for all. Raises ``Problem``."""
    if "zones" not in request.query:
        return None
    zones = {read_name(text) for text in request.query["zones"].split(",")}
    unknown = {zone for zone in zones if zone not in state.zones and zone not in state.former_records}
    if unknown:  # the zone of a service may exist on a push target only
        unknown -= {publisher.zone for _, publisher in iter_publishers(state)}
    if unknown:
        raise Problem("not_found", f"there is no zone {format_name(min(unknown))}", "qdns zone list")
    return zones
