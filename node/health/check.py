"""Health checks as text, such as ``http://{}:80/health``, and the options of each kind.

``{}`` is the endpoint's address and must be the whole host. The configuration, the API and the command line
all read checks here.
"""

import re
from collections.abc import Callable, Mapping, Sequence
from fnmatch import fnmatchcase
from typing import Any, NamedTuple

import msgspec

from node.health.service import CHECK_KINDS, PORTLESS_KINDS, Check, CheckKind, Part, check_problem
from node.zone.name import BadName, Name, from_text, plain, to_text
from node.zone.rrset import BadRdata, type_from_text, type_to_text

_TEXT = re.compile(
    r"(?:(?P<scheme>[A-Za-z][A-Za-z0-9+.-]*)://)?(?P<host>\[[^\]]*\]|[^/?#:]*)(?::(?P<port>[^/?#]*))?(?P<rest>[/?#].*)?"
)
PATTERN_CHARACTERS_MAX = 1_000
_RANGE_END = re.compile(r"-(?:(\\[uUN])|\\?([^\x00-\xff]))")
"""What may end a range beyond Latin-1 in a regular expression: an escape, or the character itself."""
_WIDEST_RANGE = 0xFFFF
_WIDE_RANGES_MAX = 8
_COMMAND = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,62}")
_PORTS = {"http": 80, "https": 443, "dns": 53}
SCHEMES: dict[str, CheckKind] = {
    "http": "http",
    "https": "https",
    "tcp": "tcp",
    "tls": "tls",
    "dns": "dns",
    "udp": "udp",
    "icmp": "icmp",
    "grpc": "grpc",
    "grpcs": "grpc",
    "exec": "exec",
    "push": "push",
}
EXAMPLES = 'write it like "http://{}:80/health" or "tcp://{}:5432"'


HIDDEN = "(hidden)"
"""Replaces a value that may be secret."""
_PUBLIC = (
    *(
        "method",
        "host",
        "expect_status",
        "verify",
        "warn_expiry_days",
        "query_name",
        "query_type",
        "expect_rcodes",
    ),
    *("tls", "grpc_service", "command", "min_passing", "lease_s", "follow_redirects", "credentials"),
)
"""Fields without secrets, besides kind and port."""
_PUBLIC_WORDS = (
    "health healthz health-check healthcheck healthy live livez ready readyz alive ping status up ok"
)
_PUBLIC_PATHS = frozenset(
    ["/", "/index.html", *(f"{base}/{word}" for base in ("", "/-", "/api") for word in _PUBLIC_WORDS.split())]
)
"""Any other path, and any query, may hold a token."""

_USER_INFO = re.compile(r"//[^/\s\"]*@")


class BadCheck(ValueError):
    """An invalid check. ``key`` is the wrong field of ``Check``. Passwords of URLs are masked in the texts."""

    def __init__(self, message: str, key: str = "", suggestion: str = "") -> None:
        self.key = key
        self.suggestion = _USER_INFO.sub("//***@", suggestion)
        super().__init__(_USER_INFO.sub("//***@", message))


def read_check(text: str, kind: str = "tcp") -> Check:
    """Parse the one-line form; ``kind`` is the scheme of a text without one. Raises ``BadCheck``."""
    if _has_user_info(text):
        raise BadCheck(
            "a check's URL cannot hold a user or password; name them with the check's option credentials",
            suggestion="put user and password into [checks.credentials.NAME] on each node",
        )
    match = _TEXT.fullmatch(text)
    if match is None:
        raise BadCheck("this is not a check", suggestion=EXAMPLES)
    scheme = (match["scheme"] or kind).lower()
    if scheme not in SCHEMES:
        schemes = ", ".join(SCHEMES)
        raise BadCheck(f'"{scheme}" is not a scheme of a check', suggestion=f"one of: {schemes}")
    rest = match["rest"] or ""
    if rest not in ("", *_PUBLIC_PATHS):
        text = f"{text[: match.start('rest')]}/..."  # errors are logged, and the rest may be a secret
    if scheme == "exec":
        return _exec_check(text, match["host"], match["port"], rest)
    if scheme == "push":
        return _push_check(text, match["host"], match["port"], rest)
    _require_placeholder(text, match["host"], rest)
    if any(not 33 <= ord(char) <= 126 for char in rest):
        raise BadCheck(f'"{text}" holds a character that a URL cannot hold; write it as %XX')
    return _READERS.get(scheme, _plain)(scheme, _port(text, scheme, match["port"]), rest, text)


