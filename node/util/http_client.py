"""Sends HTTP requests to other programs: providers, webhooks, other nodes, identity providers and sources of imports.

``fetch`` uses the transport of requests without a ``Session``. A session follows redirects and takes proxies and
credentials from the environment, which could send a token to another host. Even with ``allow_redirects=False``, it
reads the body of a redirect without a limit.
"""

import contextlib
import email.utils
import http.client
import io
import os
import re
import socket
import ssl
import time
from collections.abc import Mapping
from contextvars import ContextVar
from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path
from typing import Any, Literal

import requests
from requests.adapters import HTTPAdapter
from requests.auth import AuthBase
from requests.utils import DEFAULT_CA_BUNDLE_PATH
from urllib3 import Timeout
from urllib3.connection import HTTPConnection, HTTPSConnection
from urllib3.exceptions import InvalidHeader

from node.util.host_lookup import find_addresses, forget_addresses
from node.util.paths import is_dir

RETRY_AFTER_MAX_S = 3_600.0
_PIECE_BYTES = 65_536
_HEAD_BYTES_MAX = 64 * 1024
"""Limit for interim responses and the final header together."""
_NESTING_TYPE = re.compile(rb"(?<![!-9;-~])(?=multipart/|message/)", re.IGNORECASE)
"""The start of a media type that holds other messages, unless it is within a word or a URL."""
_deadline_s: ContextVar[float] = ContextVar("deadline_s")
"""Monotonic time at which the exchange of this thread must end."""

ErrorKind = Literal["timeout", "certificate", "url", "host-name", "not-http", "too-large", "unreachable"]


class HttpError(Exception):
    """No complete response arrived. The message never holds the URL or a header, which may be secret."""

    def __init__(self, kind: ErrorKind, reason: str) -> None:
        super().__init__(reason)
        self.kind = kind


@dataclass(frozen=True, slots=True)
class Limits:
    """What one exchange may cost."""

    deadline_s: float
    """Seconds for the whole exchange. Only the lookup of the host name cannot be interrupted."""
    body_bytes: int
    """Maximum size of the response's body after decompression."""
    connect_s: float = 5.0
    """Seconds to wait for the connection."""
    silence_s: float = 60.0
    """Seconds to wait for the next bytes of the response."""


def fetch(
    method: str,
    url: str,
    limits: Limits,
    *,
    headers: Mapping[str, str] | None = None,
    query: Mapping[str, Any] | None = None,
    body: bytes | str | None = None,
    json: Any = None,
    auth: AuthBase | None = None,
    tls: ssl.SSLContext | None = None,
    pool: "ConnectionPool | None" = None,
    status_only: bool = False,
) -> requests.Response:
    """Send one request, and return the response of any status with its ``content`` read. Raises ``HttpError``.

    ``tls`` replaces the CA certificates of ``public_context``. Without ``pool``, the connection is closed afterwards.
    With ``status_only``, the body of a success is not read, and that of an error is cut at the limit.
    """
    all_headers = requests.utils.default_headers()
    all_headers["User-Agent"] = "quorumdns"
    all_headers.update(headers or {})
    request = requests.Request(method, url, all_headers, data=body, json=json, params=query, auth=auth)
    timeouts = min(limits.connect_s, limits.deadline_s), min(limits.silence_s, limits.deadline_s)
    verify: Any = tls or (public_context() if url[:6].lower() == "https:" else True)
    set_deadline(time.monotonic() + limits.deadline_s)
    try:
        with contextlib.ExitStack() as stack:
            pool = pool or stack.enter_context(contextlib.closing(ConnectionPool()))
            response = pool.send(request.prepare(), stream=True, timeout=timeouts, verify=verify)
            stack.enter_context(response)
            content = _read_body(response, limits.body_bytes, status_only=status_only)
    except (OSError, ValueError) as error:  # the errors of requests are of type OSError
        raise explain_error(error) from None
    response._content = content  # noqa: SLF001 - requests has no public way to read a body with a limit
    return response


def set_deadline(deadline_s: float) -> None:
    """Set the monotonic time at which the exchanges of this thread through a ``ConnectionPool`` must end."""
    _deadline_s.set(deadline_s)


