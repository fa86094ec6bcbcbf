"""Sends signed JSON by HTTP POST.

``Qdns-Signature: t=SECONDS,v1=HEX`` is HMAC-SHA256 (RFC 2104) of ``SECONDS.BODY`` with the receiver's secret; the
time lets the receiver reject replayed requests. Redirects, proxies and credentials from the environment are ignored,
because they could send a notification to another host.
"""

import asyncio
import hashlib
import hmac
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from node.notify.notification import Notification, NotificationError
from node.notify.settings import Webhook
from node.text import one_line

CONNECT_TIMEOUT_S = 3.0
READ_TIMEOUT_S = 8.0
DEADLINE_S = 12.0
_REPLY_BYTES_MAX = 2_000
_REPLY_CHARACTERS_MAX = 100
_PERMANENT_STATUSES = (400, 413, 415, 422)
_threads = ThreadPoolExecutor(4, thread_name_prefix="notify-http")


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
        "User-Agent": "quorumdns",
        "Idempotency-Key": notification.key,
        "Qdns-Event": notification.name,
        "Qdns-Node": node,
    }
    if channel.secret is not None:
        headers["Qdns-Signature"] = signature(channel.secret, body, int(clock_s()))
    import requests  # noqa: PLC0415 - few nodes need its memory

    loop = asyncio.get_running_loop()
    try:
        async with asyncio.timeout(DEADLINE_S):
            status, reply = await loop.run_in_executor(_threads, _post, channel.url, body, headers)
    except requests.exceptions.SSLError:
        raise NotificationError("the receiver's certificate cannot be verified") from None
    except (requests.exceptions.Timeout, TimeoutError):
        raise NotificationError("the receiver does not answer in time") from None
    except (requests.exceptions.RequestException, OSError, ValueError) as error:
        raise NotificationError(f"the receiver cannot be reached ({type(error).__name__})") from None
    if not 200 <= status < 300:
        text = f"the receiver answered HTTP {status}" + (f": {reply}" if reply else "")
        raise NotificationError(text, is_permanent=status in _PERMANENT_STATUSES)
    return f"HTTP {status}"


def _post(url: str, body: bytes, headers: dict[str, str]) -> tuple[int, str]:
    import requests  # noqa: PLC0415 - few nodes need its memory

    with requests.Session() as session:
        session.trust_env = False
        with session.post(
            url,
            data=body,
            headers=headers,
            timeout=(CONNECT_TIMEOUT_S, READ_TIMEOUT_S),
            allow_redirects=False,
            stream=True,
        ) as response:
            ok = 200 <= response.status_code < 300
            reply = b"" if ok else next(response.iter_content(_REPLY_BYTES_MAX), b"")
            return response.status_code, one_line(reply.decode("utf-8", "replace"), _REPLY_CHARACTERS_MAX)
