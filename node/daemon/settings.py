"""Converts the configuration to the settings of all components.

This is where secrets are read, at start and at a reload; afterwards they are in memory only.
"""

import base64
import contextlib
import hashlib
import os
import secrets
import socket
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path

import structlog

from node.addresses import host_of, parse_url, port_of
from node.api.context import OidcSettings, Token
from node.cluster.leader_tasks import VOTE_LEASE_S_MIN, LeaderTaskSettings
from node.cluster.restore import BackupFile
from node.cluster.signing_tasks import SigningSettings
from node.config.model import Config
from node.config.nodes import is_own_address
from node.config.schema import ClusterTlsTable, NotifyTable, OidcTable, TokenTable, TsigTable
from node.config.secret import Secret, SecretError
from node.daemon.check_credentials import credential_sources
from node.daemon.dns_settings import WORKERS_DIRECTORY, DnsComponentSettings, dns_settings
from node.daemon.node_listeners import configured_listeners
from node.dns.worker.udp_workers import why_no_workers
from node.egress import EgressPolicy
from node.faults import Fault, faults
from node.metrics.statsd import StatsdSettings
from node.notify.settings import Chat, Mail, NotifierSettings, Receiver, Script, Subscription, Webhook
from node.probe.permissions import CheckPermissions
from node.probe.prober import ProberSettings
from node.push.settings import PusherSettings, TsigSecret, token_key
from node.state.command import Member, Seed
from node.state.node_tags import NodeTags
from node.tls import CertificateFiles
from node.version import version
from node.zone.keys import NO_KEYRING, Keyring
from node.zone.name import Name
from raft.identity import NodeIdentity
from raft.secret import derive_key
from raft.settings import RaftSettings, TlsFiles
from raft.tls import check_files


@dataclass(frozen=True, slots=True)
class ApiComponentSettings:
    """Settings of the HTTP API; tokens are stored as hashes."""

    listen: tuple[str, ...]
    """``ip:port`` or ``unix:path``."""
    tokens: tuple[Token, ...] = field(default=(), repr=False)
    oidc: OidcSettings | None = None
    certificate: CertificateFiles | None = None
    ca: str | None = None
    """File with the CA certificates for connections to other nodes; None for those of the system."""
    status_page: Mapping[str, Name] = field(default_factory=dict)
    """Services on the public status page, by title."""
    config_hashes: Mapping[str, str] = field(default_factory=dict)
    """Hash of the settings that must be the same on all nodes."""
    inherited: Mapping[str, socket.socket] = field(default_factory=dict, compare=False, repr=False)
    """Listening sockets from systemd or a previous process, by their text in ``listen``."""


logger = structlog.get_logger()
_MAIL_PORTS = {"starttls": 587, "implicit": 465, "none": 25}


def _api_settings(config: Config, environ: Mapping[str, str]) -> ApiComponentSettings:
    """Raises ``SecretError``."""
    api, tls = config.api, config.api.tls
    tokens = (Token(table.name, _token_sha256(table, environ), tuple(table.scopes)) for table in api.tokens)
    return ApiComponentSettings(
        listen=(config.node.api_listen, *(() if api.socket is None else (f"unix:{api.socket}",))),
        tokens=tuple(tokens),
        oidc=None if api.oidc is None else _oidc_settings(api.oidc, environ),
        certificate=None if tls is None else CertificateFiles(tls.cert, tls.key.file(environ)),
        ca=None if tls is None or tls.ca is None else str(tls.ca),
        status_page=api.status_page,
        config_hashes=config.shared_hashes,
    )


def _token_sha256(table: TokenTable, environ: Mapping[str, str]) -> str:
    if table.token is not None:
        return hashlib.sha256(table.token.read(environ)).hexdigest()
    assert table.sha256 is not None  # validated
    return table.sha256


def _oidc_settings(table: OidcTable, environ: Mapping[str, str]) -> OidcSettings:
    roles = tuple((each.claim, each.value, tuple(each.scopes)) for each in table.roles)
    secret = table.client_secret.read_text(environ)
    return OidcSettings(table.issuer, table.client_id, secret, table.request_scope, table.user_claim, roles)


