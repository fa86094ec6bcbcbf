"""Request bodies of /v1. Checks that depend on the State happen when the command is applied."""

from collections.abc import Callable, Iterator, Mapping
from typing import Annotated, Any, Literal

import msgspec
from msgspec import Meta, field

from node.addresses import CHARACTERS_MAX as API_URL_CHARACTERS_MAX
from node.addresses import parse_api_url
from node.api.request_body import Body
from node.health.check import (
    HIDDEN,
    OPTIONS,
    composite_check,
    has_option,
    read_check,
    require_pattern,
    with_options,
)
from node.health.combinations import with_priorities_by_order
from node.health.flap_damping import Failback, FlapLimit
from node.health.service import (
    FALLBACKS_MAX,
    PARTS_MAX,
    PORTLESS_KINDS,
    TAGS_MAX,
    Check,
    CheckKind,
    Endpoint,
    Part,
    Service,
    WhenDown,
    canonical_address,
)
from node.health.verdict import Rule, read_rule, rule_problem
from node.state.leases import LEASE_S_MAX
from node.text import PATTERN_CHARACTERS_MAX
from node.validation import Parse, Require
from node.zone.name import Name, from_text, plain
from node.zone.rrset import RDATAS_MAX, TTL_MAX, type_from_text, type_to_text


class CheckBody(Body):
    """A health check; ``node.health.check`` defines the options of each kind."""

    kind: CheckKind
    port: Annotated[int, Meta(ge=0, le=65_535, description="not for icmp, exec, composite and push")] = 0
    path: str = "/"
    method: str = "GET"
    host: str = ""
    expect_status: list[Annotated[list[int], Meta(min_length=2, max_length=2)]] = field(
        default_factory=lambda: [[200, 399]]
    )
    expect_body: Annotated[str, Require(require_pattern)] = ""
    headers: dict[str, str] = field(default_factory=dict)
    verify: bool = True
    send: str = ""
    expect: str = ""
    warn_expiry_days: int = 0
    query_name: Annotated[
        str,
        Parse(lambda text: plain(from_text(text)) if text else ""),
        Meta(description="empty: the service's own name"),
    ] = ""
    query_type: Annotated[str, Parse(lambda text: type_to_text(type_from_text(text)))] = "A"
    expect_rcodes: list[int] = field(default_factory=lambda: [0])
    tls: Annotated[bool, Meta(description="whether grpc goes over TLS")] = False
    grpc_service: str = ""
    command: Annotated[str, Meta(description="name of a command of every node's own configuration (exec)")] = ""
    parts: Annotated[list["PartBody"], Meta(max_length=PARTS_MAX)] = field(default_factory=list)
    body: Annotated[str, Meta(description="content of the HTTP request")] = ""
    follow_redirects: Annotated[bool, Meta(description="follow redirects that stay on the endpoint")] = False
    credentials: Annotated[
        str, Meta(description="name of a password, token or client certificate in every node's configuration")
    ] = ""
    lease_s: Annotated[int, Meta(description="how long a heartbeat counts (push)")] = 60
    min_passing: Annotated[
        int, Meta(description="how many parts of a composite check must be good; 0: all")
    ] = 0

    def problems(self) -> Iterator[tuple[str, str]]:
        """Return the options that this kind of check does not have, and what else is wrong."""
        if not self.port and self.kind not in PORTLESS_KINDS:
            yield "port", "is required"
        usual = CheckBody(kind=self.kind)
        for key in CheckBody.__struct_fields__:
            if not has_option(self.kind, key) and getattr(self, key) != getattr(usual, key):
                yield key, f"has no meaning in a check of kind {self.kind}"
        if HIDDEN in (
            self.path[1:],
            self.expect_body,
            self.body,
            self.send,
            self.expect,
            *self.headers.values(),
        ):
            yield "", f'"{HIDDEN}" stands for a secret; read the service with a token that may change it'
        try:
            self.check()
        except ValueError as error:
            yield "", str(error)

    def check(self) -> Check:
        """Return the check. Raises ``ValueError``."""
        if self.kind == "composite":
            return composite_check([part.part() for part in self.parts], self.min_passing)
        options = {key: _OF_BODY.get(key, _same)(getattr(self, key)) for key in OPTIONS[self.kind]}
        return with_options(Check(self.kind, self.port), options)


class PartBody(CheckBody):
    """One check of a composite one."""

    must_pass: bool = False
    observe_only: bool = False

    def part(self) -> Part:
        """Return the part."""
        return Part(self.check(), self.must_pass, self.observe_only)


def _same(value: Any) -> Any:
    return value


