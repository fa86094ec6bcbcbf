"""Add, change and delete notification receivers, TSIG keys and push targets."""

import base64
import json
import secrets
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from shlex import quote
from typing import Any

from starlette.responses import Response

from node.api.authentication import require_scope
from node.api.context import ApiContext
from node.api.dashboard.layout import form, page, render_page
from node.api.dashboard.preview import call_api, propose_or_preview, show_after
from node.api.http_types import Handler, Proposal, Reply, Request
from node.api.models import PushBody, ReceiverBody
from node.api.problem_details import Problem, invalid_body
from node.api.rows import Row, receiver_rows
from node.api.v1.notify import delete_notify, put_notify, send_test
from node.api.v1.push import delete_push, put_push
from node.api.v1.tsig import delete_tsig, put_tsig, tsig_rows
from node.state.command_types import SealedKind, purpose
from node.state.sealed_tables import SEALED_KINDS
from node.text import split_list
from node.zone.keys import CannotDecrypt

SECRET_BYTES = 32
"""For HMAC-SHA256 (RFC 8945 section 6)."""
_LISTS = ("events", "services", "to", "zones")
_SUBSCRIPTION = ("severity", "events", "services", "to")
"""What can change of a receiver. Its server cannot: that would get the present password."""
_VERBS = {"add": "New", "change": "Change", "delete": "Delete"}


def _read_fields(request: Request, keys: tuple[str, ...]) -> dict[str, Any]:
    """Return the fields that are not empty, with lists split."""
    sent = request.form
    return {key: split_list(sent[key]) if key in _LISTS else sent[key] for key in keys if sent.get(key)}


def _read_action(request: Request) -> tuple[str, str]:
    """Return the form's action and the name of its object. Raises ``Problem``."""
    require_scope(request.identity, "cluster:admin")
    action, name = request.form.get("action", ""), request.form.get("name", "")
    if action not in _VERBS:
        raise Problem("bad_request", f"{action!r} is none of {', '.join(_VERBS)}")
    if not name:
        raise invalid_body([("/name", "enter a name")])
    if action == "add":
        request.form = {**request.form, "index": "0"}
    return action, name


def _call(context: ApiContext, request: Request, put: Handler, delete: Handler, body: Row) -> Proposal:
    handler = delete if request.form["action"] == "delete" else put
    return call_api(handler, context, request, {"name": request.form["name"]}, body)


def _decrypt(context: ApiContext, kind: SealedKind, name: str) -> Row:
    """Return the body that made a receiver or TSIG key, with its secrets. Raises ``Problem``."""
    table = SEALED_KINDS[kind].find(context.state(), name)
    if table is None:
        raise Problem("not_found", f"the cluster has no {kind} {name}")
    try:
        body = json.loads(context.cluster.keyring.decrypt(purpose(kind, name), table.sealed))
    except CannotDecrypt as error:
        raise Problem("conflict", f"this node cannot read {name}: {error}") from None
    return {key: value for key, value in body.items() if key != "name"}


def _difference(before: Row, after: Row, keys: tuple[str, ...]) -> list[str]:
    """Return these keys of two bodies as lines of ``diff``, as far as they differ."""
    return [
        f"{sign}{key} = {json.dumps(body[key])}"
        for key in keys
        for sign, body in (("-", before), ("+", after))
        if body.get(key) and before.get(key) != after.get(key)
    ]


@page("/notify")
def get_notify(context: ApiContext, request: Request) -> Response:
    """Show the notification receivers."""
    return _notify_page(context, request)


def _notify_page(context: ApiContext, request: Request, tested: str = "") -> Response:
    rows = receiver_rows(context)
    for row in rows if request.identity.has_scope("cluster:admin") else ():
        with suppress(Problem):  # it is in the file, or its row says what is wrong
            body = _decrypt(context, "receiver", row["receiver"])
            row["settings"] = {
                key: " ".join(body.get(key, ())) if key in _LISTS else body[key] for key in _SUBSCRIPTION
            }
    return render_page(
        "notify.html.j2",
        context,
        request,
        part="notify",
        command="qdns notify list",
        receivers=rows,
        tested=tested,
    )