def public_context() -> ssl.SSLContext:
    """Return a shared client context with the CAs that come with requests, those of the system, and those in variables.

    A minimal system has no CAs, and a company's own CA is only on its systems. Changed files are loaded again.
    """
    system = ssl.get_default_verify_paths()
    variables = ("SSL_CERT_FILE", "SSL_CERT_DIR", "REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE")
    paths = (
        DEFAULT_CA_BUNDLE_PATH,
        system.openssl_cafile,
        system.openssl_capath,
        *map(os.environ.get, variables),
    )
    versions = {}
    for path in filter(None, paths):
        with contextlib.suppress(OSError):
            versions[path] = Path(path).stat().st_mtime_ns
    return _load_context(tuple(versions.items()))


@lru_cache(maxsize=1)
def _load_context(versions: tuple[tuple[str, int], ...]) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.hostname_checks_common_name = False
    context.verify_flags = ssl.VERIFY_X509_TRUSTED_FIRST | ssl.VERIFY_X509_PARTIAL_CHAIN  # as for health checks
    for path, _changed_ns in versions:
        with contextlib.suppress(OSError):  # one damaged file must not stop the requests that do not need it
            if is_dir(Path(path)):
                context.load_verify_locations(capath=path)
            else:
                context.load_verify_locations(cafile=path)
    return context


def _read_body(response: requests.Response, bytes_max: int, *, status_only: bool) -> bytes:
    if status_only and 200 <= response.status_code < 300:
        return b""
    body = bytearray()
    for piece in response.iter_content(min(_PIECE_BYTES, bytes_max + 1)):
        body += piece
        if len(body) > bytes_max:
            if status_only:
                return bytes(body[:bytes_max])
            raise HttpError("too-large", f"the response is larger than {bytes_max // 1024} KiB")
    return bytes(body)


def explain_error(error: Exception) -> HttpError:
    """Name the first cause of an error. requests wraps it several times, in messages that hold the URL."""
    cause: BaseException | None = error
    while cause is not None:
        if isinstance(cause, TimeoutError):
            return HttpError("timeout", "timed out")
        if isinstance(cause, ssl.SSLCertVerificationError):
            return HttpError("certificate", f"invalid certificate: {cause.verify_message}")
        if isinstance(cause, socket.gaierror):
            return HttpError("host-name", cause.strerror or "unknown host name")
        if isinstance(cause, http.client.BadStatusLine) and not isinstance(cause, ConnectionError):
            return HttpError("not-http", "the response is not valid HTTP")
        # A plain HTTPException stands for too many header lines, or in newer Pythons too many interim responses.
        if (
            isinstance(cause, (http.client.LineTooLong, InvalidHeader))
            or type(cause) is http.client.HTTPException
        ):
            return HttpError("not-http", "the response is not valid HTTP")
        if isinstance(cause, OSError) and cause.strerror and not isinstance(cause, ssl.SSLError):
            return HttpError("unreachable", cause.strerror.lower())
        cause = cause.__cause__ or cause.__context__

    if isinstance(error, requests.exceptions.SSLError):
        return HttpError("certificate", "the TLS handshake failed")
    if isinstance(error, requests.exceptions.InvalidURL):
        return HttpError("url", "the URL is invalid")
    if isinstance(error, requests.exceptions.InvalidHeader):
        return HttpError("unreachable", "a header or token has invalid characters")
    return HttpError("unreachable", "the connection failed")


class _DeadlineReader(io.RawIOBase):
    """Reads from a socket until the deadline.

    The timeout of requests applies to each read. A server that sends one byte of its header every second would never
    reach it, and would hold a thread for hours.
    """

    def __init__(self, sock: socket.socket) -> None:
        self._socket = sock
        self._stream = sock.makefile("rb", buffering=0)
        self._silence_s = sock.gettimeout() or float("inf")

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int | None:
        left_s = _deadline_s.get() - time.monotonic()
        if left_s <= 0:
            raise TimeoutError
        self._socket.settimeout(min(left_s, self._silence_s))
        return self._stream.readinto(buffer)

    def close(self) -> None:
        self._stream.close()
        super().close()


class _HeadReader(io.BufferedReader):
    """Limits the cost of a header, which the deadline cannot interrupt once it has been read.

    ``http.client`` accepts 6 MB, and parses them as an e-mail. For a multipart type, that takes quadratic time in the
    number of semicolons, and an odd boundary raises ``TypeError``. Nested messages raise ``RecursionError``. No caller
    reads such types, so ``multipart/mixed`` becomes ``x-multipart/mixed``, which the parser does not look into.
    """

    is_in_head = True
    _head_bytes = 0

    def readline(self, size: int | None = -1, /) -> bytes:
        line = super().readline(size)
        if not self.is_in_head:
            return line
        self._head_bytes += len(line)
        if self._head_bytes > _HEAD_BYTES_MAX:
            raise http.client.LineTooLong("header")
        return _NESTING_TYPE.sub(b"x-", line)


