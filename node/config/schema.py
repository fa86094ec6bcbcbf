"""Tables of cluster.toml, and their JSON Schema.

``rules`` has the rules between keys. Defaults have the form of the file, so that they can be shown.
"""

import json
from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, Annotated, Any, Literal, TypeAlias
from urllib.parse import urlsplit

import msgspec
from msgspec import Meta, field

from node.addresses import parse_server, parse_url
from node.config.check_tables import CheckTable, ShortCheck
from node.config.errors import did_you_mean
from node.config.fields import (
    AllowedEntry,
    ApiAddress,
    ApiUrl,
    BindAddress,
    ClientNetwork,
    Contact,
    Count,
    DomainName,
    DurationMs,
    FailbackText,
    FilePath,
    FlapLimitTable,
    GrantEntry,
    HostPort,
    HttpsUrl,
    IpAddress,
    KeyFile,
    KeyName,
    Label,
    ListenAddress,
    NetworkEntry,
    NodeAddress,
    NoFlapLimit,
    Off,
    Percent,
    ScopeText,
    SecondaryEntry,
    SecretText,
    ServerAddress,
    StatsdPrefix,
    Table,
    Ttl,
    WebhookUrl,
    Word,
    default_text,
)
from node.health.check import CredentialScope
from node.health.service import ENDPOINTS_MAX, FALLBACKS_MAX, TAGS_MAX, WhenDown, canonical_address
from node.health.verdict import Rule, read_rule
from node.logs import LogFormat, LogLevel
from node.state.notification import NAMES, Severity, matches
from node.state.target_types import TARGET_TYPES, TargetType
from node.validation import Listed, Parse, Require
from node.zone.catalog import read_pattern
from node.zone.class_map import canonical_network

if TYPE_CHECKING:  # the type after parsing
    RuleText: TypeAlias = Rule
else:
    RuleText = Annotated[str | int, Parse(read_rule)]

EVENTS_MAX = 64


def _event(text: str) -> None:
    """Check that a pattern matches at least one event name."""
    if not any(matches((text,), name) for name in NAMES):
        raise ValueError(f'there is no event "{text}"; {did_you_mean(text, NAMES)}')


def _pattern(text: str) -> str:
    if not text or not text.isprintable() or " " in text:
        raise ValueError(f'{text!r} is not a pattern for service names; write "*.example.com"')
    return text.rstrip(".").lower()


def _mailbox(text: str) -> None:
    local, at, domain = text.rpartition("@")
    if not (local and at and domain and text.isascii() and text.isprintable()) or any(
        c in text for c in ' ,;<>"'
    ):
        raise ValueError(f'{text!r} is not a mail address; write "dns@example.net"')


def _mail_server(text: str) -> tuple[str, int]:
    """Parse ``mail.example.net``, ``mail.example.net:587`` or ``[2001:db8::1]:25``; port 0 is the usual one."""
    parts = urlsplit(parse_url(f"http://{text}"))
    if "/" in text:
        raise ValueError(f'{text!r} is not a server address; write "mail.example.net:587"')
    return parts.hostname or "", parts.port or 0


EventPattern = Annotated[str, Require(_event)]
ServicePattern = Annotated[str, Parse(_pattern)]
Mailbox = Annotated[str, Require(_mailbox)]
if TYPE_CHECKING:
    MailServer: TypeAlias = tuple[str, int]
else:
    MailServer = Annotated[str, Parse(_mail_server)]


def _type_problems(table: "NotifyTable | PushTable", keys: Mapping[str, str]) -> Iterator[tuple[str, str]]:
    """Check the keys that depend on the type; ``keys`` has those of each type, and the required ones end in ``!``."""
    what = f'a {"push" if isinstance(table, PushTable) else "receiver"} of type "{table.type}"'
    for word in keys[table.type].split():
        key = word.rstrip("!")
        if key != word and getattr(table, key) is None:
            yield "", f'{what} needs the key "{key}", for example {key} = {_EXAMPLES[key]}'
    own = keys[table.type].replace("!", "").split()
    defaults = {each.name: each.default for each in msgspec.structs.fields(table)}
    for key in dict.fromkeys(" ".join(keys.values()).replace("!", "").split()):
        if key not in own and getattr(table, key) != defaults[key]:
            yield key, f'{what} does not support the key "{key}"; its own keys: {", ".join(own)}'


_EXAMPLES = {
    "argv": '["/usr/local/bin/tell"]',
    "sender": '"dns@example.net"',
    "server": '"192.0.2.53"',
    "to": '["ops@example.net"]',
    "token": '"file:/etc/quorumdns/secrets/NAME"',
    "url": '"https://dns.example.net"',
}
_RECEIVER_KEYS = {
    "webhook": "url! secret",
    "chat": "url!",
    "script": "argv!",
    "mail": "server! sender! to! tls user password",
}


