"""The public status page."""

from starlette.responses import Response

from node.api.context import ApiContext
from node.api.dashboard.layout import format_duration, render_problem_page, render_template
from node.api.http.http_types import Request
from node.api.http.problem_details import Problem
from node.api.http.routes import Route


@Route("GET", "/status", None, render_problem=render_problem_page, documented=False)
def get_status_page(context: ApiContext, _request: Request) -> Response:
    """Show the state of chosen services to anybody, without names and addresses."""
    if not context.status_page.services:
        raise Problem("not_found", "this cluster has no public status page")
    rows = context.status_page.rows(context.state(), context.cluster.now_ms())
    return render_template("status_page.html.j2", services=rows, format_duration=format_duration)
