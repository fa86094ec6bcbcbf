"""/v1/confirmation."""

from starlette.responses import Response

from node.api.context import ApiContext
from node.api.http.holding import hold
from node.api.http.http_types import Parameter, Request, json_response
from node.api.http.names import read_name
from node.api.http.problem_details import Problem
from node.api.http.routes import Route
from node.api.waiting.caches import confirm
from node.responses.confirmations import Confirmation
from node.state.state import iter_publishers
from node.zone.name import plain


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
    """Wait up to 10 s until all nodes, secondaries and push targets have all changes so far.

    These are the changes that this node has applied; ``min_index`` and ``consistency`` make it catch up first.
    """
    zones = None
    if "zones" in request.query:
        state = context.state()
        zones = {read_name(text) for text in request.query["zones"].split(",")}
        unknown = {zone for zone in zones if zone not in state.zones}
        if unknown:  # the zone of a service may exist on a push target only
            unknown -= {publisher.zone for _, publisher in iter_publishers(state)}
        if unknown:
            raise Problem("not_found", f"there is no zone {plain(min(unknown))}", "qdns zone list")
    with hold(context.confirmations, request.holder):
        confirmation = await confirm(context, request.identity.name, zones)
    return json_response(confirmation, confirmation.index)
