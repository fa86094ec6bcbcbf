"""Connects to a mail server by any of its addresses (RFC 5321, section 5.1).

aiosmtplib would wait for a silent address until the deadline. A short timeout for each address would lock out a server
that is slow to greet. So the attempts overlap, as in RFC 8305: each one may last until the deadline, and the first one
that gets a greeting wins.
"""

import asyncio
import re
import socket
import ssl
from functools import partial

from aiosmtplib import SMTP, SMTPException, SMTPResponseException

from node.certificates.client import system_context
from node.notify.settings import Mail
from node.util.host_lookup import forget_addresses
from node.util.threads import look_up_host, run_in_own_thread

HEAD_START_S = 2.0
"""Maximum seconds from the start of one attempt to the start of the next."""
ALL_STARTED_S = 6.0
"""Seconds within which all attempts start, so that the last address still has time for the mail."""
_ADDRESSES_MAX = 50
_FULL_NAME = re.compile(r"(?!localhost\.)([a-z0-9-]+\.)+[a-z][a-z0-9-]*")


async def connect_to_server(channel: Mail, deadline_s: float) -> SMTP:
    """Return a client that has read the server's greeting, and has started TLS if required. The caller closes it.

    ``deadline_s`` is a time of the event loop. Raises ``SMTPException``, ``OSError`` and ``UnicodeError``.
    """
    async with asyncio.timeout_at(deadline_s):
        addresses = (await look_up_host(channel.host, socket.SOCK_STREAM))[:_ADDRESSES_MAX]
        tls = None
        if channel.tls != "none":
            tls = await run_in_own_thread("the CAs of the system", system_context)

    waiting = [partial(_connect_to_address, channel, *address, tls, deadline_s) for address in addresses]
    head_start_s = min(HEAD_START_S, ALL_STARTED_S / len(waiting))
    attempts: list[asyncio.Task[SMTP]] = []
    running: set[asyncio.Task[SMTP]] = set()
    try:
        while waiting or running:
            if waiting:
                attempts.append(asyncio.create_task(waiting.pop(0)()))
                running.add(attempts[-1])
            done, running = await asyncio.wait(
                running, timeout=head_start_s, return_when=asyncio.FIRST_COMPLETED
            )
            for attempt in done:
                if attempt.exception() is None:
                    attempts.remove(attempt)
                    return attempt.result()
        errors = [error for attempt in attempts if (error := attempt.exception())]
        forget_addresses(channel.host, None, socket.SOCK_STREAM)
        raise max(errors, key=_rank_error)
    finally:
        for attempt in attempts:
            attempt.cancel()
            attempt.add_done_callback(_close_client)


def _rank_error(error: BaseException) -> list[bool]:
    """Rank the errors of several addresses: a server's reply says most, and a missing route for IPv6 least."""
    return [
        isinstance(error, kind) for kind in (SMTPResponseException, SMTPException, ssl.SSLError, TimeoutError)
    ]


def _close_client(attempt: "asyncio.Task[SMTP]") -> None:
    """Close the connection of an attempt that succeeded too late."""
    if not attempt.cancelled() and attempt.exception() is None:
        attempt.result().close()


async def _connect_to_address(
    channel: Mail, family: socket.AddressFamily, address: str, tls: ssl.SSLContext | None, deadline_s: float
) -> SMTP:
    async with asyncio.timeout_at(deadline_s):
        with socket.socket(family, socket.SOCK_STREAM) as connecting:
            connecting.setblocking(False)
            await asyncio.get_running_loop().sock_connect(connecting, (address, channel.port))
            client = SMTP(
                hostname=channel.host,  # the certificate must have this name, not the address
                local_hostname=_own_name(connecting),
                use_tls=channel.tls == "implicit",
                start_tls=channel.tls == "starttls",
                tls_context=tls,
                timeout=None,
                sock=connecting.dup(),  # the client closes its copy, also if it fails or is cancelled
            )
        await client.connect()
    return client


def _own_name(connection: socket.socket) -> str:
    """Return the argument of EHLO: a full host name, or else an address literal (RFC 5321, section 4.1.4).

    Strict servers refuse a short name such as ``ns1``. The full name is not looked up, as DNS may be what fails.
    """
    name = socket.gethostname().lower()
    if _FULL_NAME.fullmatch(name):
        return name
    address = connection.getsockname()[0]
    return f"[IPv6:{address}]" if connection.family == socket.AF_INET6 else f"[{address}]"
