"""Tells whether a form of the dashboard was saved, although its response was lost.

The page's script sends an ID with each form, and the same one again while it knows no outcome. The log keeps the result
under that ID, as it does for an Idempotency-Key. So the answer outlasts a restart, and no form is applied twice.
"""

import hashlib
import re

import msgspec

from node.api.http.http_types import Request
from node.state.model.command import Command, RequestId
from node.state.state import Accepted, State

HEADER = "qdns-form-attempt"
REPLANS_MAX = 5
"""How often a write is planned again, because another one came in between."""
_ID = re.compile(r"[0-9a-f]{32}")


def form_request_id(request: Request, command: Command, replans: int) -> RequestId | None:
    """Return the request ID of a form's command, if it has one. Each plan needs its own: refusals are kept, too."""
    attempt = request.headers.get(HEADER, "")
    if not request.route.is_form or not _ID.fullmatch(attempt):
        return None
    # Not the digest of the body: that may have a password. Also, a second run of a handler can make another secret.
    digest = hashlib.sha256(msgspec.msgpack.encode(command)).digest()[:16]
    return RequestId(request.identity.name, _key(attempt, replans), digest, 0)


def find_saved_form(state: State, client: str, attempt: str) -> Accepted | None:
    """Return the result of the form that a client has sent with this ID, if the log has accepted it."""
    cache = state.whole.client_requests
    numbers = (cache.numbers.get((client, _key(attempt, replans))) for replans in range(1 + REPLANS_MAX))
    results = (cache.rows[number].result for number in numbers if number is not None)
    return next((result for result in results if isinstance(result, Accepted)), None)


def _key(attempt: str, replans: int) -> str:
    return f"form {attempt} {replans}"
