"""Reads the forms that a browser sends.

A form is accepted with the cookie only if it contains a CSRF token: an HMAC of the client with a key of this process.
Pages of other sites can neither read nor guess it.
"""

import hashlib
import hmac
import json
from collections.abc import Sequence
from urllib.parse import parse_qs

from node.api.auth.authentication import cookie_secret
from node.api.context import ApiContext
from node.api.http.field_limits import check_fields
from node.api.http.http_types import REASON_HEADER, Request
from node.api.http.problem_details import Problem
from node.zone.dnssec.keys import CannotDecrypt, Keyring

FIELD = "form_token"
_FIELDS_MAX = 2000
"""Enough for a form with all rows of the largest page selected."""
_SEALED = "sealed"
_SECRET_FIELDS = ("password", "secret", "token", "url")


def form_token(context: ApiContext, request: Request) -> str:
    """Return the CSRF token of this client's forms."""
    # The cookie is included, so the token of one session is useless in another.
    who = f"{request.identity.name}\0{cookie_secret(request) or ''}".encode()
    return hmac.new(context.form_key, who, hashlib.sha256).hexdigest()


def read_form(context: ApiContext, request: Request) -> None:
    """Read the body as a form that this node made for this client. Raises ``Problem``."""
    try:
        fields = parse_qs(request.body.decode(), keep_blank_values=True, max_num_fields=_FIELDS_MAX)
    except ValueError:
        raise Problem("bad_request", "this is not a form of the dashboard") from None
    check_fields(fields)
    sent = {key: values[-1].strip() for key, values in fields.items()}
    if not hmac.compare_digest(sent.get(FIELD, "").encode(), form_token(context, request).encode()):
        detail = "this form has expired because the node restarted"
        raise Problem("forbidden", detail, "go back, reload the page, and try again")
    if _SEALED in sent:  # the secret fields that ``fields_to_repeat`` has encrypted for a preview
        try:
            sent |= json.loads(
                Keyring(context.form_key).decrypt(sent[FIELD].encode(), bytes.fromhex(sent.pop(_SEALED)))
            )
        except CannotDecrypt, ValueError:
            raise Problem("bad_request", "this is not a preview of the dashboard") from None
    # The confirmation is taken out of the form, so that no page shows it again or repeats it in a hidden field.
    request.confirmation = sent.pop("confirmation", "")
    request.confirmation_code = sent.pop("confirmation_code", "")
    request.form = sent
    request.form_lists = {
        key: [value.strip() for value in values] for key, values in fields.items() if key in sent
    }
    if sent.get("step") == "back":  # from a preview: the form is shown like a refused one, without an error
        raise Problem("invalid", "")
    if sent.get("reason"):
        request.headers = {**request.headers, REASON_HEADER: sent["reason"]}


def fields_to_repeat(context: ApiContext, request: Request) -> dict[str, str | Sequence[str]]:
    """Return the fields of a form that its preview sends again. Secrets are encrypted, for this client alone."""
    sent = {key: value for key, value in request.form.items() if key not in (FIELD, "step", "reason")}
    hidden = {key: sent.pop(key) for key in _SECRET_FIELDS if key in sent}
    if hidden:
        # The CSRF token is the purpose of the encryption, so only a form of the same client can use the result.
        sealed = Keyring(context.form_key).encrypt(request.form[FIELD].encode(), json.dumps(hidden).encode())
        sent[_SEALED] = sealed.hex()
    lists = {key: values for key, values in request.form_lists.items() if key in sent and len(values) > 1}
    return {**sent, **lists}