_OF_BODY: Mapping[str, Callable[[Any], Any]] = {
    "expect_status": lambda value: tuple((low, high) for low, high in value),
    "headers": lambda value: tuple(value.items()),
    "query_name": lambda value: from_text(value) if value else Name(b""),
    "query_type": type_from_text,
    "expect_rcodes": tuple,
}


CheckForm = Annotated[str, Require(read_check)] | CheckBody
"""A check in one line, or key by key."""


def parse_check(form: CheckForm) -> Check:
    """Return the check of a body."""
    return read_check(form) if isinstance(form, str) else form.check()


def _require_rule(rule: Rule) -> None:
    sentence = rule_problem(rule)
    if sentence:
        raise ValueError(sentence)


RuleForm = Annotated[str | int, Require(read_rule)] | Annotated[Rule, Require(_require_rule)]
"""A rule in short, such as ``any``, 2 or ``40%``, or key by key."""


def parse_rule(form: RuleForm) -> Rule:
    """Return the rule of a body."""
    return form if isinstance(form, Rule) else read_rule(form)


COMMENT_CHARACTERS_MAX = 255
OPERATIONS_MAX = 1_000
EXPIRES_S_MAX = 10 * 365 * 86_400
_ExpirySeconds = Annotated[int, Meta(ge=1, le=EXPIRES_S_MAX)]
_LeaseSeconds = Annotated[int, Meta(ge=1, le=LEASE_S_MAX)]


class LogBody(Body):
    """The log level of a node."""

    level: Literal["debug", "info", "warning", "error"]


class RecordsBody(Body):
    """A change of the records with this zone, name, type and data."""

    zone: str = ""
    name: Annotated[str, Meta(max_length=PATTERN_CHARACTERS_MAX, description="pattern with * and ?")] = ""
    type: str = ""
    data: Annotated[str, Meta(description="only RRsets with this record", examples=["192.0.2.80"])] = ""
    new_data: Annotated[str, Meta(description="replaces the record", examples=["192.0.2.81"])] = ""
    new_ttl: Annotated[int, Meta(ge=0, le=TTL_MAX)] | None = None
    plan: Annotated[str, Meta(description="refuse if the changes are not those of this plan")] = ""

    def problems(self) -> Iterator[tuple[str, str]]:
        """Refuse a change of everything, or of nothing."""
        if not (self.zone or self.name or self.type or self.data):
            yield "data", "select records by zone, name, type or data"
        elif self.new_data and not self.data:
            yield "data", "enter the record to replace"
        elif not self.new_data and self.new_ttl is None:
            yield "new_data", "enter new data or a new TTL"


class UndoBody(Body):
    """Undo of a log entry."""

    plan: Annotated[str, Meta(description="refuse if the changes are not those of this plan")] = ""


class ZoneBody(Body):
    """A zone's settings; names may leave out the final dot."""

    nameservers: Annotated[list[str], Meta(examples=[["ns1.example.com", "ns2.example.com"]])] = field(
        default_factory=list
    )
    contact: Annotated[str | None, Meta(description="mailbox of the SOA, as a name or an e-mail address")] = (
        None
    )
    default_ttl: int | None = None
    negative_ttl: int | None = None
    refresh_s: int | None = None
    retry_s: int | None = None
    expire_s: int | None = None
    template: Annotated[
        str,
        Meta(description="zone whose records and settings a new zone gets, except for those that are given"),
    ] = ""
    serial_policy: Annotated[
        Literal["increment", "unixtime", "date", "keep"] | None,
        Meta(description="how serials are chosen; omitted: unchanged"),
    ] = None

    def problems(self) -> Iterator[tuple[str, str]]:
        """Require name servers."""
        if not self.nameservers and not self.template:
            yield "nameservers", "enter at least one name server, or a template"


ApiUrl = Annotated[
    str,
    Meta(max_length=API_URL_CHARACTERS_MAX),
    Parse(lambda text: parse_api_url(text, None) if text else ""),
]
"""URL of a node's API; empty if other nodes cannot reach it."""


class NodeBody(Body):
    """Addresses of a node."""

    raft: Annotated[
        str, Meta(examples=["192.0.2.4:7300"], description="HOST:PORT of Raft, as the other nodes reach it")
    ]
    api: Annotated[
        ApiUrl | None,
        Meta(examples=["https://192.0.2.4:7380"], description="URL of its API: scheme, host and port"),
    ] = None
    site: Annotated[str, Meta(max_length=63)] | None = None
    role: Annotated[Literal["voter", "replica"], Meta(description="a replica serves and never votes")] = "voter"


