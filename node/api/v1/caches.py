"""/v1/cached."""

from starlette.responses import Response

from node.api.context import ApiContext
from node.api.http.http_types import Parameter, Request, json_response
from node.api.http.problem_details import Problem
from node.api.http.query_params import read_count
from node.api.http.routes import Route
from node.api.waiting.caches import find_use
from node.api_types.caches import ServerUse
from node.health.service import parse_server


@Route(
    "GET",
    "/v1/cached",
    "read",
    returns=ServerUse,
    query=(
        Parameter(
            "server",
            {"type": "string", "examples": ["192.0.2.7"]},
            "an IP address or a host name; without it, all former records count",
        ),
        Parameter("after", {"type": "integer", "minimum": 0}, "leave out the changes up to this log index"),
    ),
    accepts_zone_scopes=True,
)
def get_cached(context: ApiContext, request: Request) -> Response:
    """Show where an address or host name is published, and how long resolvers may keep it.

    A server is safe to switch off if ``zones`` is not empty, ``published``, ``needed_by`` and ``unchecked`` are, and
    ``cached.left_s`` is 0. The response says nothing about name servers that lack a change: ask ``/v1/confirmation``
    first, on the same node.
    """
    server = request.query.get("server", "")
    after_index = read_count(request, "after", 0)
    if "server" in request.query:
        try:
            parse_server(server)
        except ValueError as error:
            raise Problem("invalid", str(error)[:300]) from None
    use = find_use(context, server, after_index)
    return json_response(use, use.index)
