"""Health checks: their keys, their rules, and their form as a URL, such as ``http://{}:80/health``.

``{}`` is the endpoint's address and must be the whole host.
"""

import itertools
import re
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from fnmatch import fnmatchcase
from functools import partial
from typing import Annotated, Any, ClassVar, Literal, NamedTuple, Self, get_args
from urllib.parse import quote

import msgspec

from node.util.field_types import WORD, Duration, Word, parse_whole_seconds
from node.util.fields import HIDDEN, BadSpecKey, Inline, Key, Spec, Typed, find_problem, keys_of
from node.util.text import is_whole_number, pluralize
from node.util.validation import Require, Text
from node.zone.field_types import NO_NAME, DomainName, RecordType
from node.zone.name import BadName, Name, format_name, from_text, to_text
from node.zone.rrset import BadRdata, type_from_text, type_to_text

_TOKEN = re.compile(r"[!#$%&'*+.^_`|~0-9A-Za-z-]+")
"""A method or a header's name (RFC 9110 section 5.6.2)."""
_SECRET_HEADER = re.compile(
    r"auth(?!or(?!i[sz]))|cookie|credential|jwt|passw|secret|session|signature|token"
    r"|(?<!websocket-)(?<!idempotency-)(?<!cache-)(?<!surrogate-)key(?![a-z])"
)
"""Words in the names of headers that usually hold a secret. ``X-Author`` and ``Sec-WebSocket-Key`` hold none."""
_HOST = re.compile(r"(\[[0-9A-Fa-f:.]+\]|[A-Za-z0-9._*-]+)(:[0-9]{1,5})?|[0-9A-Fa-f:.]+")
"""A name or an address, perhaps with a port."""
ENDPOINT_HOST = "{}"
"""As the ``host`` of a check, it stands for the host name or address of each endpoint."""
REQUEST_BODY_BYTES_MAX = 16 * 1024
REQUEST_HEAD_CHARACTERS_MAX = 16 * 1024
"""Maximum length of the method, path, host and headers of a check together."""
TEXT_CHARACTERS_MAX = 64 * 1024
STATUS_RANGES_MAX = 64
USUAL_STATUSES = ((200, 399), (429, 429))
"""Probes use up the rate limit of their own address. A server that answers them with 429 still serves other clients."""
PARTS_MAX = 8
"""Maximum number of parts of a composite check."""
CheckKind = Literal[
    "http", "https", "tcp", "tls", "dns", "udp", "icmp", "grpc", "exec", "composite", "push", "none"
]
CHECK_KINDS: tuple[CheckKind, ...] = get_args(CheckKind)


class CheckType(NamedTuple):
    """What the parser and the dashboard's form need to know about a type of check."""

    kind: CheckKind
    label: str
    default_port: int | None
    """0 if a port must be given, and None if the check has no port."""
    options: tuple[str, ...]
    """The fields of ``Check`` that it reads, beside ``port``."""
    is_probed: bool = True


_HTTP = (
    "path",
    "method",
    "host",
    "expect_status",
    "expect_body",
    "headers",
    "body",
    "follow_redirects",
    "keep_connection",
    "credentials",
    "verify",
)
_GRPC = ("host", "tls", "verify", "grpc_service", "credentials")
CHECK_TYPES: Mapping[str, CheckType] = {
    "http": CheckType("http", "HTTP", 80, _HTTP),
    "https": CheckType("https", "HTTPS", 443, (*_HTTP, "warn_expiry_days")),
    "tcp": CheckType("tcp", "TCP connection", 0, ("send", "expect")),
    "tls": CheckType("tls", "TLS handshake", 0, ("host", "verify", "warn_expiry_days", "credentials")),
    "icmp": CheckType("icmp", "Ping", None, ()),
    "dns": CheckType("dns", "DNS query", 53, ("query_name", "query_type", "expect_rcodes", "expect")),
    "udp": CheckType("udp", "UDP", 0, ("send", "expect")),
    "grpc": CheckType("grpc", "gRPC", 0, _GRPC),
    "grpcs": CheckType("grpc", "gRPC over TLS", 0, _GRPC),
    "exec": CheckType("exec", "Program on the nodes", None, ("command",)),
    "push": CheckType("push", "Heartbeats from the endpoint", None, ("lease_s",), is_probed=False),
    "none": CheckType("none", "No check", None, (), is_probed=False),
    "composite": CheckType("composite", "Several checks", None, ("parts", "min_passing")),
}
"""By the scheme of the URL, in the order of the form. The last two have no URL."""
SCHEMES = {scheme: row.kind for scheme, row in CHECK_TYPES.items() if scheme not in ("none", "composite")}
PORTLESS_KINDS = tuple(row.kind for row in CHECK_TYPES.values() if row.default_port is None)
OPTIONS: Mapping[str, tuple[str, ...]] = {row.kind: row.options for row in CHECK_TYPES.values()}
assert set(OPTIONS) == set(CHECK_KINDS)