class _DeadlineResponse(http.client.HTTPResponse):
    def __init__(self, sock: socket.socket, *arguments: Any, **options: Any) -> None:
        super().__init__(sock, *arguments, **options)
        self.fp.close()
        self.fp = self._reader = _HeadReader(_DeadlineReader(sock))

    def begin(self) -> None:
        super().begin()
        self._reader.is_in_head = False


def _check_deadline() -> None:
    """Fail if the deadline has passed during the lookup of the host name, which cannot be interrupted.

    A request that is sent so late could undo a newer one.
    """
    if time.monotonic() >= _deadline_s.get():
        raise TimeoutError


class _PlainConnection(HTTPConnection):
    response_class = _DeadlineResponse

    def _new_conn(self) -> socket.socket:
        """Connect to the first address that works, like urllib3, which would repeat a slow lookup for each request."""
        failure = OSError()
        for family, kind, _, _, address in find_addresses(self._dns_host, self.port, socket.SOCK_STREAM):
            try:
                with contextlib.ExitStack() as stack:
                    connection = stack.enter_context(socket.socket(family, kind))
                    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    connection.settimeout(Timeout.resolve_default_timeout(self.timeout))
                    if self.source_address:
                        connection.bind(self.source_address)
                    connection.connect(address)
                    stack.pop_all()
                    return connection
            except OSError as error:
                failure = error
        raise failure

    def connect(self) -> None:
        try:
            super().connect()
        except OSError:
            forget_addresses(self._dns_host, self.port, socket.SOCK_STREAM)
            raise
        _check_deadline()


class _TlsConnection(_PlainConnection, HTTPSConnection):
    pass


class ConnectionPool(HTTPAdapter):
    """Keeps connections open between calls of ``fetch``. Its ``verify`` is True or an ``SSLContext``."""

    def close(self) -> None:
        """Close the idle connections now. urllib3 would wait until no response refers to them."""
        by_host = self.poolmanager.pools
        for host in by_host.keys():  # noqa: SIM118 - this container cannot be iterated
            if connections := by_host.get(host):
                connections.close()
        super().close()

    def get_connection_with_tls_context(self, *arguments: Any, **options: Any) -> Any:
        """Return the connections to one host, which obey the deadline."""
        connections: Any = super().get_connection_with_tls_context(*arguments, **options)
        connections.ConnectionCls = _TlsConnection if connections.scheme == "https" else _PlainConnection
        return connections

    def build_connection_pool_key_attributes(self, request: Any, verify: Any, cert: Any = None) -> Any:
        """Pass the caller's TLS context to urllib3."""
        host, options = super().build_connection_pool_key_attributes(request, True, cert)
        if isinstance(verify, ssl.SSLContext):
            options["ssl_context"] = verify
            if verify.verify_mode == ssl.CERT_NONE:  # urllib3 would overwrite it
                options["cert_reqs"] = "CERT_NONE"
        return host, options

    def cert_verify(self, conn: Any, url: Any, verify: Any, cert: Any) -> None:
        """Keep requests from adding its own CA certificates to the caller's context."""
        if not isinstance(verify, ssl.SSLContext):
            super().cert_verify(conn, url, verify, cert)  # type: ignore[no-untyped-call]


def retry_after_s(headers: Mapping[str, str]) -> float:
    """Return the delay that the response asks for, in seconds; 0 without one."""
    value = headers.get("Retry-After", "").strip()
    wait_s = 0.0
    if value.isdecimal():
        wait_s = float(value)
    elif value:
        try:
            wait_s = email.utils.parsedate_to_datetime(value).timestamp() - time.time()
        except ValueError, OverflowError:
            wait_s = 0.0
    elif headers.get("RateLimit-Remaining") == "0" and headers.get("RateLimit-Reset", "").isdecimal():
        wait_s = float(headers["RateLimit-Reset"]) - time.time()
    return min(max(wait_s, 0.0), RETRY_AFTER_MAX_S)
