"""Carries the message and the warnings of a change to the page that follows its form."""

import json
import secrets
from collections.abc import Mapping
from dataclasses import replace
from typing import Any
from urllib.parse import urlencode

from starlette.responses import RedirectResponse, Response

from node.api import form_attempts
from node.api.context import ApiContext
from node.api.http.http_types import Proposal, Request
from node.dashboard.sent_forms import form_token
from node.dashboard.undo_offers import offers_undo
from node.state.changes.audit_log import find_entry
from node.state.zone_view import find_readable_entry
from node.util.text import is_whole_number
from node.zone.dnssec.keys import CannotDecrypt, Keyring

_MESSAGE = "message"
_MESSAGE_KEYS = Keyring(secrets.token_bytes(32))
_WARNINGS = "warnings"
RESULT_PARAMETERS = ("done", _MESSAGE, _WARNINGS)


def redirect_after(proposal: Proposal, path: str, message: str = "") -> Proposal:
    """Send the browser to ``path`` after the proposal is committed.

    That page shows ``message``, such as "TXT record added.", and offers to undo the change.
    """
    return replace(
        proposal,
        answer=lambda _state, accepted: redirect_with_message(path, accepted.index, message),
        refuse=None,
    )


def redirect_with_message(path: str, index: int, message: str = "") -> Response:
    """Redirect to a page that reports the change at a log index. ``path`` may have a query."""
    query = {"done": str(index)}
    if message:  # encrypted, so that a link cannot put other text on a page
        query[_MESSAGE] = _MESSAGE_KEYS.encrypt(str(index).encode(), message.encode()).hex()
    return RedirectResponse(f"{path}{'&' if '?' in path else '?'}{urlencode(query)}", 303)


def show_saved(context: ApiContext, request: Request) -> Response | None:
    """Redirect to the change that the attempt in a request's header has made; None if the log has no such change."""
    attempt = request.headers.get(form_attempts.HEADER, "")
    saved = form_attempts.find_saved_form(context.state(), request.identity.name, attempt)
    if saved is None:
        return None
    # The form's own page may be gone with its object.
    path = (
        f"/activity?at={saved.index}" if find_entry(context.state().whole.audit, saved.index) else "/activity"
    )
    return redirect_with_message(path, saved.index, "Your change was saved. Only the response was lost.")


def read_message(query: Mapping[str, str]) -> str:
    """Return the message that ``redirect_with_message`` put into an address; empty if this process did not."""
    try:
        return _MESSAGE_KEYS.decrypt(query["done"].encode(), bytes.fromhex(query[_MESSAGE])).decode()
    except KeyError, CannotDecrypt, ValueError:
        return ""


def attach_warnings(context: ApiContext, request: Request, response: Response, warnings: list[str]) -> None:
    """Let the page after a form show warnings. They are encrypted, so that a link cannot put other text there."""
    location = response.headers.get("Location", "")
    if "?" in location:
        purpose = _warnings_purpose(context, request)
        text = json.dumps(warnings)
        sealed = Keyring(context.form_key).encrypt(purpose, text.encode())
        response.headers["Location"] = f"{location}&{_WARNINGS}={sealed.hex()}"


def read_warnings(context: ApiContext, request: Request) -> list[str]:
    """Return what ``attach_warnings`` put into the address; nothing if it is from another session or node."""
    if _WARNINGS not in request.query:
        return []
    try:
        sealed = bytes.fromhex(request.query[_WARNINGS])
        text = Keyring(context.form_key).decrypt(_warnings_purpose(context, request), sealed)
    except CannotDecrypt, ValueError:
        return []
    return list(json.loads(text))


def _warnings_purpose(context: ApiContext, request: Request) -> bytes:
    return f"{_WARNINGS} {form_token(context, request)}".encode()


def action_result(context: ApiContext, request: Request) -> dict[str, Any] | None:
    """Return the message about the change that led to this page, whose log index is in ``?done=``."""
    text = request.query.get("done", "")
    if not is_whole_number(text):
        return None
    entry = find_readable_entry(context.state(), int(text))
    # Anybody can write such a link, and the message does not say whose change one click would undo.
    # After an undo, the button would be where the last one was, and a second click would bring the change back.
    can_undo = (
        entry is not None
        and entry.actor == request.identity.name
        and entry.request.kind != "change.undone"
        and offers_undo(context.state(), entry, request.identity)
    )
    return {"index": int(text), "text": read_message(request.query) or "Saved.", "can_undo": can_undo}