_DAY_MS = 86_400_000
_URL_CHARACTERS = "".join(map(chr, range(33, 127)))
_TEXT = re.compile(
    r"(?:(?P<scheme>[A-Za-z][A-Za-z0-9+.-]*)://)?(?P<host>\[[^\]]*\]|[^/?#:]*)(?::(?P<port>[^/?#]*))?(?P<rest>[/?#].*)?"
)
PATTERN_CHARACTERS_MAX = 1_000
_RANGE_END = re.compile(r"-(?:(\\[uUN])|\\?([^\x00-\xff]))")
"""What may end a range beyond Latin-1 in a regular expression: an escape, or the character itself."""
_WIDEST_RANGE = 0xFFFF
_WIDE_RANGES_MAX = 8
_NOT_A_CREDENTIALS_NAME = "credentials is the name of a table [checks.credentials.NAME], not the secret itself"
_COMMAND = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,62}")
EXAMPLES = 'write it like "http://{}:80/health" or "tcp://{}:5432"'


_PUBLIC_WORDS = (
    "health healthz health-check healthcheck healthy live livez ready readyz alive ping status up ok"
)
_PUBLIC_PATHS = frozenset(
    ["/", "/index.html", *(f"{base}/{word}" for base in ("", "/-", "/api") for word in _PUBLIC_WORDS.split())]
)
"""Paths that are too common to be secret. Any other path, and any query, may hold a token."""

_USER_INFO = re.compile(r"//[^/\s\"]*@")


class BadCheck(BadSpecKey):
    """An invalid check. Passwords of URLs are masked in the texts."""

    code = "bad-healthcheck"

    def __init__(self, message: str, key: str = "", suggestion: str = "") -> None:
        super().__init__(_USER_INFO.sub("//***@", message), key, _USER_INFO.sub("//***@", suggestion))


def _read_status(value: int | str) -> tuple[int, int]:
    """Parse ``301`` or ``"200-299"``."""
    match = re.fullmatch(r"([0-9]{3})(?:-([0-9]{3}))?", str(value))
    if match is None:
        raise ValueError(f'{value!r} is not an HTTP status; write 204 or "200-299"')
    low = int(match[1])
    high = int(match[2] or match[1])
    if not 100 <= low <= high <= 599:
        raise ValueError(f"{value!r}: HTTP status codes go from 100 to 599")
    return low, high


def _write_status(codes: tuple[int, int]) -> int | str:
    low, high = codes
    return low if low == high else f"{low}-{high}"


def _read_min_passing(value: str | int) -> int:
    if isinstance(value, str):
        return 0 if value == "all" else 1
    if not 1 <= value <= PARTS_MAX:
        raise ValueError(f"must be all, any, or a number from 1 to {PARTS_MAX}")
    return value


def _require_method(text: str) -> None:
    if not re.fullmatch(r"[A-Z][A-Z-]{0,15}", text):
        raise ValueError("must be an HTTP method in capital letters, such as HEAD")


def hide_path(text: str, kind: str = "tcp") -> str:
    """Return the URL of a check without a path that may hold a secret; ``HIDDEN`` if it is no such URL.

    ``kind`` is the scheme of a text without one.
    """
    try:
        check = read_check(text, kind)
    except BadCheck:
        return HIDDEN
    return text if is_public_path(check.path) else describe_check(check)


def _require_credentials_name(text: str) -> None:
    if not WORD.fullmatch(text):  # unlike ``Word``, this does not repeat the text
        raise ValueError(_NOT_A_CREDENTIALS_NAME)