def notifier_settings(config: Config, environ: Mapping[str, str]) -> NotifierSettings:
    """Return the settings of the notifier; a receiver whose secret is unreadable is left to other nodes."""
    receivers = {}
    for table in config.notify:
        try:
            receivers[table.name] = receiver_of(table, environ)
        except SecretError as error:
            logger.warning("notification.secret_unreadable", receiver=table.name, detail=str(error))
            _report_secret(f"the receiver {table.name}", error)
    return NotifierSettings(config.cluster.name, receivers)


def receiver_of(table: NotifyTable, environ: Mapping[str, str]) -> Receiver:
    """Return the receiver with its secrets. Raises ``SecretError``."""
    subscription = Subscription(tuple(table.events), tuple(table.services), table.severity)
    return Receiver(table.name, _channel(table, environ), subscription)


def _channel(table: NotifyTable, environ: Mapping[str, str]) -> Webhook | Script | Mail | Chat:
    """Raises ``SecretError``."""
    if table.type == "chat":
        assert isinstance(table.url, Secret)  # validated
        return Chat(table.url.read_text(environ))
    if table.url is not None:
        return Webhook(_url(table.url, environ), None if table.secret is None else table.secret.read(environ))
    if table.argv:
        return Script(table.argv)
    assert table.server is not None  # validated: the keys depend on the type
    host, port = table.server
    return Mail(
        host,
        port or _MAIL_PORTS[table.tls],
        table.tls,
        table.sender or "",
        tuple(table.to or ()),
        table.user or "",
        table.password.read_text(environ) if table.password else "",
    )


def _url(url: str | Secret, environ: Mapping[str, str]) -> str:
    """Return a URL; only a secret one may have a query or a password."""
    if isinstance(url, str):
        return url
    text = url.read_text(environ)
    try:
        parse_url(text.partition("?")[0].partition("#")[0])
    except ValueError:
        raise SecretError(f"the secret {url} is not an http or https URL") from None
    return text


EXIT_CONFIGURATION = 3
LOOPBACK, LOOPBACK6 = "127.0.0.1", "::1"
DEV_ORPHAN_LIFE_S = 5.0
"""Development nodes free their port soon after they were killed."""
_NODE_PREFIX = "qdns_node_"


class StartError(Exception):
    """The node cannot start; the message says why and what to do, ``exit_code`` how to end."""

    def __init__(self, message: str, exit_code: int = EXIT_CONFIGURATION) -> None:
        super().__init__(message)
        self.exit_code = exit_code


@dataclass(frozen=True, slots=True)
class NodeSettings:
    """Settings of all components of a node."""

    cluster: str
    node: str
    raft: RaftSettings
    seed: Seed
    dns: DnsComponentSettings
    leader_tasks: LeaderTaskSettings
    api: ApiComponentSettings
    peer_urls: Mapping[str, str]
    configured: Mapping[str, str]
    """Raft address of each node of the configuration."""
    node_token: str | None = field(repr=False)
    """API token with which other nodes read this node's status."""
    push: PusherSettings = field(default_factory=PusherSettings, repr=False)
    notify: NotifierSettings = field(default_factory=lambda: NotifierSettings(""), repr=False)
    prober: ProberSettings = field(default_factory=ProberSettings)
    listeners: tuple[str, ...] = ()
    """``host:port`` or URL of all that the nodes of the configuration listen on."""
    statsd: StatsdSettings | None = None
    keyring: Keyring = NO_KEYRING
    signed_zones: Mapping[Name, SigningSettings] = field(default_factory=dict)
    notes: tuple[str, ...] = ()
    dev: bool = False
    restore: BackupFile | None = None
    """Backup to start an empty cluster from, instead of the seed."""
    api_url: str = ""
    """URL at which others reach the API of this node; empty in development mode."""

    @property
    def egress(self) -> EgressPolicy:
        """The one policy of all components."""
        return self.prober.permissions.egress

    @property
    def tags(self) -> NodeTags:
        """Data that Raft connections carry to the other nodes."""
        restore_format = 0 if self.restore is None else self.restore.header.state_format
        # With a secret, every node derives the same token.
        token = self.node_token if self.raft.secret is None else None
        return NodeTags(
            version(),
            restore_format=restore_format,
            api_token=token or "",
            secret_id=self.keyring.secret_id,
            api_url=self.api_url,
        )


