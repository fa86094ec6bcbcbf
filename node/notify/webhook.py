"""Sends signed JSON by HTTP POST.

``Qdns-Signature: t=SECONDS,v1=HEX`` is HMAC-SHA256 (RFC 2104) of ``SECONDS.BODY`` with the receiver's secret; the
time lets the receiver reject replayed requests.
"""

import asyncio
import hashlib
import hmac
import time
from collections.abc import Callable
from functools import partial

from node.notify.retry_after import describe_status
from node.notify.settings import Webhook
from node.state.notification import REFUSING_STATUSES, Notification, NotificationError
from node.util.http_client import HttpError, Limits, fetch
from node.util.text import one_line
from node.util.threads import run_in_own_thread

CONNECT_TIMEOUT_S = 3.0
READ_TIMEOUT_S = 8.0
DEADLINE_S = 12.0
_REPLY_BYTES_MAX = 2_000
_REPLY_CHARACTERS_MAX = 100
_TOO_SLOW = "the receiver did not respond in time"


def signature(secret: bytes, body: bytes, now_s: int) -> str:
    """Return the ``Qdns-Signature`` header; ``now_s`` is Unix time."""
    digest = hmac.new(secret, b"%d." % now_s + body, hashlib.sha256).hexdigest()
    return f"t={now_s},v1={digest}"


async def send_webhook(
    channel: Webhook, notification: Notification, node: str, clock_s: Callable[[], float] = time.time
) -> str:
    """Send one notification; return the HTTP status as text. Raises ``NotificationError``."""
    body = notification.data()
    headers = {
        "Content-Type": "application/json",
        "Idempotency-Key": notification.key,
        "Qdns-Event": notification.name,
        "Qdns-Node": node,
    }
    if channel.secret is not None:
        headers["Qdns-Signature"] = signature(channel.secret, body, int(clock_s()))
    limits = Limits(DEADLINE_S, _REPLY_BYTES_MAX, CONNECT_TIMEOUT_S, READ_TIMEOUT_S)
    post = partial(fetch, "POST", channel.url, limits, headers=headers, body=body, status_only=True)
    try:
        # The request may also wait for the lookup of the host name.
        async with asyncio.timeout(DEADLINE_S):
            response = await run_in_own_thread(channel.url, post)
    except TimeoutError:
        raise NotificationError(_TOO_SLOW) from None
    except HttpError as error:
        if error.kind == "certificate":
            raise NotificationError("the receiver's certificate cannot be verified") from None
        if error.kind == "timeout":
            raise NotificationError(_TOO_SLOW) from None
        raise NotificationError(f"the receiver cannot be reached ({error})") from None
    status = response.status_code
    if not 200 <= status < 300:
        text = f"the receiver answered {describe_status(response)}"
        if reply := one_line(response.content.decode("utf-8", "replace"), _REPLY_CHARACTERS_MAX):
            text += f": {reply}"
        raise NotificationError(text, is_permanent=status in REFUSING_STATUSES)
    return f"HTTP {status}"
