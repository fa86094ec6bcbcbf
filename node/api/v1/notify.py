"""/v1/notify. ``node.api.v1.sealed_tables`` says why the writes have their own handlers."""

from collections.abc import Iterator, Sequence

from starlette.responses import Response

from node.api.context import ApiContext
from node.api.http.http_types import Proposal, Request, json_response
from node.api.http.problem_details import Problem
from node.api.http.routes import Route
from node.api.v1.kinds import Status, add_routes
from node.api.v1.sealed_tables import delete_table, list_tables, patch_table, put_table, source_of
from node.api_types.notify import NotifyStatus, ReceiverCondition, ReceiverTest
from node.api_types.times import format_time
from node.config.schema import NotifyTable
from node.notify.settings import ReceiverStatus, Subscription
from node.state.apply.sealed_tables import RECEIVER
from node.state.notification import NotificationError, has_lost_alert
from node.state.state import ReceiverProgress, State


def _find_unreadable(context: ApiContext) -> dict[str, str]:
    """Return why this node cannot use a receiver of the cluster or of its file, by name."""
    if context.has_zone_view:
        return {}
    settings = context.notifier.settings
    reasons = {name: reason for (kind, name), reason in context.unreadable().items() if kind == "receiver"}
    return reasons | {name: why for name, why in settings.unreadable.items() if name not in settings.receivers}


def _iter_statuses(context: ApiContext, state: State, keys: Sequence[str]) -> Iterator[NotifyStatus]:
    """Yield the status of each receiver. Of an unreadable one, only the name and the problem are known."""
    usable = {receiver.name: receiver for receiver in context.receivers()}
    unreadable = _find_unreadable(context)
    for name in keys:
        receiver = usable.get(name) or ReceiverStatus(
            name, kind="", address="", progress=None, subscription=Subscription(events=())
        )
        progress = receiver.progress or ReceiverProgress(0, 0)
        problem = unreadable.get(name, "")
        yield NotifyStatus(
            name=name,
            kind=receiver.kind,
            destination=receiver.address,
            severity=None if problem else receiver.subscription.severity,
            services=list(receiver.subscription.services),
            events=list(receiver.subscription.events),
            source=source_of(context, state, "receiver", name),
            state="unreadable" if problem else _describe_progress(receiver.progress),
            failures=progress.failures,
            delivered=progress.delivered,
            abandoned=progress.abandoned,
            last_at=format_time(progress.at_ms),
            node=progress.node,
            detail=problem or progress.detail,
            alerts=None if problem else receiver.subscription.alerts,
        )


def _describe_progress(progress: ReceiverProgress | None) -> ReceiverCondition:
    if progress is None:
        return "new"
    if progress.failures:
        return "failing"
    if has_lost_alert(progress):
        return "alert_lost"
    return "ok" if progress.delivered else "unused"


def _list_receivers(context: ApiContext, state: State) -> dict[str, int]:
    tables = list_tables(context, state, "receiver", (receiver.name for receiver in context.receivers()))
    return dict(sorted((dict.fromkeys(_find_unreadable(context), 0) | tables).items()))


RECEIVERS = add_routes(
    RECEIVER, status=Status(NotifyStatus, _iter_statuses), verbs=("list", "get"), indexes=_list_receivers
)


@Route("PUT", "/v1/notify/{name}", RECEIVER.write_scope, NotifyTable, has_secrets=True)
def put_notify(context: ApiContext, request: Request) -> Proposal:
    """Create or replace a notification receiver."""
    return put_table(context, request, "receiver")


@Route("PATCH", "/v1/notify/{name}", RECEIVER.write_scope, has_secrets=True)
def patch_notify(context: ApiContext, request: Request) -> Proposal:
    """Change a notification receiver; the body has some of the keys of PUT."""
    return patch_table(context, request, "receiver", request.values["name"])


@Route("DELETE", "/v1/notify/{name}", RECEIVER.write_scope)
def delete_notify(context: ApiContext, request: Request) -> Proposal:
    """Delete a notification receiver."""
    return delete_table(context, request, "receiver", request.values["name"])


@Route("POST", "/v1/notify/{name}/test", "services:write", returns=ReceiverTest)
async def test_notify(context: ApiContext, request: Request) -> Response:
    """Send a test notification."""
    result = await send_test(context, request.values["name"])
    return json_response(result, context.state().index)


async def send_test(context: ApiContext, name: str) -> ReceiverTest:
    """Send a test notification and return the reply and the filters of the receiver. Raises ``Problem``."""
    try:
        reply = await context.main_loop.run(
            context.notifier.test(name, f"Test notification from {context.node}")
        )
    except NotificationError as error:
        raise Problem("unreachable", f"{name} rejected the test notification: {error}") from None
    if reply is None:
        raise _explain_missing_receiver(context, name)
    filters = {receiver.name: receiver.subscription.describe() for receiver in context.receivers()}
    return ReceiverTest(name, context.node, reply, filters.get(name, ""))


def _explain_missing_receiver(context: ApiContext, name: str) -> Problem:
    """Return why the notifier lacks a receiver. It also lacks those whose secrets this node cannot use."""
    if reason := _find_unreadable(context).get(name):
        hint = "correct the secret and reload this node, or send the test from another node"
        return Problem("unreachable", f"{context.node} cannot use the receiver {name}: {reason}", hint)
    return Problem("not_found", f"there is no receiver {name}", RECEIVER.list_command)
