"""/v1/notify."""

from starlette.responses import Response

from node.api import schemas
from node.api.context import ApiContext
from node.api.http_types import Proposal, Request, json_response
from node.api.models import ReceiverBody
from node.api.problem_details import Problem
from node.api.query_params import list_page
from node.api.request_body import read_model
from node.api.routes import Route
from node.api.rows import receiver_rows
from node.api.v1.responses import delete_table, put_table
from node.state.notification import NotificationError


@Route("GET", "/v1/notify", "read", returns=list[schemas.Receiver])
def list_notify(context: ApiContext, request: Request) -> Response:
    """List the notification receivers."""
    return json_response(list_page(request, receiver_rows(context), "receiver"), context.state().index)


@Route("PUT", "/v1/notify/{name}", "cluster:admin", ReceiverBody, has_secrets=True, is_heavy=True)
def put_notify(context: ApiContext, request: Request) -> Proposal:
    """Create or replace a notification receiver."""
    return put_table(context, request, "receiver", read_model(ReceiverBody, request))


@Route("DELETE", "/v1/notify/{name}", "cluster:admin")
def delete_notify(context: ApiContext, request: Request) -> Proposal:
    """Delete a notification receiver."""
    return delete_table(context, request, "receiver", request.values["name"])


@Route("POST", "/v1/notify/{name}/test", "services:write", returns=schemas.ReceiverTest)
async def test_notify(context: ApiContext, request: Request) -> Response:
    """Send a test notification."""
    name = request.values["name"]
    detail = await send_test(context, name)
    return json_response({"receiver": name, "node": context.node, "detail": detail}, context.state().index)


async def send_test(context: ApiContext, name: str) -> str:
    """Send a test notification and return the reply of the receiver. Raises ``Problem``."""
    try:
        reply = await context.notifier.test(name, f"a test of {name} by {context.node}")
    except NotificationError as error:
        raise Problem("unreachable", f"{name} rejected the test notification: {error}") from None
    if reply is None:
        raise Problem("not_found", f"there is no receiver {name}", "qdns notify list")
    return reply