class NotifyTable(Table):
    """[[notify]]: a receiver of notifications."""

    name: Word
    type: Literal["webhook", "chat", "script", "mail"]
    events: Annotated[list[EventPattern], Listed, Meta(min_length=1, max_length=EVENTS_MAX)] = default_text(
        ["*"]
    )
    services: Annotated[list[ServicePattern], Listed, Meta(max_length=EVENTS_MAX)] = field(default_factory=list)
    severity: Severity = "warning"
    url: WebhookUrl | None = None
    secret: SecretText | None = None
    argv: Annotated[list[Annotated[str, Meta(min_length=1)]], Meta(min_length=1, max_length=64)] | None = None
    server: MailServer | None = None
    tls: Literal["starttls", "implicit", "none"] = "starttls"
    user: str | None = None
    password: SecretText | None = None
    sender: Mailbox | None = None
    to: Annotated[list[Mailbox], Listed, Meta(min_length=1, max_length=32)] | None = None

    def problems(self) -> Iterator[tuple[str, str]]:
        """Check the keys that depend on each other."""
        yield from _type_problems(self, _RECEIVER_KEYS)
        if self.type == "chat" and isinstance(self.url, str):
            yield "url", 'the URL of a chat service is secret; keep it in a file: "file:/path"'
        if (self.user is None) != (self.password is None):
            yield "", "set both user and password"


class ClusterTlsTable(Table):
    """``tls`` of [cluster]: certificates between nodes; ``{node}`` is the node's name."""

    ca: FilePath
    cert: FilePath
    key: KeyFile
    revoked: FilePath | None = None


class ClusterTable(Table):
    """[cluster]: settings of all nodes."""

    name: Word = "cluster"
    secret: SecretText | None = None
    tls: ClusterTlsTable | None = None


class NodeTable(Table):
    """[[nodes]]: one member of the cluster."""

    name: Word
    raft: NodeAddress
    api: ApiAddress | None = None
    site: Label = ""
    bind: BindAddress | None = None
    role: Literal["voter", "replica"] = "voter"


class RaftTable(Table):
    """[raft]: the replicated log."""

    data_dir: FilePath | None = None
    snapshot_every: Annotated[int, Meta(ge=100, le=10_000_000)] = 20_000


class CertificateTable(Table):
    """A certificate and its key."""

    cert: FilePath
    key: KeyFile


class DnsTlsTable(CertificateTable):
    """``tls`` of [dns]: PEM files, read again when they change."""

    transfer_ca: FilePath | None = None


class RateLimitTable(Table):
    """``rate_limit`` of [dns]: limit for UDP responses to a network without cookies."""

    responses_per_second: Annotated[int, Meta(ge=1, le=1_000_000)] = 50
    slip: Annotated[int, Meta(ge=0, le=100)] = 2
    ipv4_prefix: Annotated[int, Meta(ge=1, le=32)] = 24
    ipv6_prefix: Annotated[int, Meta(ge=1, le=128)] = 56
    exempt: Annotated[list[NetworkEntry], Listed] = default_text(["127.0.0.0/8", "::1"])