def _has_user_info(text: str) -> bool:
    """Return whether the text has ``user:password@``, even with a password that holds an unescaped slash."""
    authority = text.split("://", 1)[-1].partition("/")[0]
    before_address, placeholder, _ = text.partition("{}")
    return "@" in authority.partition("?")[0] or bool(placeholder and "@" in before_address)


def write_check(check: Check) -> str:
    """Write the one-line form, without the options that it has no place for."""
    if check.kind == "composite":
        needed = check.min_passing or sum(not part.observe_only for part in check.parts)
        return f"{needed} of: {', '.join(write_check(part.check) for part in check.parts)}"
    if check.kind == "exec":
        return f"exec://{check.command}"
    if check.kind == "push":
        return f"push://{check.lease_s}s"
    if check.kind in PORTLESS_KINDS:
        return f"{check.kind}://{{}}"
    scheme = "grpcs" if check.kind == "grpc" and check.tls else check.kind
    return f"{scheme}://{{}}:{check.port}{_path(check)}"


def is_public_path(path: str) -> bool:
    """Return whether the path is a usual one, such as ``/health``, and so holds no secret."""
    return path in _PUBLIC_PATHS


def public_check(check: Check) -> Check:
    """Return the check without possible secrets: paths, headers, and texts that are sent or expected."""
    options: dict[str, Any] = {field: getattr(check, field) for field in _PUBLIC}
    options |= {field: HIDDEN for field in ("expect_body", "body", "send", "expect") if getattr(check, field)}
    options["path"] = check.path if is_public_path(check.path) else f"/{HIDDEN}"
    options["headers"] = tuple((name, HIDDEN) for name, _ in check.headers)
    options["parts"] = tuple(
        msgspec.structs.replace(part, check=public_check(part.check)) for part in check.parts
    )
    return Check(check.kind, check.port, **options)


def describe_check(check: Check) -> str:
    """Write the check in one line for events, logs and errors."""
    return write_check(public_check(check))


def _path(check: Check) -> str:
    if check.kind in ("http", "https"):
        return check.path
    if check.kind == "grpc" and check.grpc_service:
        return f"/{check.grpc_service}"
    if check.kind == "dns":
        name = plain(check.query_name) if check.query_name != Name(b"") else ""
        return f"/{name}?type={type_to_text(check.query_type)}"
    return ""


def _exec_check(text: str, command: str, port: str | None, rest: str) -> Check:
    if port is not None or rest not in ("", "/") or not _COMMAND.fullmatch(command):
        raise BadCheck(f'"{text}" does not name a command', suggestion='write it like "exec://mail-queue"')
    return Check("exec", 0, command=command)


def _push_check(text: str, lease: str, port: str | None, rest: str) -> Check:
    """Parse ``push://60s``: a heartbeat counts for 60 seconds."""
    unit_s = {"s": 1, "m": 60, "h": 3600}.get(lease[-1:], 0)
    digits = lease[:-1]
    if port is not None or rest not in ("", "/") or not unit_s or not digits.isascii() or not digits.isdigit():
        raise BadCheck(
            f'"{text}" does not say for how long a heartbeat counts', suggestion='write it like "push://60s"'
        )
    return Check("push", 0, lease_s=int(digits[:6]) * unit_s)


