"""/v1/notify.

``add_routes`` does not fit: the State has receivers only in sealed form, and the list includes those of this node's file.
"""

from starlette.responses import Response

from node.api.context import ApiContext
from node.api.http.http_types import Proposal, Request, json_response
from node.api.http.problem_details import Problem
from node.api.http.query_params import list_page
from node.api.http.routes import Route
from node.api.v1 import schemas
from node.api.v1.responses import delete_table, put_table
from node.api.v1.rows import receiver_rows
from node.config.schema import NotifyTable
from node.state.apply.sealed_tables import RECEIVER
from node.state.notification import NotificationError


@Route("GET", "/v1/notify", RECEIVER.read_scope, returns=list[schemas.Receiver])
def list_notify(context: ApiContext, request: Request) -> Response:
    """List the notification receivers."""
    return json_response(list_page(request, receiver_rows(context), "receiver"), context.state().index)


@Route("PUT", "/v1/notify/{name}", RECEIVER.write_scope, NotifyTable, has_secrets=True, is_heavy=True)
def put_notify(context: ApiContext, request: Request) -> Proposal:
    """Create or replace a notification receiver."""
    return put_table(context, request, "receiver")


@Route("DELETE", "/v1/notify/{name}", RECEIVER.write_scope)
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