@form("/notify", "services:write", is_heavy=True)
def post_notify(context: ApiContext, request: Request) -> Reply:
    """Test a receiver. Administrators can also add, change and delete them."""
    if request.form.get("action") == "test":
        return _test(context, request)
    action, name = _read_action(request)
    before = _decrypt(context, "receiver", name) if action == "change" else {}
    body = {key: value for key, value in before.items() if key not in _SUBSCRIPTION}
    body |= _read_fields(request, _SUBSCRIPTION if before else ReceiverBody.__struct_fields__)
    return propose_or_preview(
        context, request, _call(context, request, put_notify, delete_notify, body), part="notify",
        title=f"{_VERBS[action]} receiver {name}", command="qdns notify list", next_path="/notify",
        details=_difference(before, body, _SUBSCRIPTION),
    )  # fmt: skip


async def _test(context: ApiContext, request: Request) -> Response:
    name = request.form.get("name", "")
    detail = await send_test(context, name)
    return _notify_page(context, request, f"{name} accepted a test notification: {detail}")


def edit_target(context: ApiContext, request: Request) -> Reply:
    """Preview or make the change of a push target in a form. Raises ``Problem``."""
    action, name = _read_action(request)
    body = _read_fields(request, PushBody.__struct_fields__)
    body |= {checkbox: checkbox in request.form for checkbox in ("fence", "apex_ns")}
    shown = ("type", "server", "url", "tsig", "zones", "records") if action == "add" else ()
    return propose_or_preview(
        context, request, _call(context, request, put_push, delete_push, body), part="push",
        title=f"{_VERBS[action]} push target {name}", command=f"qdns push show {quote(name)}", next_path="/push",
        details=_difference({}, body, shown),
        notes=["Its records stay on the server." if action == "delete" else "An undo does not take back what was pushed."],
    )  # fmt: skip


@page("/tsig")
def get_tsig(context: ApiContext, request: Request) -> Response:
    """Show the TSIG keys."""
    return _tsig_page(context, request)


def _tsig_page(
    context: ApiContext, request: Request, created: dict[str, str] | None = None, tested: Sequence[object] = ()
) -> Response:
    return render_page(
        "tsig.html.j2", context, request, part="push", command="qdns tsig list",
        keys=tsig_rows(context), created=created, tested=tested, tested_key=request.form.get("name"),
    )  # fmt: skip


@form("/tsig", "cluster:admin")
def post_tsig(context: ApiContext, request: Request) -> Reply:
    """Add a TSIG key and show its secret once, change its rights, test or delete it."""
    if request.form.get("action") == "test":
        return _test_key(context, request)
    action, name = _read_action(request)
    secret = base64.b64encode(secrets.token_bytes(SECRET_BYTES)).decode()
    before = _decrypt(context, "tsig", name) if action == "change" else {}
    grant = [each.strip() for each in request.form.get("grant", "").splitlines() if each.strip()]
    body = {"secret": secret} | before | {"transfer": "transfer" in request.form, "grant": grant}
    reply = propose_or_preview(
        context, request, _call(context, request, put_tsig, delete_tsig, body), part="push",
        title=f"{_VERBS[action]} TSIG key {name}", command="qdns tsig list", next_path="/tsig",
        details=_difference(before, body, ("transfer", "grant") if before else ()),
        no_undo="The cluster keeps no former versions of a key, because their secrets may be stolen.",
    )  # fmt: skip
    show = partial(_tsig_page, context, created={"name": name, "secret": secret})
    return show_after(reply, request, show) if action == "add" else reply


async def _test_key(context: ApiContext, request: Request) -> Response:
    return _tsig_page(context, request, tested=await context.tables.test_tsig(request.form.get("name", "")))