def _require_placeholder(text: str, host: str, rest: str) -> None:
    if host == "[{}]":
        raise BadCheck(f'"{text}": write {{}} without brackets, IPv6 addresses get them by themselves')
    if "{}" not in host:
        suggestion = text.replace(host, "{}", 1) if host else EXAMPLES
        shown = host or "nothing"
        raise BadCheck(
            f'"{text}" would probe {shown} for every endpoint: {{}} must be the host', suggestion=suggestion
        )
    if host != "{}" or "{}" in rest:
        raise BadCheck(f'"{text}": {{}} must be the host, whole and alone')


def _port(text: str, scheme: str, digits: str | None) -> int:
    if SCHEMES[scheme] in PORTLESS_KINDS:
        if digits is not None:
            raise BadCheck(f'"{text}": a check of kind {scheme} has no port')
        return 0
    if digits is None:
        if scheme in _PORTS:
            return _PORTS[scheme]
        raise BadCheck(f'"{text}" has no port', suggestion=EXAMPLES)
    if not digits.isascii() or not digits.isdigit() or not 1 <= int(digits[:6]) <= 65_535:
        raise BadCheck(f'"{text}": a port is a number from 1 to 65535')
    return int(digits)


def _plain(scheme: str, port: int, rest: str, text: str) -> Check:
    if rest not in ("", "/"):
        raise BadCheck(f'"{text}": a {scheme} check has no path')
    return Check(SCHEMES[scheme], port)


def _http(scheme: str, port: int, rest: str, text: str) -> Check:
    if "#" in rest:
        raise BadCheck(f'"{text}": what comes after # is never sent')
    return Check(SCHEMES[scheme], port, rest if rest.startswith("/") else f"/{rest}")


def _grpc(scheme: str, port: int, rest: str, _text: str) -> Check:
    return Check("grpc", port, grpc_service=rest.removeprefix("/"), tls=scheme == "grpcs")


def _dns(_scheme: str, port: int, rest: str, text: str) -> Check:
    """Parse name and type of a dns URL (RFC 4501); without a name the query is for the service's own."""
    name, _, query = rest.removeprefix("/").partition("?")
    if query and not query.lower().startswith("type="):
        raise BadCheck(f'"{text}": a dns check asks like "dns://{{}}:53/www.example.org?type=AAAA"')
    try:
        query_name = from_text(name) if name else Name(b"")
        return Check("dns", port, query_name=query_name, query_type=type_from_text(query[5:]) if query else 1)
    except (BadName, BadRdata) as error:
        raise BadCheck(f'"{text}": {error}') from None


_READERS: dict[str, Callable[[str, int, str, str], Check]] = {
    "http": _http,
    "https": _http,
    "grpc": _grpc,
    "grpcs": _grpc,
    "dns": _dns,
}

_HTTP = (
    *("path", "method", "host", "expect_status", "expect_body", "headers"),
    *("body", "follow_redirects", "credentials", "verify"),
)
OPTIONS: Mapping[str, tuple[str, ...]] = {
    "http": _HTTP,
    "https": (*_HTTP, "warn_expiry_days"),
    "tcp": ("send", "expect"),
    "tls": ("host", "verify", "warn_expiry_days", "credentials"),
    "dns": ("query_name", "query_type", "expect_rcodes", "expect"),
    "udp": ("send", "expect"),
    "icmp": (),
    "grpc": ("host", "tls", "verify", "grpc_service", "credentials"),
    "exec": ("command",),
    "composite": ("parts", "min_passing"),
    "push": ("lease_s",),
}
"""The fields of ``Check`` that each kind reads, beside ``port``."""
assert set(OPTIONS) == set(CHECK_KINDS)


def has_option(kind: str, option: str) -> bool:
    """Return whether checks of this kind have the option."""
    return option in ("kind", "port") or option in OPTIONS[kind]


_OF_CHECK: Mapping[str, Callable[[Any], Any]] = {
    "expect_status": lambda value: [list(each) for each in value],
    "headers": dict,
    "query_name": lambda value: plain(value) if value != Name(b"") else "",
    "query_type": type_to_text,
    "expect_rcodes": list,
    "parts": lambda value: [_part_row(each) for each in value],
}


