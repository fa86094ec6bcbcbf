"""Requests of HTTP checks, and the requests that follow from redirects (RFC 9110 section 15.4)."""

import re
from typing import Literal, NamedTuple
from urllib.parse import SplitResult, quote, unquote, urljoin, urlsplit

import msgspec

from node.health.check import Check, is_public_path, write_check
from node.probe.result import ProbeFailed
from node.util.fields import HIDDEN

_PRINTABLE = "".join(chr(code) for code in range(33, 127))
_PORTS = {"http": 80, "https": 443}
_WITH_CONTENT = ("POST", "PUT", "PATCH")
"""Methods whose requests have a Content-Length even without content."""
_SAFE_METHODS = ("GET", "HEAD", "OPTIONS")
"""Methods that change nothing on the server (RFC 9110 section 9.2.1)."""
_DEFAULT_FIELDS = (("User-Agent", "quorumdns-probe"), ("Accept", "*/*"), ("Accept-Encoding", "gzip"))
URL_CHARACTERS_MAX = 4096
"""Limit for ``Location``, and for the URL that it leads to. A relative one makes that URL longer with each redirect."""
_URL_TOO_LONG = f"its URL is longer than {URL_CHARACTERS_MAX // 1024} KiB"
_LOCATION_CHARACTERS_MAX = 80
_HOST_NAME = re.compile(r"(?=.{1,253}$)[a-z0-9_-]{1,63}(\.[a-z0-9_-]{1,63})*")


class HttpRequest(NamedTuple):
    """One request to an endpoint. ``check`` has scheme, port, method, path, headers and body."""

    check: Check
    host: str
    """Name for the Host header and TLS, perhaps with a port."""
    secret_headers: tuple[tuple[str, str], ...] = ()
    """The headers from this node's credentials."""
    needs_listed_name: bool = False
    """A redirect has led to this name, so the response counts only if the endpoint's certificate lists it."""

    def __repr__(self) -> str:
        return f"HttpRequest({self.check.kind}, {self.host})"  # the rest may be secret


def encode_request(request: HttpRequest, keeps_alive: bool = False) -> bytes:
    """Return the bytes to send; the headers of the check and its credentials replace the default ones."""
    check = request.check
    custom = (*request.secret_headers, *check.headers)
    custom_names = {name.lower() for name, _ in custom}
    method = check.method.upper()
    body = check.body.encode()
    fields = [("Host", authority(request.host, check.port, _PORTS[check.kind])), *_DEFAULT_FIELDS]
    if (body or method in _WITH_CONTENT) and "transfer-encoding" not in custom_names:
        fields.append(("Content-Length", str(len(body))))  # RFC 9110 section 8.6; some answer 411 without it
    lines = [f"{method} {quote(check.path, safe=_PRINTABLE)} HTTP/1.1"]
    lines += [f"{name}: {value}" for name, value in fields if name.lower() not in custom_names]
    lines += [f"{name}: {value}" for name, value in custom]
    if "connection" not in custom_names and not keeps_alive:
        lines.append("Connection: close")
    return "\r\n".join([*lines, "", ""]).encode() + body


def may_keep_alive(request: HttpRequest) -> bool:
    """Return whether the check allows a kept connection, and leaves the header Connection to us."""
    custom = (*request.secret_headers, *request.check.headers)
    return request.check.keep_connection and all(name.lower() != "connection" for name, _ in custom)


def authority(host: str, port: int, default_port: int) -> str:
    """Return the Host header (RFC 9110 section 7.2): with the port if it is not the default, and with IPv6 brackets."""
    if host.count(":") > 1 and not host.startswith("["):
        host = f"[{host}]"
    has_port = ":" in host.rpartition("]")[2]
    return host if has_port or port == default_port else f"{host}:{port}"


def follow_redirect(request: HttpRequest, status: int, location: str, address: str) -> HttpRequest:
    """Return the next request to the same endpoint. Raises ``ProbeFailed`` if the redirect leads elsewhere.

    A check tests one endpoint. If it connected to another host, that host's health would count, and an endpoint could
    make the nodes send requests, and secrets, to any address that they reach.
    """
    try:
        origin, target = _resolve_location(request, location)
        is_same_port = (target.scheme, _port_of(target)) == (origin.scheme, _port_of(origin))
    except ValueError:
        raise ProbeFailed("not a valid URL") from None

    name = origin.hostname or address
    next_name = (target.hostname or "").removesuffix(".")
    check = _redirected_check(request.check, status, target)

    if next_name not in (name, address):
        if not _may_ask_for(next_name, name, is_verified=target.scheme == "https" and check.verify):
            raise ProbeFailed("redirects to other hosts are not followed")
        check = _with_origin(_without_secrets(check, "name"), target)
        needs_listed_name = request.needs_listed_name or not _is_same_site(next_name, name)
        return HttpRequest(check, next_name, needs_listed_name=needs_listed_name)

    if is_same_port:
        return request._replace(check=check)
    if (origin.scheme, target.scheme) == ("http", "https"):  # the only change of port that keeps the secrets
        return request._replace(check=_with_origin(check, target), host=name)

    check = _with_origin(_without_secrets(check, "port"), target)
    return request._replace(check=check, host=name, secret_headers=())