StatusRange = Annotated[tuple[int, int], Text(_read_status, _write_status, int | str)]
Headers = Annotated[tuple[tuple[str, str], ...], Text(lambda table: tuple(table.items()), dict, dict[str, str])]
MinPassing = Annotated[int, Text(_read_min_passing, lambda count: count or "all", Literal["all", "any"] | int)]


class TlsRequirements(Spec, frozen=True):
    """``tls`` of a check: requirements for the certificate."""

    verify: Annotated[bool, Key("verify the name and the certificate chain", public=True)] = True
    warn_expiry_ms: Annotated[
        Duration,
        Key(
            "warn this long before the certificate expires; `0s` turns the warning off",
            name="warn_expiry",
            public=True,
        ),
    ] = 0


class Check(Spec, frozen=True):
    """How to probe an endpoint; the service sets intervals and timeouts. A text is short for ``url`` or ``tcp``."""

    # Exactly one of these keys, or ``parts``, says what is probed.
    url: ClassVar[
        Annotated[
            str, Key("URL of any kind of check, such as `https://{}:443/health`", hide=hide_path, option=None)
        ]
    ]
    tcp: ClassVar[
        Annotated[str, Key("`{}:PORT`; passes if the connection is accepted", hide=hide_path, option=None)]
    ]
    dns: ClassVar[
        Annotated[str, Key("`{}:PORT` of a name server", hide=partial(hide_path, kind="dns"), option=None)]
    ]
    udp: ClassVar[Annotated[str, Key("`{}:PORT` of a UDP server", hide=hide_path, option=None)]]
    grpc: ClassVar[
        Annotated[
            str,
            Key(
                "`{}:PORT` of a server with the gRPC health service",
                hide=partial(hide_path, kind="grpc"),
                option=None,
            ),
        ]
    ]
    icmp: ClassVar[Annotated[bool, Key("ping", option=None, public=True)]]
    exec: ClassVar[Annotated[Word, Key("name of a program in `[checks.exec]`", option=None, public=True)]]
    tls_key: ClassVar[
        Annotated[
            str | TlsRequirements,
            Key(
                "`{}:PORT` of a TLS server, or requirements for the certificate",
                name="tls",
                hide=hide_path,
                option=None,
            ),
        ]
    ]

    kind: CheckKind
    port: int
    """0 where the kind has none: icmp, exec, composite, push, none."""
    path: str = "/"
    method: Annotated[
        str, Require(_require_method), Typed("METHOD"), Key("HTTP method", label="Method", hint="", public=True)
    ] = "GET"
    host: Annotated[
        str,
        Typed("NAME"),
        Key(
            "name for the `Host` header and TLS, or `{}` for that of each endpoint; default: the service's name",
            label="Host name",
            hint=(
                "For the Host header and TLS. "
                "Leave empty for the service's name, or enter {} for that of each endpoint"
            ),
            public=True,
        ),
    ] = ""
    expect_status: Annotated[
        tuple[StatusRange, ...],
        Typed("CODES"),
        Key(
            "accepted HTTP status codes",
            label="Accepted status codes",
            hint="For example 200 204, or 200-299",
            min_length=1,
            max_length=STATUS_RANGES_MAX,
            public=True,
        ),
    ] = USUAL_STATUSES
    expect_body: Annotated[
        str,
        Typed("PATTERN"),
        Key(
            "regular expression that must match the body",
            label="Body must match",
            hint="A word or a regular expression",
            max_length=TEXT_CHARACTERS_MAX,
        ),
    ] = ""
    """The pattern is searched in the first 256 KiB of the body."""
    headers: Annotated[Headers, Key("additional HTTP headers", option=None)] = ()
    verify: Annotated[
        bool, Key("verify the certificate", label="Verify the certificate", hint="", public=True)
    ] = True
    send: Annotated[
        str,
        Key(
            "data to send over TCP or UDP",
            label="Send",
            hint=r"Text to send to the server. Write a line break as \r\n, and a backslash as \\",
            max_length=TEXT_CHARACTERS_MAX,
        ),
    ] = ""
    expect: Annotated[
        str,
        Key(
            "text that the response must contain; for `dns`, a record",
            label="Response must contain",
            hint=r"Write a line break as \r\n. For DNS, the data of a record",
            max_length=TEXT_CHARACTERS_MAX,
        ),
    ] = ""
    warn_expiry_days: int = 0
    """Days before the certificate expires from which to warn (https, tls); 0 for never."""
    query_name: Annotated[
        DomainName,
        Key(
            "name in the DNS query; default: the service's name",
            label="Name to query",
            hint="Leave empty for the name of the service",
            option=None,
            public=True,
        ),
    ] = NO_NAME
    query_type: Annotated[
        RecordType, Key("type in the DNS query", label="Record type", hint="", option=None, public=True)
    ] = 1
    expect_rcodes: Annotated[
        tuple[int, ...],
        Typed("RCODE"),
        Key(
            "accepted DNS response codes",
            label="Accepted response codes",
            hint="0 is NOERROR, 3 is NXDOMAIN",
            min_length=1,
            max_length=64,
            public=True,
        ),
    ] = (0,)
    tls: bool = False
    """Whether grpc goes over TLS."""
    grpc_service: Annotated[
        str,
        Key(
            "name of the gRPC service",
            label="gRPC service",
            hint="Leave empty for the whole server",
            name="service",
            max_length=1_000,
            option=None,
            public=True,
        ),
    ] = ""
    command: str = ""
    """Name of a command in each node's configuration (exec)."""
    parts: Annotated[
        tuple["Part", ...], Key("checks that are combined into this check", max_length=PARTS_MAX, option=None)
    ] = ()
    min_passing: Annotated[
        MinPassing, Key("number of parts that must pass: `all`, `any` or a number", option=None, public=True)
    ] = 0
    """0 stands for all."""
    lease_s: int = 60
    """Seconds for which a heartbeat counts (push)."""
    body: Annotated[str, Key("content of the HTTP request, at most 16 KiB", option=None)] = ""
    follow_redirects: Annotated[
        bool,
        Key(
            "follow redirects that stay on the endpoint",
            label="Follow redirects",
            hint="Only those that stay on the endpoint",
            public=True,
        ),
    ] = True
    credentials: Annotated[
        str,
        Require(_require_credentials_name),
        Typed("NAME"),
        Key(
            "name of a table in `[checks.credentials]`",
            label="Credentials",
            hint="The name of a password or client certificate that is set up on the nodes",
            public=True,
        ),
    ] = ""
    keep_connection: Annotated[
        bool,
        Key(
            "keep an idle connection to the server, to [notice a crash at once](health.md#kept-connections)",
            label="Keep a connection open",
            hint="Notices a crash at once, and uses one idle connection of the server",
            since=6,
            public=True,
        ),
    ] = True

    @property
    def single_checks(self) -> list["Check"]:
        """The checks of the parts, or this check if it has none."""
        return [part.check for part in self.parts] or [self]

    @staticmethod
    def short_form(text: str) -> dict[str, Any]:
        """Return the table for a URL, or for ``{}:PORT``."""
        return {"url": text} if "://" in text or text == "none" else {"tcp": text}

    @classmethod
    def from_keys(cls, values: dict[str, Any]) -> "Check":
        """Return the check that one key names, with the other keys as options. Raises ``BadCheck``."""
        _refuse_hidden(values)
        check = _pop_target(values)
        # A key with its default value counts as missing, so that it is allowed in every kind of check.
        options = {
            field: value
            for field, value in values.items()
            if field == "tls_key" or value != getattr(_PLAIN, field)
        }
        for field in _IN_URL:
            if field in options and getattr(check, field) not in (getattr(_PLAIN, field), options[field]):
                raise BadCheck(f"the URL already sets {_key_of(field)}; remove one of them", _key_of(field))
        requirements = options.pop("tls_key", TlsRequirements())
        if not requirements.verify:
            options["verify"] = False
        if requirements.warn_expiry_ms:
            options["warn_expiry_days"] = -(-requirements.warn_expiry_ms // _DAY_MS)  # rounded up
        return with_options(check, options)

    def to_keys(self) -> dict[str, Any]:
        """Return the URL, and the non-default options that a URL cannot express."""
        values: dict[str, Any] = {} if self.kind == "composite" else {"url": write_check(self)}
        for field in self.__struct_fields__:
            if field not in _IN_URL and getattr(self, field) != getattr(_PLAIN, field):
                values[field] = getattr(self, field)
        if self.warn_expiry_days:
            values["tls_key"] = TlsRequirements(self.verify, self.warn_expiry_days * _DAY_MS)
            values.pop("verify", None)
        return values

    def problems(self) -> Iterator[tuple[str, str]]:
        """Check the fields that depend on the kind or on each other."""
        problem = _check_problem(self)
        if problem:
            yield "", problem


class Part(Spec, frozen=True):
    """One check of a composite check."""

    check: Annotated[Check, Inline]
    must_pass: Annotated[bool, Key("the whole check fails if this part fails", public=True)] = False
    observe_only: Annotated[
        bool, Key("show the result of this part without letting it affect the check", public=True)
    ] = False

    @staticmethod
    def short_form(text: str) -> dict[str, Any]:
        """Return the table for a URL, or for ``{}:PORT``."""
        return Check.short_form(text)

    @classmethod
    def from_keys(cls, values: dict[str, Any]) -> Self:
        """Return the part; all keys but its own are those of its check. Raises ``BadCheck``."""
        own = {field: values.pop(field) for field in cls.__struct_fields__ if field in values}
        return cls(Check.from_keys(values), **own)

    def to_keys(self) -> dict[str, Any]:
        """Return its own keys and those of its check."""
        return super().to_keys() | self.check.to_keys()

    def problems(self) -> Iterator[tuple[str, str]]:
        """Check the part's check."""
        problem = find_problem(self.check)
        if problem:
            yield "", problem


NO_CHECK = Check("none", 0)
"""Nobody probes, and the endpoints count as up."""
_PLAIN = Check("tcp", 0)
"""A check whose options have their defaults."""
_IN_URL = ("grpc_service", "query_name", "query_type")
"""Options that can be set either by a key or in the URL."""


def _key_of(field: str) -> str:
    """Return the key, or the path of keys, that sets a field."""
    if field == "warn_expiry_days":
        return "tls/warn_expiry"
    return next((key.name for key in keys_of(Check).values() if key.attribute == field), field)


def _refuse_hidden(values: Mapping[str, Any]) -> None:
    """Refuse a check that a client has read without its secrets and sends back."""
    texts = (*values.values(), *(value for _, value in values.get("headers", ())))
    if HIDDEN in texts or values.get("url", "").endswith((f"/{HIDDEN}", f"?{HIDDEN}")):
        raise BadCheck(f'"{HIDDEN}" stands for a secret; read the service with a token that may change it')


def _pop_target(values: dict[str, Any]) -> Check:
    """Remove the key that says what is probed, and return its check without options. Raises ``BadCheck``."""
    targets: dict[str, str] = {
        key: values.pop(key) for key in ("url", "tcp", "dns", "udp", "grpc", "exec") if key in values
    }
    if isinstance(values.get("tls_key"), str):
        targets["tls"] = values.pop("tls_key")
    if values.pop("icmp", False):
        targets["icmp"] = "{}"
    if "parts" in values:
        targets["parts"] = ""
    if len(targets) != 1:
        wrong = f"has both {' and '.join(targets)}" if targets else "has no target"
        raise BadCheck(f"the healthcheck {wrong}", suggestion='add: url = "http://{}:80/" or tcp = "{}:5432"')
    ((key, text),) = targets.items()
    if key == "parts":
        return Check("composite", 0)
    try:
        check = read_check(text, "" if key == "url" else key)
    except BadCheck as bad:
        raise BadCheck(str(bad), key, bad.suggestion) from None
    if key not in ("url", check.kind):
        raise BadCheck(f'{key} = "{hide_path(text)}" is a check of kind {check.kind}; write it as url', key)
    return check


def read_check(text: str, kind: str = "tcp") -> Check:
    """Parse the one-line form; ``kind`` is the scheme of a text without one. Raises ``BadCheck``."""
    if text == "none":
        return NO_CHECK
    if _has_user_info(text):
        raise BadCheck(
            "a check's URL cannot contain a user or password; name them with the check's option credentials",
            suggestion="put user and password into [checks.credentials.NAME] on each node",
        )
    match = _TEXT.fullmatch(text)
    if match is None:
        raise BadCheck("this is not a check", suggestion=EXAMPLES)
    scheme = (match["scheme"] or kind).lower()
    if scheme not in SCHEMES:
        schemes = ", ".join(SCHEMES)
        raise BadCheck(f'"{scheme}" is not a supported check scheme', suggestion=f"one of: {schemes}")
    rest = match["rest"] or ""
    if rest not in ("", *_PUBLIC_PATHS):
        text = f"{text[: match.start('rest')]}/..."  # errors are logged, and the rest may be a secret
    if scheme == "exec":
        return _exec_check(text, match["host"], match["port"], rest)
    if scheme == "push":
        return _push_check(text, match["host"], match["port"], rest)
    _require_placeholder(text, match["host"], rest)
    if any(not 33 <= ord(char) <= 126 for char in rest):
        raise BadCheck(f'"{text}" contains a character that is not allowed in a URL; write it as %XX')
    read_rest = _READERS.get(scheme, _plain)
    return read_rest(scheme, _port(text, scheme, match["port"]), rest, text)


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
    if check.kind == "none":
        return "none"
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


def describe_check(check: Check, *, with_path: bool = False) -> str:
    """Write the check in one line without a secret path, for events, logs and errors.

    ``with_path`` hides only the query string. It is for previews, if their client may read the check in full.
    """
    return write_check(_with_path(check, _hide_query if with_path else _hide_unusual_path))


def describe_hosts(check: Check, fqdn: Name) -> str:
    """Return the host names that the check of a service asks for.

    The result is empty if the check sends no host name. In it, ``{}`` stands for the host name of each endpoint.
    """
    names = []
    for sent in check.single_checks:
        if any(name.lower() == "host" for name, _ in sent.headers):
            names.append("as in its Host header")  # headers may be secret
        elif has_option(sent.kind, "host"):
            names.append(sent.host or format_name(fqdn))
    return ", ".join(dict.fromkeys(names))


def _with_path(check: Check, hide: Callable[[str], str]) -> Check:
    parts = tuple(msgspec.structs.replace(part, check=_with_path(part.check, hide)) for part in check.parts)
    return msgspec.structs.replace(check, path=hide(check.path), parts=parts)


def _hide_unusual_path(path: str) -> str:
    return path if is_public_path(path) else f"/{HIDDEN}"


def _hide_query(path: str) -> str:
    return re.sub(r"(?s)\?.*", f"?{HIDDEN}", path)


def _path(check: Check) -> str:
    if check.kind in ("http", "https"):
        return quote(check.path, safe=_URL_CHARACTERS, errors="replace")
    if check.kind == "grpc" and check.grpc_service:
        return f"/{check.grpc_service}"
    if check.kind == "dns":
        name = format_name(check.query_name) if check.query_name != NO_NAME else ""
        return f"/{name}?type={type_to_text(check.query_type)}"
    return ""


def _exec_check(text: str, command: str, port: str | None, rest: str) -> Check:
    if port is not None or rest not in ("", "/") or not _COMMAND.fullmatch(command):
        raise BadCheck(f'"{text}" does not name a command', suggestion='write it like "exec://mail-queue"')
    return Check("exec", 0, command=command)


def _push_check(text: str, lease: str, port: str | None, rest: str) -> Check:
    """Parse ``push://60s``: a heartbeat counts for 60 seconds."""
    # A number without a unit would look like a port.
    if port is None and rest in ("", "/") and lease[-1:].isalpha():
        with suppress(ValueError):
            return Check("push", 0, lease_s=parse_whole_seconds(lease))
    raise BadCheck(
        f'"{text}" does not say how long a heartbeat is valid', suggestion='write it like "push://60s"'
    )


def _require_placeholder(text: str, host: str, rest: str) -> None:
    if host == "[{}]":
        raise BadCheck(f'"{text}": write {{}} without brackets, they are added for IPv6 addresses')
    if "{}" not in host:
        suggestion = text.replace(host, "{}", 1) if host else EXAMPLES
        shown = host or "nothing"
        raise BadCheck(
            f'"{text}" would probe {shown} for every endpoint: {{}} must be the host', suggestion=suggestion
        )
    if host != "{}" or "{}" in rest:
        raise BadCheck(f'"{text}": {{}} must be the entire host')


def _port(text: str, scheme: str, digits: str | None) -> int:
    if SCHEMES[scheme] in PORTLESS_KINDS:
        if digits is not None:
            raise BadCheck(f'"{text}": a check of kind {scheme} has no port')
        return 0
    if digits is None:
        if default_port := CHECK_TYPES[scheme].default_port:
            return default_port
        raise BadCheck(f'"{text}" has no port', suggestion=EXAMPLES)
    if not is_whole_number(digits) or not 1 <= int(digits) <= 65_535:
        raise BadCheck(f'"{text}": a port is a number from 1 to 65535')
    return int(digits)


def _plain(scheme: str, port: int, rest: str, text: str) -> Check:
    if rest not in ("", "/"):
        raise BadCheck(f'"{text}": a {scheme} check has no path')
    return Check(SCHEMES[scheme], port)


def _http(scheme: str, port: int, rest: str, text: str) -> Check:
    if "#" in rest:
        raise BadCheck(f'"{text}": the part after # is never sent')
    return Check(SCHEMES[scheme], port, rest if rest.startswith("/") else f"/{rest}")


def _grpc(scheme: str, port: int, rest: str, _text: str) -> Check:
    return Check("grpc", port, grpc_service=rest.removeprefix("/"), tls=scheme == "grpcs")


def _dns(_scheme: str, port: int, rest: str, text: str) -> Check:
    """Parse name and type of a dns URL (RFC 4501); without a name the query is for the service's own."""
    name, _, query = rest.removeprefix("/").partition("?")
    if query and not query.lower().startswith("type="):
        raise BadCheck(f'"{text}": a dns check looks like "dns://{{}}:53/www.example.org?type=AAAA"')
    try:
        query_name = from_text(name) if name else NO_NAME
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


def has_option(kind: str, option: str) -> bool:
    """Return whether checks of this kind have the option."""
    return option in ("kind", "port") or option in OPTIONS[kind]


def with_options(check: Check, options: Mapping[str, Any]) -> Check:
    """Return the check with these options set. Raises ``BadCheck`` with the option."""
    for option in options:
        if has_option(check.kind, option):
            continue
        key = _key_of(option)
        if check.kind == "composite":
            raise BadCheck(f"{key} can only be set in a part", key)
        if option == "min_passing":
            raise BadCheck("min_passing needs parts: add parts, or remove min_passing", key)
        raise BadCheck(f"{key} has no meaning in a check of kind {check.kind}", key)
    if "expect_body" in options:
        require_pattern(options["expect_body"])
    if "host" in options:
        options = {**options, "host": _ascii_host(options["host"])}
    changed = msgspec.structs.replace(check, **options)
    problem = find_problem(changed)
    if problem:
        raise BadCheck(problem)
    return changed


def is_header_name(text: str) -> bool:
    """Return whether a text can be the name of an HTTP header."""
    return _TOKEN.fullmatch(text) is not None


def is_secret_header(name: str) -> bool:
    """Return whether a header usually holds a secret, as ``Authorization``, ``Cookie`` and ``X-Api-Key`` do."""
    return _SECRET_HEADER.search(name.lower()) is not None


class CredentialScope(NamedTuple):
    """Which checks can use a table ``[checks.credentials.NAME]``."""

    services: tuple[str, ...]
    """Patterns of service names.

    Without them, anybody who may create a service could send a password to their own server.
    """
    header_names: tuple[str, ...]
    """The headers that they set; ``Authorization`` for a password or a token."""
    has_certificate: bool

    def problem(self, check: Check, fqdn: Name) -> str | None:
        """Return why this check of a service cannot use the credentials, or None."""
        subject = f"the credentials {check.credentials}"
        service = format_name(fqdn)
        # A dot within a label is no boundary: a\.shop.example.com is in example.com, not below shop.example.com.
        comparable = service.replace("\\.", "\\046")
        if not any(fnmatchcase(comparable, pattern) for pattern in self.services):
            return f"{subject} are not for {service}; add it to their services"
        if not self.has_certificate and check.kind not in ("http", "https"):
            return f"{subject} have no client certificate, and a {check.kind} check sends no password, token or header"
        if not self.header_names and check.kind == "http" and not check.follow_redirects:
            return f"{subject} have only a client certificate, which needs https://"
        own_names = {name.lower() for name, _ in check.headers}
        for name in self.header_names:
            if name.lower() in own_names:
                return f"{subject} set the header {name}; remove it from the check"
        return None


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


def _check_problem(check: Check) -> str | None:
    if check.kind == "composite":
        return _parts_problem(check) or _request_problem(check) or _kind_problem(check)
    if check.parts or check.min_passing:
        return "only a composite check has parts"
    if check.kind in PORTLESS_KINDS:
        if check.port:
            return f"a check of kind {check.kind} has no port"
    elif not 1 <= check.port <= 65_535:
        return "the check's port must be between 1 and 65535"
    return _request_problem(check) or _kind_problem(check)


def _request_problem(check: Check) -> str | None:
    if any(low > high or not 100 <= low <= 599 or high > 599 for low, high in check.expect_status):
        return "expect_status must have codes from 100 to 599, each range from low to high"
    texts = (check.path, check.method, check.host, *itertools.chain.from_iterable(check.headers))
    if sum(map(len, texts)) > REQUEST_HEAD_CHARACTERS_MAX:
        return f"the check's path and headers can have at most {REQUEST_HEAD_CHARACTERS_MAX // 1024} KiB"
    if re.search(r"[\r\n\x00]", "".join(texts)):
        return "the check's path, method, host and headers cannot contain line breaks"
    if not check.path.startswith("/") or "#" in check.path:
        return "the check's path must begin with / and cannot contain #"
    if check.host not in ("", ENDPOINT_HOST) and not _HOST.fullmatch(check.host):
        return f'"{check.host}" is not a host; write it like "www.example.org" or "www.example.org:8080"'
    if not _TOKEN.fullmatch(check.method):
        return f'"{check.method}" cannot be the method'
    if not all(is_header_name(name) for name, _ in check.headers):  # such a name may include its secret value
        return "the name of a header can have only letters, digits and signs such as - and _"
    return None


def _kind_problem(check: Check) -> str | None:
    if check.kind == "exec" and not _COMMAND.fullmatch(check.command):
        return "an exec check needs the name of a command"
    if check.kind != "exec" and check.command:
        return "only an exec check has a command"
    if not 0 <= check.warn_expiry_days <= 3650:
        return "warn_expiry must be between 0 and 3650 days"
    if not 1 <= check.query_type <= 65_535:
        return "the query type must be between 1 and 65535"
    if not 1 <= check.lease_s <= 86_400:
        return "the lease of heartbeats must be between 1 second and 1 day"
    if len(check.body.encode("utf-8", "replace")) > REQUEST_BODY_BYTES_MAX:
        return f"the check's body can have at most {REQUEST_BODY_BYTES_MAX // 1024} KiB"
    if check.credentials and not _COMMAND.fullmatch(check.credentials):
        return _NOT_A_CREDENTIALS_NAME
    if any(not 0 <= rcode <= 15 for rcode in check.expect_rcodes):
        return "an rcode must be between 0 and 15"
    return None


def _parts_problem(check: Check) -> str | None:
    if not 1 <= len(check.parts) <= PARTS_MAX:
        return f"a composite check must have 1 to {PARTS_MAX} parts"
    if any(part.check.kind == "composite" for part in check.parts):
        return "a composite check cannot be part of another"
    if any(part.check.kind == "none" for part in check.parts):
        return "none cannot be a part of a check"
    if any(part.check.kind == "push" for part in check.parts):
        return "heartbeats cannot be part of a composite check"
    if any(part.must_pass and part.observe_only for part in check.parts):
        return "a part that must pass cannot be for observation only"
    counted = sum(not part.observe_only for part in check.parts)
    if not 0 <= check.min_passing <= counted or not counted:
        parts = pluralize(counted, "part that counts", "parts that count")
        return f"the composite check needs {check.min_passing} of {parts}"
    if check.port:
        return "a check of kind composite has no port"
    return None