class Operation(Body):
    """One write of ``/v1`` in a batch."""

    method: Literal["PUT", "PATCH", "DELETE", "POST"]
    path: Annotated[
        str, Meta(min_length=1, max_length=2_048, examples=["/v1/zones/example.org/rrsets/www.example.org/A"])
    ]
    body: Annotated[dict[str, Any] | None, Meta(description="as in a single request")] = None
    if_match: Annotated[str, Meta(max_length=32, description="as the header If-Match")] | None = None
    if_none_match: Annotated[Literal["*"] | None, Meta(description="as the header If-None-Match")] = None


class BatchBody(Body):
    """Writes that are applied together, in this order, or not at all."""

    operations: Annotated[list[Operation], Meta(min_length=1, max_length=OPERATIONS_MAX)]


class TokenBody(Body):
    """An API token: hash of a secret that the client has created, and scopes."""

    sha256: Annotated[
        str,
        Meta(
            pattern="^[0-9a-f]{64}$",
            description="of the whole secret in hexadecimal; the secret itself is never sent",
            examples=["9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08"],
        ),
    ]
    scopes: Annotated[
        list[str], Meta(min_length=1, max_length=16, examples=[["records:write zone=example.org"]])
    ]
    expires_in_s: Annotated[
        _ExpirySeconds | None, Meta(description="seconds until it expires; omitted: never")
    ] = None


class UserBody(Body):
    """A user; what is omitted stays as it is."""

    scopes: Annotated[list[str], Meta(min_length=1, max_length=16, examples=[["write"]])] | None = None
    password_hash: (
        Annotated[
            str,
            Meta(max_length=120, description="Argon2id, as qdns makes it; empty: no log-in with a password"),
        ]
        | None
    ) = None


class ReceiverBody(Body):
    """A notification receiver, with the keys of ``[[notify]]`` in cluster.toml."""

    type: Literal["webhook", "chat", "mail"]
    events: Annotated[list[str], Meta(description="patterns of event names", examples=[["service.*"]])] = field(
        default_factory=lambda: ["*"]
    )
    services: Annotated[list[str], Meta(description="patterns of service names; empty: all")] = field(
        default_factory=list
    )
    severity: Annotated[str, Meta(description="minimum: info, warning or critical")] = "warning"
    url: Annotated[str | None, Meta(description="of a webhook or chat service; never shown again")] = None
    secret: Annotated[str | None, Meta(description="that signs webhook requests")] = None
    server: Annotated[str | None, Meta(examples=["mail.example.net:587"])] = None
    tls: str = "starttls"
    user: str | None = None
    password: str | None = None
    sender: str | None = None
    to: list[str] | None = None


class PushBody(Body):
    """A push target, with the keys of ``[[push]]`` in cluster.toml."""

    type: Annotated[str, Meta(examples=["rfc2136"])]
    zones: Annotated[list[str], Meta(min_length=1)]
    server: Annotated[str | None, Meta(description="for rfc2136", examples=["192.0.2.53:53"])] = None
    url: str | None = None
    token: Annotated[
        str | None, Meta(description="of the service; never shown again. Omitted: the present one stays")
    ] = None
    tsig: Annotated[str | None, Meta(description="name of a TSIG key")] = None
    records: str = "services"
    apex_ns: Annotated[bool, Meta(description="with all records: also the NS records of the apex")] = False
    ownership: str = "addresses"
    fence: bool = False
    min_interval: Annotated[str, Meta(examples=["5s"])] = "0s"
    max_withdrawal: Annotated[str, Meta(examples=["50%"])] = "50%"


class TsigBody(Body):
    """A TSIG key, with the keys of ``[[tsig]]`` in cluster.toml."""

    secret: Annotated[str, Meta(description="in base64")]
    algorithm: str = "hmac-sha256"
    grant: Annotated[
        list[str],
        Meta(description="updates that it may send", examples=[["_acme-challenge.**.example.com TXT"]]),
    ] = field(default_factory=list)
    transfer: Annotated[bool, Meta(description="whether it may transfer all zones")] = False


class ReplaceBody(Body):
    """New addresses of a node that starts with an empty data directory."""

    raft: Annotated[str | None, Meta(examples=["192.0.2.4:7300"])] = None
    api: ApiUrl | None = None


class RRsetBody(Body):
    """All records of one name and type, in zone file text.

    A name in the data is absolute if it contains a dot; others lie in the zone. A text without quotes is one string.
    """

    rdatas: Annotated[
        list[str], Meta(min_length=1, max_length=RDATAS_MAX, examples=[["192.0.2.1", "192.0.2.2"]])
    ]
    ttl: Annotated[int | None, Meta(description="seconds; omitted: the zone's default")] = None
    comment: Annotated[str, Meta(max_length=COMMENT_CHARACTERS_MAX)] = ""
    disabled: bool = False
    lease_s: Annotated[
        _LeaseSeconds | None, Meta(description="removed after so many seconds unless renewed")
    ] = None