def _resolve_location(request: HttpRequest, location: str) -> tuple[SplitResult, SplitResult]:
    """Return the origin of the request and the URL of the redirect. Raises ``ProbeFailed`` or ``ValueError``."""
    if len(location) > URL_CHARACTERS_MAX:
        raise ProbeFailed(_URL_TOO_LONG)

    check = request.check
    # ``urlsplit`` would normalize other characters in quadratic time.
    host = quote(_host_header(check), safe=_PRINTABLE)
    origin = urlsplit(f"{check.kind}://{host or authority(request.host, check.port, _PORTS[check.kind])}")
    url = urljoin(origin.geturl() + check.path, _quote_location(location))
    if len(url) > URL_CHARACTERS_MAX:
        raise ProbeFailed(_URL_TOO_LONG)

    target = urlsplit(url)
    if target.scheme not in _PORTS:
        raise ProbeFailed("not an HTTP URL")
    return origin, target


def _redirected_check(check: Check, status: int, target: SplitResult) -> Check:
    """Return the check with the path and method that the redirect asks for."""
    path = (target.path or "/") + (f"?{target.query}" if target.query else "")
    check = msgspec.structs.replace(check, path=path)

    # Like browsers, turn a POST into a GET, except after 307 and 308 (RFC 9110 sections 15.4.2 to 15.4.4).
    method = check.method.upper()
    if (status == 303 and method != "HEAD") or (status in (301, 302) and method == "POST"):
        headers = tuple(pair for pair in check.headers if not pair[0].lower().startswith("content-"))
        check = msgspec.structs.replace(check, method="GET", body="", headers=headers)
    return check


def _without_secrets(check: Check, other: Literal["name", "port"]) -> Check:
    """Return the check for another name or port, which may be another program. Raises ``ProbeFailed``."""
    if check.body:
        raise ProbeFailed(f"the body is not sent to another {other}")
    if check.method.upper() not in _SAFE_METHODS:
        raise ProbeFailed(f"{check.method.upper()} is not sent to another {other}")
    return msgspec.structs.replace(check, headers=(), credentials="")


def _with_origin(check: Check, target: SplitResult) -> Check:
    """Return the check with the scheme and port of a URL, and without its own Host header."""
    headers = tuple(pair for pair in check.headers if pair[0].lower() != "host")
    return msgspec.structs.replace(
        check, kind="https" if target.scheme == "https" else "http", port=_port_of(target), headers=headers
    )


def _host_header(check: Check) -> str:
    return next((value for name, value in check.headers if name.lower() == "host"), "")


def _may_ask_for(next_name: str, name: str, *, is_verified: bool) -> bool:
    """Return whether the endpoint's response for another name would count.

    A server answers for a foreign name with its default page. So the name must be the same but for ``www``, or a
    certificate must prove that the server has it.
    """
    return (_is_same_site(next_name, name) or is_verified) and bool(_HOST_NAME.fullmatch(next_name))


def _is_same_site(one: str, other: str) -> bool:
    return one.removeprefix("www.") == other.removeprefix("www.")


def _port_of(url: SplitResult) -> int:
    return url.port or _PORTS[url.scheme]


def _quote_location(location: str) -> str:
    """Percent-encode the bytes that a URL cannot hold, as browsers do."""
    return quote(location, safe=_PRINTABLE, encoding="latin-1")


def describe_location(location: str, check: Check) -> str:
    """Return the target of a redirect for the evidence, which everybody may read.

    Passwords, parameters and queries are left out. So is each segment that repeats a word of the check's own path, if
    that may be a secret: a server may redirect ``/ping/s3cret`` to ``s3cret/``.
    """
    text = re.sub(r"//[^/]*@", "//", _quote_location(location[:URL_CHARACTERS_MAX]), count=1)
    text = re.split(r"[?;#]", text, maxsplit=1)[0]
    own_path, _, query = check.path.partition("?")
    secret_words = _words(query if is_public_path(own_path) else check.path)
    origin = re.match(r"(?:[A-Za-z]+:)?//[^/]*", text)
    prefix = origin[0] if origin else ""
    segments = text.removeprefix(prefix).split("/", _LOCATION_CHARACTERS_MAX)  # the rest is not shown
    text = prefix + "/".join(HIDDEN if _words(segment) & secret_words else segment for segment in segments)
    if len(text) > _LOCATION_CHARACTERS_MAX:
        return f"{text[: _LOCATION_CHARACTERS_MAX - 3]}..."
    return text or "the same path"


def advise_acceptance(first: HttpRequest, sender: HttpRequest, status: int) -> str:
    """Say how a check can accept the redirect that ``sender`` got; ``first`` is the check's own request.

    The status alone would be bad advice. A proxy often redirects to HTTPS with the same status, and the check would
    end there without reaching the application.
    """
    url = describe_location(write_check(sender.check), first.check)
    if "?" in sender.check.path:
        url += f"?{HIDDEN}"
    own_hosts = (first.host, _host_header(first.check))
    is_same_host = any(sender.host in (host, host.lower().partition(":")[0]) for host in own_hosts)
    host = "" if is_same_host else f"host {sender.host} and "
    return f"check {url} with {host}expect_status {status}"


def _words(text: str) -> set[str]:
    return set(re.findall(r"\w+", unquote(text).lower()))
