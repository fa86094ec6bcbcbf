"""The page that adds, changes, tests and deletes notification receivers."""

import json
from contextlib import suppress

from starlette.responses import Response

from node.api.auth.authentication import require_scope
from node.api.context import ApiContext
from node.api.http.http_types import Reply, Request
from node.api.http.problem_details import Problem, invalid_body
from node.api.v1.notify import RECEIVERS, delete_notify, patch_notify, put_notify, send_test
from node.api_types.field_types import Row
from node.config.schema import RECEIVER_KEYS, NotifyTable, default_alerts
from node.dashboard.layout import form, page, render_page
from node.dashboard.object_forms import fields_by_name, find_edited, read_action, read_with_secrets
from node.dashboard.preview import call_api
from node.dashboard.receiver_forms import RECEIVER_FORMS, find_form_key
from node.dashboard.results import redirect_after
from node.state.apply.sealed_tables import RECEIVER
from node.state.model.command_types import purpose
from node.util import format_rules
from node.util.fields import keys_of
from node.zone.dnssec.keys import CannotDecrypt

PATH = "/settings/notifications"


@page(PATH)
def get_receivers(context: ApiContext, request: Request) -> Response:
    """Show the receivers; with ``new`` or ``edit`` also a form."""
    return _render_receivers(context, request)


def _render_receivers(context: ApiContext, request: Request, tested: str = "") -> Response:
    rows = RECEIVERS.show_all(context, context.state(), request.failures)
    for row in rows:
        row["form"] = find_form_key(row["kind"], row["destination"])
    edited = find_edited(request, rows, "receiver", context.state().sealed_receivers)
    present = {}
    form_key = edited["form"] if edited else request.form.get("service") or request.query.get("new")
    service = RECEIVER_FORMS.get(form_key or "")
    if edited and request.identity.has_scope("cluster:admin"):
        with suppress(Problem):  # it is in the file, or its row says what is wrong
            present = _decrypt(context, edited["name"])
    present["alerts"] = edited["alerts"] if edited else "incidents"
    return render_page(
        "receivers.html.j2",
        context,
        request,
        part="settings",
        tab="notifications",
        command="qdns notify list",
        receivers=rows,
        forms=RECEIVER_FORMS,
        form_key=form_key,
        service=service,
        edited=edited,
        tested=tested,
        keys=fields_by_name(NotifyTable, service.type, RECEIVER_KEYS) if service else {},
        present={name: value for name, value in present.items() if keys_of(NotifyTable)[name].key.public},
        is_signed=bool(present.get("secret")),
        has_password=bool(present.get("password")),
        has_incidents=format_rules.has_incidents(context.state().format),
    )


def _decrypt(context: ApiContext, name: str) -> Row:
    """Return the body that made a receiver, with its secrets. Raises ``Problem``."""
    table = RECEIVER.find(context.state(), name)
    if table is None:
        raise Problem("not_found", f"the cluster has no receiver {name}")
    try:
        return dict(json.loads(context.cluster.keyring.decrypt(purpose("receiver", name), table.sealed)))
    except CannotDecrypt as error:
        raise Problem("conflict", f"this node cannot read {name}: {error}") from None


@form(PATH, "services:write", has_preview=True)
def post_receiver(context: ApiContext, request: Request) -> Reply:
    """Test a receiver. Administrators can also add, change and delete them."""
    if request.form.get("action") == "test":
        return _test_receiver(context, request)
    require_scope(request.identity, "cluster:admin")
    action, name = read_action(request)
    if action == "delete":
        proposal = call_api(delete_notify, context, request, {"name": name})
        result = "deleted"
    elif action == "add":
        body = _read_receiver(request, is_new=True)
        proposal = call_api(put_notify, context, request, {"name": name}, body)
        result = "added"
    else:
        changes = _read_changes(request, _decrypt(context, name))
        proposal = call_api(patch_notify, context, request, {"name": name}, changes)
        result = "saved"
    return redirect_after(proposal, PATH, f"Receiver {name} {result}.")


def _read_receiver(request: Request, *, is_new: bool) -> Row:
    """Return the keys that a form has values for. Raises ``Problem``."""
    sent = request.form
    service = RECEIVER_FORMS.get(sent.get("service", ""))
    if service is None:
        raise Problem("bad_request", f"the service must be one of {', '.join(RECEIVER_FORMS)}")
    url_parts = {field.name for field in service.fields}
    body = read_with_secrets({name: text for name, text in sent.items() if name not in url_parts}, NotifyTable)
    if url_parts and (is_new or any(sent.get(name) for name in url_parts)):
        body["url"] = service.read_url(sent)
    return body | {"type": service.type}


def _read_changes(request: Request, present: Row) -> Row:
    """Return the keys that a form changes; None removes one. An empty secret stays as it is. Raises ``Problem``."""
    body = _read_receiver(request, is_new=False)
    # Without the key, the choice that the form shows would change with the patterns.
    present = {"alerts": default_alerts(body["type"], body.get("events", ["*"])), **present}
    changes = {}
    for name, field in fields_by_name(NotifyTable, body["type"], RECEIVER_KEYS).items():
        if field.key.is_id:
            continue
        if field.key.public:
            if name in request.form and body.get(name, field.default) != present.get(name, field.default):
                changes[name] = body.get(name)
        elif name in body:
            changes[name] = body[name]
    if "user" in changes and changes["user"] is None:
        changes.setdefault("password", None)
    if request.form.get("unsigned"):
        if "secret" in changes:
            raise invalid_body([("/secret", "either enter a new secret or remove the old one")])
        changes["secret"] = None
    return changes


async def _test_receiver(context: ApiContext, request: Request) -> Response:
    name = request.form.get("name", "")
    result = await send_test(context, name)
    text = f"{name} accepted a test notification: {result.detail}. "
    text += f"Real events must pass its filters ({result.filters})."
    return _render_receivers(context, request, text)
