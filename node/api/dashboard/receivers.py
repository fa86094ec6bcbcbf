"""Add, change and delete notification receivers, TSIG keys and push targets."""

import base64
import json
import secrets
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import partial
from shlex import quote
from typing import Any

from starlette.responses import Response

from node.api.auth.authentication import require_scope
from node.api.context import ApiContext
from node.api.dashboard.layout import form, page, render_page
from node.api.dashboard.preview import call_api, propose_or_preview, read_fields, show_after
from node.api.http.http_types import Handler, Proposal, Reply, Request
from node.api.http.problem_details import Problem, invalid_body
from node.api.v1.notify import RECEIVERS, delete_notify, put_notify, send_test
from node.api.v1.push import TARGETS, put_push
from node.api.v1.rows import Row
from node.api.v1.tsig import TSIG_KEYS, delete_tsig, put_tsig
from node.config.schema import RECEIVER_KEYS, NotifyTable, TsigTable
from node.state.apply.sealed_tables import SEALED_KINDS
from node.state.model.command_types import SealedKind, Target, purpose
from node.util.fields import Field, Spec, fields_of_type, keys_of, options
from node.zone.keys import CannotDecrypt

SECRET_BYTES = 32
"""For HMAC-SHA256 (RFC 8945 section 6)."""
_SUBSCRIPTION = ("severity", "events", "services", "to")
"""What can change of a receiver. Its server cannot: that would get the present password."""
_RIGHTS = [field for field in options(TsigTable) if field.name != "algorithm"]
"""The fields of a TSIG key. The node makes the secret, and so chooses the algorithm."""
_VERBS = {"add": "New", "change": "Change", "delete": "Delete"}


def settings_of_type(spec: type[Spec], own: str, keys_by_type: Mapping[Any, str]) -> list[Field]:
    """Return the fields of the form for a receiver or push target of one type, without name and type."""
    return [field for field in fields_of_type(spec, own, keys_by_type) if field.name not in ("name", "type")]


def _read_with_secrets(sent: Mapping[str, str], spec: type[Spec]) -> Row:
    """Return the body for a form. Secrets have no option, and are taken as they were typed. Raises ``Problem``."""
    body = read_fields(sent, spec, {})
    for name, field in keys_of(spec).items():
        if not field.key.public and sent.get(name):
            body[name] = sent[name]
    return body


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
    lines = []
    for key in keys:
        old, new = before.get(key), after.get(key)
        if old == new:
            continue
        if old:
            lines.append(f"-{key} = {json.dumps(old)}")
        if new:
            lines.append(f"+{key} = {json.dumps(new)}")
    return lines


@page("/settings/notifications")
def get_notify(context: ApiContext, request: Request) -> Response:
    """Show the notification receivers."""
    return _notify_page(context, request)


def _notify_page(context: ApiContext, request: Request, tested: str = "") -> Response:
    rows = RECEIVERS.show_all(context, context.state())
    for row in rows if request.identity.has_scope("cluster:admin") else ():
        with suppress(Problem):  # it is in the file, or its row says what is wrong
            body = _decrypt(context, "receiver", row["name"])
            row["settings"] = {key: body.get(key) for key in _SUBSCRIPTION}
    return render_page(
        "notify.html.j2",
        context,
        request,
        part="settings",
        command="qdns notify list",
        receivers=rows,
        new_keys={own: settings_of_type(NotifyTable, own, RECEIVER_KEYS) for own in RECEIVER_KEYS},
        subscription=_SUBSCRIPTION,
        tested=tested,
    )


@form("/settings/notifications", "services:write", is_heavy=True)
def post_notify(context: ApiContext, request: Request) -> Reply:
    """Test a receiver. Administrators can also add, change and delete them."""
    if request.form.get("action") == "test":
        return _test(context, request)
    action, name = _read_action(request)
    before = _decrypt(context, "receiver", name) if action == "change" else {}
    body = _read_with_secrets(request.form, NotifyTable)
    if before:
        kept = {key: value for key, value in before.items() if key not in _SUBSCRIPTION}
        body = kept | {key: value for key, value in body.items() if key in _SUBSCRIPTION}
    return propose_or_preview(
        context, request, _call(context, request, put_notify, delete_notify, body), part="settings",
        title=f"{_VERBS[action]} receiver {name}", command="qdns notify list", next_path="/settings/notifications",
        details=_difference(before, body, _SUBSCRIPTION),
    )  # fmt: skip


async def _test(context: ApiContext, request: Request) -> Response:
    name = request.form.get("name", "")
    detail = await send_test(context, name)
    return _notify_page(context, request, f"{name} accepted a test notification: {detail}")


def edit_target(context: ApiContext, request: Request) -> Reply:
    """Preview or make the change of a push target in a form. Raises ``Problem``."""
    action, name = _read_action(request)
    body = _read_with_secrets(request.form, Target)
    shown = ("type", "server", "url", "tsig", "zones", "records") if action == "add" else ()
    return propose_or_preview(
        context, request, _call(context, request, put_push, TARGETS.delete, body), part="settings",
        title=f"{_VERBS[action]} push target {name}", command=f"qdns push show {quote(name)}", next_path="/settings/push",
        details=_difference({}, body, shown),
        notes=["Its records stay on the server." if action == "delete" else "Undo does not remove records that were already pushed."],
    )  # fmt: skip


@page("/settings/tsig")
def get_tsig(context: ApiContext, request: Request) -> Response:
    """Show the TSIG keys."""
    return _tsig_page(context, request)


def _tsig_page(
    context: ApiContext, request: Request, created: dict[str, str] | None = None, tested: Sequence[object] = ()
) -> Response:
    keys = TSIG_KEYS.show_all(context, context.state())
    return render_page(
        "tsig.html.j2", context, request, part="settings", command="qdns tsig list",
        keys=keys, rights=_RIGHTS, created=created, tested=tested, tested_key=request.form.get("name"),
    )  # fmt: skip


@form("/settings/tsig", "cluster:admin")
def post_tsig(context: ApiContext, request: Request) -> Reply:
    """Add a TSIG key and show its secret once, change its rights, test or delete it."""
    if request.form.get("action") == "test":
        return _test_key(context, request)
    action, name = _read_action(request)
    secret = base64.b64encode(secrets.token_bytes(SECRET_BYTES)).decode()
    before = _decrypt(context, "tsig", name) if action == "change" else {}
    sent = {field.name: request.form.get(field.name, "") for field in _RIGHTS}
    body = read_fields(sent, TsigTable, {"secret": secret} | before)
    reply = propose_or_preview(
        context, request, _call(context, request, put_tsig, delete_tsig, body), part="settings",
        title=f"{_VERBS[action]} TSIG key {name}", command="qdns tsig list", next_path="/settings/tsig",
        details=_difference(before, body, tuple(sent) if before else ()),
        no_undo="The cluster keeps no previous versions of a key, because their secrets may have leaked.",
    )  # fmt: skip
    show = partial(_tsig_page, context, created={"name": name, "secret": secret})
    return show_after(reply, request, show) if action == "add" else reply


async def _test_key(context: ApiContext, request: Request) -> Response:
    return _tsig_page(context, request, tested=await context.tables.test_tsig(request.form.get("name", "")))