def check_row(check: Check) -> dict[str, Any]:
    """Return the long form of a check, as the API shows and reads it."""
    row: dict[str, Any] = {"kind": check.kind, "port": check.port}
    for key in OPTIONS[check.kind]:
        value = getattr(check, key)
        row[key] = _OF_CHECK[key](value) if key in _OF_CHECK else value
    return row


def _part_row(part: Part) -> dict[str, Any]:
    return check_row(part.check) | {"must_pass": part.must_pass, "observe_only": part.observe_only}


def with_options(check: Check, options: Mapping[str, Any]) -> Check:
    """Return the check with these options set. Raises ``BadCheck`` with the option."""
    for option in options:
        if not has_option(check.kind, option):
            raise BadCheck(f"{option} has no meaning in a check of kind {check.kind}", option)
    if "expect_body" in options:
        require_pattern(options["expect_body"])
    if "host" in options:
        options = {**options, "host": _ascii_host(options["host"])}
    made = msgspec.structs.replace(check, **options)
    sentence = check_problem(made)
    if sentence:
        raise BadCheck(sentence)
    return made


class CredentialScope(NamedTuple):
    """Which checks can use a table ``[checks.credentials.NAME]``."""

    services: tuple[str, ...]
    """Patterns of service names. Without them, anybody who may create a service could send a password to their own server."""
    has_authorization: bool
    """Whether there is a password or a token."""
    has_certificate: bool

    def problem(self, check: Check, fqdn: Name) -> str | None:
        """Return why this check of a service cannot use the credentials, or None."""
        subject, service = f"the credentials {check.credentials}", plain(fqdn)
        # A dot within a label is no boundary: a\.shop.example.com is in example.com, not below shop.example.com.
        comparable = service.replace("\\.", "\\046")
        if not any(fnmatchcase(comparable, pattern) for pattern in self.services):
            return f"{subject} are not for {service}; add it to their services"
        if not self.has_certificate and check.kind not in ("http", "https"):
            return f"{subject} have no client certificate, and a {check.kind} check sends no password or token"
        if not self.has_authorization and check.kind == "http" and not check.follow_redirects:
            return f"{subject} have only a client certificate, which needs https://"
        if self.has_authorization and any(name.lower() == "authorization" for name, _ in check.headers):
            return f"{subject} set the header Authorization; remove it from the check"
        return None


def composite_check(parts: Sequence[Part], min_passing: int) -> Check:
    """Return a composite check that needs ``min_passing`` good parts, 0 for all. Raises ``BadCheck``."""
    return with_options(Check("composite", 0), {"parts": tuple(parts), "min_passing": min_passing})


def _ascii_host(text: str) -> str:
    """Return the host with A-labels (RFC 5890) and without a final dot. Raises ``BadCheck``."""
    name, colon, port = text.partition(":")
    if not name.isascii():
        try:
            name = to_text(from_text(name))
        except BadName as error:
            raise BadCheck(f"host: {error}", "host") from None
    return name.removesuffix(".") + colon + port


def require_pattern(text: str) -> None:
    """Raise ``BadCheck`` if the text is not a regular expression, or would take long to compile.

    The compiler goes through each character of a range: 64 KiB of wide ones would stop the API for minutes.
    """
    if len(text) > PATTERN_CHARACTERS_MAX:
        raise BadCheck(
            f"expect_body can have at most {PATTERN_CHARACTERS_MAX} characters, not {len(text)}", "expect_body"
        )
    widths = (
        _WIDEST_RANGE if escape else min(ord(last), _WIDEST_RANGE) for escape, last in _RANGE_END.findall(text)
    )
    if sum(widths) > _WIDE_RANGES_MAX * _WIDEST_RANGE:
        raise BadCheck(
            f"expect_body can have at most {_WIDE_RANGES_MAX} wide ranges of Unicode characters; use \\w or a dot",
            "expect_body",
        )
    try:
        re.compile(text)
    except (re.error, RecursionError, OverflowError) as error:
        raise BadCheck(f"expect_body is not a regular expression: {error}", "expect_body") from None
