"""The page that creates, changes, tests and deletes TSIG keys."""

import base64
import secrets
from collections.abc import Sequence
from functools import partial

from starlette.responses import Response

from node.api.context import ApiContext
from node.api.http.http_types import Reply, Request
from node.api.tsig_check import check_tsig_key
from node.api.v1.tsig import TSIG_KEYS, delete_tsig, patch_tsig, put_tsig
from node.api_types.field_types import Row
from node.api_types.tsig import TsigTestResult
from node.config.schema import TsigTable
from node.dashboard.layout import form, page, render_page
from node.dashboard.object_forms import find_edited, read_action, read_with_secrets
from node.dashboard.preview import call_api, show_after
from node.dashboard.results import redirect_after
from node.util.fields import keys_of
from node.zone.name import try_encode_labels

PATH = "/settings/tsig"
_SECRET_BYTES = {"hmac-sha384": 48, "hmac-sha512": 64}
"""At least the output of the hash function (RFC 8945 section 8). 32 bytes are enough for the others."""


@page(PATH)
def get_keys(context: ApiContext, request: Request) -> Response:
    """Show the TSIG keys; with ``new`` or ``edit`` also a form."""
    return _render_keys(context, request)


def _render_keys(
    context: ApiContext, request: Request, created: Row | None = None, tested: Sequence[TsigTestResult] = ()
) -> Response:
    rows = TSIG_KEYS.show_all(context, context.state(), request.failures)
    return render_page(
        "tsig_keys.html.j2",
        context,
        request,
        part="settings",
        tab="tsig",
        command="qdns tsig list",
        tsig_keys=rows,
        edited=find_edited(request, rows, "TSIG key"),
        keys=keys_of(TsigTable),
        created=created,
        tested=tested,
    )


@form(PATH, "cluster:admin")
def post_key(context: ApiContext, request: Request) -> Reply:
    """Create a TSIG key, change its rights, test or delete it. A generated secret is shown once."""
    if request.form.get("action") == "test":
        return _test_key(context, request)
    action, name = read_action(request)
    values = {"name": name}
    body = read_with_secrets(request.form, TsigTable)
    if action == "delete":
        return redirect_after(call_api(delete_tsig, context, request, values), PATH, f"Key {name} deleted.")
    if action == "change":
        rights = {"grant": body.get("grant"), "transfer": body.get("transfer")}
        return redirect_after(
            call_api(patch_tsig, context, request, values, rights), PATH, f"Key {name} saved."
        )
    if "secret" in body:
        return redirect_after(call_api(put_tsig, context, request, values, body), PATH, f"Key {name} added.")
    algorithm = body.get("algorithm", keys_of(TsigTable)["algorithm"].default)
    body["secret"] = base64.b64encode(secrets.token_bytes(_SECRET_BYTES.get(algorithm, 32))).decode()
    created = {"name": try_encode_labels(name), "algorithm": algorithm, "secret": body["secret"]}
    proposal = call_api(put_tsig, context, request, values, body)
    return show_after(proposal, request, partial(_render_keys, context, created=created))


async def _test_key(context: ApiContext, request: Request) -> Response:
    return _render_keys(context, request, tested=await check_tsig_key(context, request.form.get("name", "")))