_PRIVATE = ["127.0.0.0/8", "10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "::1", "fc00::/7"]


class DnsTable(Table):
    """[dns]: the DNS server."""

    listen: Annotated[list[ListenAddress], Listed] | None = None
    tls_listen: Annotated[list[ListenAddress], Listed] = field(default_factory=list)
    tls: DnsTlsTable | None = None
    default_ttl: Ttl = 5
    udp_payload: Annotated[int, Meta(ge=512, le=4096)] = 1232
    nsid: Label = "{node}"
    version: Label = ""
    client_subnet: bool = False
    cookies: bool = True
    cookie_secret: Annotated[list[SecretText], Listed, Meta(max_length=3)] = field(default_factory=list)
    rate_limit: Off | RateLimitTable = default_text({})
    allow_transfer: Annotated[list[AllowedEntry], Listed] = default_text(["127.0.0.0/8", "::1"])
    allow_update: Annotated[list[AllowedEntry], Listed] | None = None
    also_notify: Annotated[list[SecondaryEntry], Listed, Meta(max_length=256)] = field(default_factory=list)
    serve_stale_for: DurationMs | None = None
    udp_workers: Annotated[int, Meta(ge=0, le=64)] | Literal["auto"] = "auto"
    forward: Annotated[list[ServerAddress], Listed, Meta(max_length=8)] = field(default_factory=list)
    forward_for: Annotated[list[ClientNetwork], Listed] = default_text(_PRIVATE)


class EncryptionTable(Table):
    """[encryption]: secrets that encrypt other secrets in the replicated data."""

    secret: Annotated[list[SecretText], Listed, Meta(max_length=3)] = field(default_factory=list)


class ZoneDnssecTable(Table):
    """``dnssec`` of a zone; ``true`` is short for an empty table."""

    nsec3: bool = False
    algorithm: Literal["p256", "ed25519"] = "p256"
    parent_servers: Annotated[list[ServerAddress], Listed, Meta(max_length=16)] = field(default_factory=list)


if TYPE_CHECKING:
    IsSigned: TypeAlias = None
else:
    IsSigned = Annotated[bool, Parse(lambda value: ZoneDnssecTable() if value else None)]


class ZoneTable(Table):
    """[[zones]]: a zone that an empty cluster is seeded with."""

    name: DomainName
    nameservers: Annotated[list[DomainName], Meta(min_length=1, max_length=32)] | None = None
    contact: Contact | None = None
    default_ttl: Ttl | None = None
    negative_ttl: Ttl | None = None
    records: str | None = None
    file: FilePath | None = None
    dnssec: IsSigned | ZoneDnssecTable = default_text(False)
    primary: Annotated[list[Annotated[str, Require(parse_server)]], Listed] = field(default_factory=list)
    tsig: KeyName | None = None
    tls: str | None = None
    catalog: bool = False

    def problems(self) -> Iterator[tuple[str, str]]:
        """Check that the records are in one place."""
        if self.records is not None and self.file is not None:
            yield "file", "use either records or file, not both"
        for key in ("nameservers", "contact", "default_ttl", "negative_ttl", "records", "file", "dnssec"):
            if self.primary and getattr(self, key) is not None:
                yield key, f"a secondary zone gets all its records from the primary; remove {key}"
        for key in ("tsig", "tls", "catalog"):
            if getattr(self, key) and not self.primary:
                yield key, f'{key} is for a secondary zone; add primary = "192.0.2.53"'

    @classmethod
    def completed(cls, data: Mapping[str, Any]) -> Mapping[str, Any]:
        """Append the zone to name servers and contacts without a dot, as the API does."""
        if not isinstance(data.get("name"), str):
            return data

        def complete(host: object) -> object:
            is_short = isinstance(host, str) and host and not set(".@") & set(host)
            return f"{host}.{data['name'].lstrip('.')}" if is_short else host

        servers = data.get("nameservers")
        hosts = {"nameservers": [complete(each) for each in servers]} if isinstance(servers, list) else {}
        return {**data, **hosts} | ({"contact": complete(data["contact"])} if "contact" in data else {})


ZonePattern = Annotated[str, Parse(read_pattern)]


class CatalogTable(Table):
    """[[catalogs]]: a catalog zone, which tells secondaries which zones to serve."""

    name: DomainName
    zones: Annotated[list[ZonePattern], Listed] = default_text(["*"])
    group: dict[ZonePattern, str] = field(default_factory=dict)
    secondaries: Annotated[list[ServerAddress], Listed] = field(default_factory=list)


class HealthTable(Table):
    """[health]: defaults of services."""

    interval: DurationMs = default_text("2s")
    timeout: DurationMs = default_text("1s")
    recheck: DurationMs = default_text("500ms")
    rise: Count = 2
    fall: Count = 3
    fail_open: Percent = default_text("50%")
    rule: RuleText = default_text("majority")
    flap_limit: FlapLimitTable | None = None
    failback: FailbackText = default_text("auto")


class EndpointTable(Table):
    """An endpoint; a string is short for ``address``."""

    address: IpAddress
    name: Label = ""
    priority: Annotated[int, Meta(ge=1, le=1000)] | None = None
    weight: Annotated[int, Meta(ge=0, lt=2**20)] = 1
    probe_from: Annotated[list[Word], Listed] = field(default_factory=list)
    probe_address: Annotated[str, Parse(lambda text: text and canonical_address(text))] = ""
    site: Label = ""
    tags: Annotated[list[Word], Listed, Meta(max_length=TAGS_MAX)] = field(default_factory=list)


if TYPE_CHECKING:
    ShortEndpoint: TypeAlias = EndpointTable
else:
    ShortEndpoint = Annotated[str, Parse(lambda text: EndpointTable(address=canonical_address(text)))]


class ServiceTable(Table, kw_only=True):
    """[[services]]: a name with health-checked addresses."""

    fqdn: DomainName
    zone: DomainName | None = None
    ttl: Ttl | None = None
    mode: Literal["active-active", "active-standby"] = "active-active"
    interval: DurationMs | None = None
    timeout: DurationMs | None = None
    recheck: DurationMs | None = None
    rise: Count | None = None
    fall: Count | None = None
    fail_open: Percent | None = None
    rule: RuleText | None = None
    min_voters: Annotated[int, Meta(ge=0, le=99)] = 0
    when_down: WhenDown = "auto"
    fallback: Annotated[list[IpAddress], Listed, Meta(max_length=FALLBACKS_MAX)] = field(default_factory=list)
    min_up: Annotated[int, Meta(ge=0, le=ENDPOINTS_MAX)] = 0
    max_answers: Annotated[int, Meta(ge=0, le=ENDPOINTS_MAX)] = 0
    flap_limit: NoFlapLimit | FlapLimitTable | None = None
    failback: FailbackText | None = None
    ttl_min: Annotated[int, Meta(ge=0, le=604_800)] = 0
    separate_families: bool = False
    selection: Literal["all", "weighted", "weighted-one", "sticky", "site", "nearest"] = "all"
    healthcheck: ShortCheck | CheckTable
    endpoints: list[ShortEndpoint | EndpointTable]


class ExecTable(Table):
    """[checks.exec.NAME]: a command for exec checks; exit code 0 is up, the first line of output is the evidence."""

    argv: Annotated[list[Annotated[str, Meta(min_length=1)]], Meta(min_length=1, max_length=64)]
    networks: Annotated[list[NetworkEntry], Listed] = field(default_factory=list)


class CredentialsTable(Table):
    """[checks.credentials.NAME]: a password, token or client certificate for checks."""

    services: Annotated[list[ServicePattern], Listed, Meta(min_length=1, max_length=EVENTS_MAX)]
    user: Annotated[str, Meta(pattern=r"^[^:]+$")] | None = None
    password: SecretText | None = None
    token: SecretText | None = None
    cert: FilePath | None = None
    key: KeyFile | None = None
    networks: Annotated[list[NetworkEntry], Listed] = field(default_factory=list)

    def problems(self) -> Iterator[tuple[str, str]]:
        """Check the keys that depend on each other."""
        if (self.user is None) != (self.password is None):
            yield "", "set both user and password"
        elif (self.cert is None) != (self.key is None):
            yield "", "set both cert and key"
        elif self.password is not None and self.token is not None:
            yield "token", "use either password or token, not both"
        elif self.password is None and self.token is None and self.cert is None:
            yield "", "set user and password, or token, or cert and key"

    def scope(self) -> CredentialScope:
        """Return what decides which checks can use them."""
        has_authorization = self.password is not None or self.token is not None
        return CredentialScope(tuple(self.services), has_authorization, self.cert is not None)


class ChecksTable(Table):
    """[checks]: settings for probes from this machine, never replicated."""

    ca_file: FilePath | None = None
    references: Annotated[list[ServerAddress], Listed, Meta(max_length=16)] = field(default_factory=list)
    exec: dict[Word, ExecTable] = field(default_factory=dict)
    credentials: dict[Word, CredentialsTable] = field(default_factory=dict)


class EgressTable(Table):
    """[egress]: where clients without the scope admin can make this node connect to."""

    allow: Annotated[list[NetworkEntry], Listed] = field(default_factory=list)
    deny: Annotated[list[NetworkEntry], Listed] = field(default_factory=list)
    probe_share: Percent = default_text("10%")

    def problems(self) -> Iterator[tuple[str, str]]:
        """Check the keys that depend on each other."""
        for network in self.deny:
            if network in self.allow:
                yield "deny", f"{network} is also in allow; remove one of them"
        if not self.probe_share:
            yield "probe_share", "probe_share must be at least 1%"


_PUSH_KEYS = dict.fromkeys(TARGET_TYPES, "token! url") | {
    "rfc2136": "server! tsig fence",
    "powerdns": "url! token!",
}


class PushTable(Table, kw_only=True):
    """[[push]]: a name server or DNS API that receives our records."""

    name: Word | None = None
    type: TargetType
    server: ServerAddress | None = None
    url: ApiUrl | None = None
    token: SecretText | None = None
    zones: Annotated[list[DomainName], Listed, Meta(min_length=1)]
    records: Literal["services", "all"] = "services"
    apex_ns: bool = False
    ownership: Literal["addresses", "name"] = "addresses"
    tsig: KeyName | None = None
    fence: bool = False
    min_interval: DurationMs = default_text("0s")
    max_withdrawal: Percent = default_text("50%")

    def problems(self) -> Iterator[tuple[str, str]]:
        """Check the keys that depend on others."""
        yield from _type_problems(self, _PUSH_KEYS)
        if self.apex_ns and self.records != "all":
            yield "apex_ns", 'apex_ns has no effect without records = "all" (--all-records)'


class TsigTable(Table, kw_only=True):
    """[[tsig]]: a TSIG key."""

    name: KeyName
    algorithm: Literal["hmac-sha1", "hmac-sha224", "hmac-sha256", "hmac-sha384", "hmac-sha512"] = "hmac-sha256"
    secret: SecretText
    grant: Annotated[list[GrantEntry], Listed] = field(default_factory=list)
    transfer: bool = False


class TokenTable(Table):
    """[[api.tokens]]: a token for the HTTP API."""

    name: Word
    token: SecretText | None = None
    sha256: Annotated[str, Meta(pattern=r"^[0-9a-fA-F]{64}$")] | None = None
    scopes: Annotated[list[ScopeText], Listed, Meta(min_length=1)] = default_text(["admin"])

    def problems(self) -> Iterator[tuple[str, str]]:
        """Check the keys that depend on each other."""
        if (self.token is None) == (self.sha256 is None):
            yield "", "set either token or sha256"


class OidcRoleTable(Table):
    """[[api.oidc.roles]]: scopes for users with a claim."""

    value: str
    scopes: Annotated[list[ScopeText], Listed, Meta(min_length=1)]
    claim: str = "groups"


class OidcTable(Table):
    """[api.oidc]: log-in at an OpenID Connect provider."""

    issuer: HttpsUrl
    client_id: str
    client_secret: SecretText
    roles: Annotated[list[OidcRoleTable], Meta(min_length=1)]
    user_claim: str = "preferred_username"
    request_scope: str = "openid profile email"


class ApiTlsTable(CertificateTable):
    """``tls`` of [api]: PEM files, read again when they change; ``{node}`` is the node's name.

    ``ca`` verifies the API certificates of the nodes; by default the system's CA certificates do.
    """

    ca: FilePath | None = None


class ApiTable(Table):
    """[api]: the HTTP API."""

    listen: ListenAddress | None = None
    socket: FilePath | None = None
    tls: ApiTlsTable | None = None
    tokens: list[TokenTable] = field(default_factory=list)
    oidc: OidcTable | None = None
    status_page: dict[str, DomainName] = field(default_factory=dict)


class ClassTable(Table):
    """[[classes]]: clients that get the same answers."""

    name: Word
    networks: Annotated[list[Annotated[str, Parse(canonical_network)]], Listed] = field(default_factory=list)
    sites: Annotated[list[Word], Listed] = field(default_factory=list)


class StatsdTable(Table):
    """[statsd]: a StatsD server, which gets metrics with the names of rrdnsd."""

    server: HostPort
    prefix: StatsdPrefix = ""
    tags: Literal["none", "datadog"] = "none"


class LogTable(Table):
    """[log]: the log of the program."""

    level: LogLevel = "info"
    format: LogFormat = "auto"


class Root(Table):
    """The whole file."""

    cluster: ClusterTable = default_text({})
    nodes: list[NodeTable] = field(default_factory=list)
    raft: RaftTable = default_text({})
    dns: DnsTable = default_text({})
    encryption: EncryptionTable = default_text({})
    zones: list[ZoneTable] = field(default_factory=list)
    catalogs: list[CatalogTable] = field(default_factory=list)
    health: HealthTable = default_text({})
    checks: ChecksTable = default_text({})
    egress: EgressTable = default_text({})
    services: list[ServiceTable] = field(default_factory=list)
    classes: list[ClassTable] = field(default_factory=list)
    push: list[PushTable] = field(default_factory=list)
    tsig: list[TsigTable] = field(default_factory=list)
    api: ApiTable = default_text({})
    notify: list[NotifyTable] = field(default_factory=list)
    statsd: StatsdTable | None = None
    log: LogTable = default_text({})


DIALECT = "https://json-schema.org/draft/2020-12/schema"


def config_schema() -> dict[str, Any]:
    """Return the JSON Schema of cluster.toml."""
    schema = json.loads(json.dumps(msgspec.json.schema(Root)), object_hook=_allow_text)
    return {"$schema": DIALECT, **schema, "title": "cluster.toml"}


def _allow_text(schema: dict[str, Any]) -> dict[str, Any]:
    """Allow a string for each list that accepts one; msgspec cannot express that."""
    is_listed = (Listed.extra_json_schema or {}).items() <= schema.items()
    return {**schema, "type": ["array", "string"]} if is_listed else schema
