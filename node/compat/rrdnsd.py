"""The paths of rrdnsd's dashboard and quorum API."""

from starlette.responses import RedirectResponse, Response

from node.api.context import ApiContext
from node.api.http.http_types import Request
from node.api.http.problem_details import Problem
from node.api.http.routes import Route


@Route("GET", "/dash", None, documented=False)
def redirect_to_dashboard(_context: ApiContext, _request: Request) -> Response:
    """Redirect from the path of rrdnsd's dashboard."""
    return RedirectResponse("/", 308)


@Route("GET", "/quorum/v1/{rest...}", None, documented=False)
@Route("POST", "/quorum/v1/{rest...}", None, documented=False)
@Route("PUT", "/quorum/v1/{rest...}", None, documented=False)
@Route("DELETE", "/quorum/v1/{rest...}", None, documented=False)
def refuse_quorum_api(_context: ApiContext, _request: Request) -> Response:
    """Refuse requests to rrdnsd's quorum API."""
    raise Problem("gone", "the quorum API no longer exists", "read /v1/status")