class RRsetPatch(Body):
    """Records to add to an RRset and to remove from it."""

    add: Annotated[list[str], Meta(max_length=RDATAS_MAX)] = field(default_factory=list)
    remove: Annotated[list[str], Meta(max_length=RDATAS_MAX)] = field(default_factory=list)
    ttl: int | None = None
    lease_s: Annotated[
        _LeaseSeconds | None,
        Meta(description="each added record is removed after so many seconds unless added again"),
    ] = None


class EndpointSettings(Body):
    """Settings of an endpoint."""

    name: str = ""
    priority: Annotated[
        int | None,
        Meta(description="1 is the best. Omitted: 1, but in active-standby mode the order of the endpoints"),
    ] = None
    weight: int = 1
    probe_from: list[str] = field(default_factory=list)
    probe_address: Annotated[str, Parse(lambda text: canonical_address(text) if text else "")] = ""
    site: Annotated[str, Meta(max_length=63)] = ""
    tags: Annotated[list[str], Meta(max_length=TAGS_MAX, examples=[["rack7"]])] = field(default_factory=list)

    def endpoint(self, address: str, default_priority: int = 1) -> Endpoint:
        """Return the endpoint with this canonical address."""
        priority = default_priority if self.priority is None else self.priority
        return msgspec.convert(
            msgspec.structs.asdict(self) | {"address": address, "priority": priority}, Endpoint
        )


class EndpointBody(EndpointSettings, kw_only=True):
    """One endpoint of a service."""

    address: Annotated[str, Parse(canonical_address)]


class ServiceBody(Body):
    """A service: its check, its endpoints and the rules for publishing them."""

    check: Annotated[CheckForm, Meta(examples=["http://{}:80/health"])]
    endpoints: Annotated[
        list[Annotated[str, Parse(canonical_address)] | EndpointBody],
        Meta(max_length=256, examples=[["192.0.2.10", "192.0.2.11"]]),
    ] = field(default_factory=list)
    zone: str | None = None
    ttl: int = 5
    interval_ms: int = 2000
    timeout_ms: int = 1000
    recheck_ms: int = 500
    rise: int = 2
    fall: int = 3
    fail_open_percent: Annotated[
        int, Meta(description="with a smaller share of endpoints up, all are kept in DNS; 0 for never")
    ] = 50
    mode: Literal["active-active", "active-standby"] = "active-active"
    rule: Annotated[RuleForm, Meta(examples=["any", 2, "40%"])] = "majority"
    when_down: Annotated[
        WhenDown,
        Meta(description="answer if all endpoints are down; auto: fallback if given, else fail-open decides"),
    ] = "auto"
    fallback: Annotated[list[Annotated[str, Parse(canonical_address)]], Meta(max_length=FALLBACKS_MAX)] = field(
        default_factory=list
    )
    min_up: int = 0
    max_answers: int = 0
    flap_limit: FlapLimit | None = None
    failback: Annotated[
        Literal["auto", "after", "manual"],
        Meta(description="when a recovered endpoint is published again"),
    ] = "auto"
    failback_after_ms: int = 0
    ttl_min: Annotated[
        int, Meta(description="the ttl while an endpoint is undecided, down or changing; 0: always ttl")
    ] = 0
    selection: Annotated[
        Literal["all", "weighted", "weighted-one", "sticky", "site", "nearest"],
        Meta(description="which of the published addresses one answer holds"),
    ] = "all"
    separate_families: Annotated[bool, Meta(description="whether A and AAAA have separate decisions")] = False

    def service(self, fqdn: Name, zone: Name) -> Service:
        """Return the service."""
        shared = {key: getattr(self, key) for key in Service.__struct_fields__ if hasattr(self, key)}
        shared |= {
            "fqdn": fqdn,
            "zone": zone,
            "check": parse_check(self.check),
            "endpoints": tuple(
                Endpoint(each) if isinstance(each, str) else each.endpoint(each.address)
                for each in self.endpoints
            ),
            "rule": parse_rule(self.rule),
            "when_down": "fallback" if self.fallback and self.when_down == "auto" else self.when_down,
            "fallback": tuple(self.fallback),
            "failback": Failback(self.failback, self.failback_after_ms),
        }
        service = Service(**shared)
        if any(not isinstance(entry, str) and entry.priority is not None for entry in self.endpoints):
            return service
        return with_priorities_by_order(service)
