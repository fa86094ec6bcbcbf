"""Reads the forms that a browser sends.

A form is accepted with the cookie only if it contains a CSRF token: an HMAC of the client with a key of this process.
Pages of other sites can neither read nor guess it.
"""

import hashlib
import hmac
import json
from collections.abc import Sequence
from urllib.parse import parse_qs

from node.api.auth.authentication import cookie_secret, own_url
from node.api.context import ApiContext
from node.api.http.field_limits import check_fields
from node.api.http.http_types import REASON_HEADER, Request
from node.api.http.problem_details import Problem, invalid_body
from node.zone.dnssec.keys import CannotDecrypt, Keyring

FIELD = "form_token"
RETYPE = "retype"
"""Names the fields that must not arrive empty: the user had typed a secret there, and no page shows that again."""
_EXPIRED = "This form has expired, because the node restarted or you logged in again"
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
    """Read the body as a form that this node made for this client. Raises ``Problem``.

    If ``request.form`` is set by then, the dispatcher shows the form again with that input.
    """
    try:
        fields = parse_qs(request.body.decode(), keep_blank_values=True, max_num_fields=_FIELDS_MAX)
    except ValueError:
        raise Problem("bad_request", "this is not a form of the dashboard") from None
    check_fields(fields)
    sent = {key: values[-1].strip() for key, values in fields.items()}
    is_current = hmac.compare_digest(sent.get(FIELD, "").encode(), form_token(context, request).encode())
    # Another site must not get a form shown with its own input either: the user might save that.
    if not is_current and own_url(request, "origin") is None:
        raise Problem("forbidden", _EXPIRED, "go back, reload the page, and try again")

    sealed = sent.pop(_SEALED, "")
    if sealed and is_current:
        sent |= _unseal(context, sent[FIELD], sealed)
    # The confirmation is taken out of the form, so that no page shows it again or repeats it in a hidden field.
    request.confirmation = sent.pop("confirmation", "")
    request.confirmation_code = sent.pop("confirmation_code", "")
    request.form = sent
    request.form_lists = {
        key: [value.strip() for value in values] for key, values in fields.items() if key in sent
    }
    if sent.get("reason"):
        request.headers = {**request.headers, REASON_HEADER: sent["reason"]}

    if sent.get("step") == "back":  # from a preview: the form is shown like a refused one, without an error
        raise Problem("invalid", "")
    if not is_current:
        raise Problem("forbidden", f"Not saved. {_EXPIRED}", "try again")
    if missing := [name for name in request.form_lists.get(RETYPE, ()) if not sent.get(name)]:
        raise invalid_body([(f"/{name}", "enter this again, or cancel to start over") for name in missing])


def _unseal(context: ApiContext, token: str, sealed: str) -> dict[str, str]:
    """Return the secret fields that ``fields_to_repeat`` has encrypted. Raises ``Problem``."""
    try:
        return dict(json.loads(Keyring(context.form_key).decrypt(token.encode(), bytes.fromhex(sealed))))
    except CannotDecrypt, ValueError:
        raise Problem("bad_request", "this is not a preview of the dashboard") from None


def fields_to_repeat(context: ApiContext, request: Request) -> dict[str, str | Sequence[str]]:
    """Return the fields of a form that its preview sends again. Secrets are encrypted, for this client alone."""
    sent = {key: value for key, value in request.form.items() if key not in (FIELD, RETYPE, "step", "reason")}
    hidden = {key: sent.pop(key) for key in _SECRET_FIELDS if key in sent}
    lists = {key: values for key, values in request.form_lists.items() if key in sent and len(values) > 1}
    if hidden:
        # The CSRF token is the purpose of the encryption, so only a form of the same client can use the result.
        sealed = Keyring(context.form_key).encrypt(request.form[FIELD].encode(), json.dumps(hidden).encode())
        sent[_SEALED] = sealed.hex()
        # After a restart nobody can decrypt them, and the form must know which ones to ask for.
        lists[RETYPE] = [key for key, value in hidden.items() if value]
    return {**sent, **lists}