@dataclass(frozen=True, slots=True)
class DevSettings:
    """Development mode: one node on loopback. Port 0 takes any free port."""

    data_dir: Path | None
    dns_port: int = 9000
    api_port: int = 7380
    with_demo: bool = False


@contextlib.contextmanager
def _start_errors() -> Iterator[None]:
    """Raise ``StartError`` for an unreadable secret."""
    try:
        yield
    except SecretError as error:
        raise StartError(str(error)) from None


@_start_errors()
def node_settings(config: Config, environ: Mapping[str, str] = os.environ) -> NodeSettings:
    """Return the settings of a configured node.

    Raises ``StartError`` for unusable secrets and ``raft.errors.RaftError`` for unusable certificates.
    """
    health, raft, statsd = config.service_defaults, config.raft, config.statsd
    found = reloaded(config, environ)
    tls = None if config.cluster.tls is None else tls_files(config.cluster.tls, environ)
    if tls is not None:
        check_files(tls, NodeIdentity(config.cluster.name, config.node.name, config.node.role))
    members = {each.name: each.raft for each in config.nodes}
    return NodeSettings(
        cluster=config.cluster.name,
        node=config.node.name,
        raft=RaftSettings(
            node=config.node.name,
            members=members,
            replicas=frozenset(each.name for each in config.nodes if each.role == "replica"),
            bind=config.node.bind,
            cluster=config.cluster.name,
            data_dir=config.data_dir,
            secret=found.cluster_secret,
            tls=tls,
            snapshot_entries=raft.snapshot_every,
            address_hints=config.node_addresses(),
        ),
        seed=config.seed(),
        dns=found.dns,
        leader_tasks=LeaderTaskSettings(
            vote_lease_s=max(VOTE_LEASE_S_MIN, (3 * health.interval_ms + health.timeout_ms) / 1000)
        ),
        api=found.api,
        api_url=config.node.api,
        configured=members,
        peer_urls={each.name: each.api for each in config.nodes if each.name != config.node.name},
        node_token=_node_token(config.cluster.name, found.cluster_secret),
        push=found.push,
        notify=found.notify,
        prober=ProberSettings(
            ca_file=config.checks.ca_file,
            exec_checks={name: tuple(each.argv) for name, each in config.checks.exec.items()},
            credentials=credential_sources(config.checks.credentials, environ),
            permissions=CheckPermissions(
                EgressPolicy(config.egress.allow, config.egress.deny),
                {name: table.networks for name, table in config.checks.credentials.items()},
                {name: table.networks for name, table in config.checks.exec.items()},
            ),
            share_percent=config.egress.probe_share,
            references=tuple(config.checks.references),
        ),
        listeners=configured_listeners(config),
        statsd=None
        if statsd is None
        else StatsdSettings(host_of(statsd.server), port_of(statsd.server), statsd.prefix, statsd.tags),
        keyring=_keyring(config, environ),
        signed_zones={
            zone: SigningSettings(table.algorithm, table.nsec3, table.parent_servers)
            for zone, table in config.signed_zones.items()
        },
        notes=config.notes,
    )


def _keyring(config: Config, environ: Mapping[str, str]) -> Keyring:
    """Return the keys of this node for signed zones. Raises ``SecretError``."""
    references = config.encryption.secret
    try:
        return Keyring(*(each.read(environ) for each in references))
    except ValueError as error:
        raise SecretError(f"the secret {' or '.join(map(str, references))} cannot be used: {error}") from None


def dev_settings(settings: DevSettings, seed_demo: Seed | None = None) -> NodeSettings:
    """Return the settings of development mode: one node, with its data in memory by default."""
    node = "dev"
    member = Member(node, raft=f"{LOOPBACK}:0", api=f"http://{LOOPBACK}:{settings.api_port}")
    seed = Seed((member,), *((seed_demo.zones, seed_demo.services) if seed_demo else ()))
    has_ipv6 = is_own_address(LOOPBACK6)
    return NodeSettings(
        cluster="dev",
        node=node,
        raft=RaftSettings(
            node=node,
            members={node: f"{LOOPBACK}:0"},
            bind=f"{LOOPBACK}:0",
            cluster="dev",
            data_dir=settings.data_dir,
            secret=None,
        ),
        seed=seed,
        dns=_dev_dns(settings, node, has_ipv6=has_ipv6),
        leader_tasks=LeaderTaskSettings(),
        api=ApiComponentSettings((f"{LOOPBACK}:{settings.api_port}",)),
        peer_urls={},
        configured={},
        node_token=None,
        notify=NotifierSettings("dev"),
        keyring=Keyring(_dev_secret(settings.data_dir)),
        notes=() if has_ipv6 else (f"this machine has no {LOOPBACK6}: DNS is answered on {LOOPBACK} only",),
        dev=True,
    )


def _dev_secret(data_dir: Path | None) -> bytes:
    """Return a new secret for signed zones, or the one in the data directory. Raises ``OSError``."""
    if data_dir is None:
        return secrets.token_bytes(32)
    path = data_dir / "encryption-secret"
    if not path.exists():
        data_dir.mkdir(0o700, parents=True, exist_ok=True)
        path.touch(0o600)
        path.write_text(secrets.token_hex(32))
    return path.read_bytes()


def _dev_dns(settings: DevSettings, node: str, *, has_ipv6: bool) -> DnsComponentSettings:
    folder = settings.data_dir
    listen = (f"{LOOPBACK}:{settings.dns_port}", f"[{LOOPBACK6}]:{settings.dns_port}")
    no_workers_reason = why_no_workers()
    return DnsComponentSettings(
        listen if has_ipv6 else listen[:1],
        node,
        udp_workers=0 if no_workers_reason else 1,
        no_workers_reason=no_workers_reason,
        directory=None if folder is None else folder / WORKERS_DIRECTORY,
        orphan_life_s=DEV_ORPHAN_LIFE_S,
        cookie_master=secrets.token_bytes(32),
    )


def tls_files(tls: ClusterTlsTable, environ: Mapping[str, str]) -> TlsFiles:
    """Return the certificate files for Raft connections. Raises ``SecretError``."""
    return TlsFiles(tls.ca, tls.cert, tls.key.file(environ), tls.revoked)


@dataclass(frozen=True, slots=True)
class Reloaded:
    """Settings that can change while a node runs, and the cluster's secret, which cannot."""

    dns: DnsComponentSettings
    api: ApiComponentSettings
    push: PusherSettings
    notify: NotifierSettings
    cluster_secret: bytes | None = field(repr=False)


def _report_secret(owner: str, error: SecretError) -> None:
    faults.begin(Fault("secret_unreadable", "warning", f"it cannot use {owner}: {error}"), owner)


@_start_errors()
def reloaded(config: Config, environ: Mapping[str, str] = os.environ) -> Reloaded:
    """Read all secrets of a configuration. Raises ``StartError``."""
    secret = None if config.cluster.secret is None else config.cluster.secret.read(environ)
    faults.end_all("secret_unreadable")
    keys = {}
    for key in config.tsig:
        try:
            keys[key.name] = tsig_secret(key, environ)
        except SecretError as error:  # a push target that needs it reports an error
            logger.warning("tsig.unreadable", key=key.name, detail=str(error))
            _report_secret(f"the TSIG key {key.name}", error)
    tokens = {}
    for target in config.targets:
        try:
            if target.name in config.push_tokens:
                tokens[token_key(target)] = config.push_tokens[target.name].read_text(environ)
        except SecretError as error:
            logger.warning("push.token_unreadable", target=target.name, detail=str(error))
            _report_secret(f"the push target {target.name}", error)
    return Reloaded(
        dns_settings(config, keys, secret, environ),
        _api_settings(config, environ),
        PusherSettings(tsig=keys, tokens=tokens),
        notifier_settings(config, environ),
        secret,
    )


def tsig_secret(table: TsigTable, environ: Mapping[str, str]) -> TsigSecret:
    """Return the secret of a TSIG key. Raises ``SecretError``."""
    return TsigSecret(table.algorithm, base64.b64encode(table.secret.read_base64(environ)).decode())


def _node_token(cluster: str, secret: bytes | None) -> str:
    """Derive the API token of nodes; it is sent in requests, so it must not reveal the secret."""
    if secret is None:
        return f"{_NODE_PREFIX}{secrets.token_hex(32)}"
    return _NODE_PREFIX + derive_key(secret, f"node api token {cluster}").hex()
