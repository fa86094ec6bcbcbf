"""Adds secrets and TSIG keys to the table [dns].

A new option needs no change here: the code that uses it reads ``settings.table``.
"""

import base64
import secrets
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace

from node.certificates.files import CertificateFiles
from node.config.fields import Allowed
from node.config.model import Config, Node
from node.config.schema import DnsTable, RateLimitTable, TsigTable
from node.config.tsig import TsigSecret
from node.dns.access import Access
from node.dns.query_types import RespondSettings
from node.dns.rate_limit import LimiterSettings
from node.dns.server.notify import NotifySettings
from node.dns.sockets import read_address
from node.dns.tsig import SharedKey
from node.dns.worker.policy import Policy
from node.util.addresses import Network, host_of
from node.util.replica_secret import replica_secret
from node.zone.name import Name, from_text
from raft.secret import derive_key


@dataclass(frozen=True, slots=True)
class DnsComponentSettings:
    """The table [dns] of a node, with the secrets that were read for it."""

    node: Node
    respond: RespondSettings = field(default_factory=RespondSettings)
    cookie_master: bytes | None = field(default=None, repr=False)
    """Key from which cookie secrets are derived if ``respond`` has none; None: no cookies."""
    tls: CertificateFiles | None = None
    notify: NotifySettings = field(default_factory=NotifySettings)

    @property
    def table(self) -> DnsTable:
        """The options, as the file has them."""
        return self.respond.table

    @property
    def serve_stale_for_s(self) -> float | None:
        """Seconds for which a node without a majority answers; None: no limit."""
        limit_ms = self.table.serve_stale_for
        return None if limit_ms is None else limit_ms / 1000

    @property
    def policy(self) -> Policy:
        """The settings that are sent to the worker processes."""
        respond = self.respond
        return Policy(
            _limiter(self.table.rate_limit),
            respond.cookie_secrets,
            self.cookie_master,
            respond.require_cookies,
            tuple(respond.forward_for),
            self.table.client_subnet,
            self.table.nsid,
        )


def _limiter(table: RateLimitTable | None) -> LimiterSettings | None:
    if table is None:
        return None
    return LimiterSettings(
        responses_per_s=table.responses_per_second,
        slip=table.slip,
        ipv4_prefix=table.ipv4_prefix,
        ipv6_prefix=table.ipv6_prefix,
        exempt=tuple(table.exempt),
    )


def dns_settings(
    config: Config, keys: Mapping[str, TsigSecret], secret: bytes | None, environ: Mapping[str, str]
) -> DnsComponentSettings:
    """Read the secrets of [dns]. ``keys`` are the readable TSIG keys, ``secret`` is that of the cluster.

    Raises ``SecretError``.
    """
    table = config.dns
    references = table.cookie_secret if table.cookies else ()
    cookie_secrets = tuple(reference.read_cookie_secret(environ) for reference in references)
    tls = None
    if table.tls is not None:
        tls = CertificateFiles(table.tls.cert, table.tls.key.file(environ), table.tls.transfer_ca)
    settings = DnsComponentSettings(
        config.node,
        RespondSettings(table, cookie_secrets, access=_access(table)),
        _cookie_master(config, secret),
        tls,
        _notify(config),
    )
    return with_tsig_keys(settings, keys, config.tsig)


def with_tsig_keys(
    settings: DnsComponentSettings, keys: Mapping[str, TsigSecret], tables: Iterable[TsigTable]
) -> DnsComponentSettings:
    """Add TSIG keys with what they permit."""
    access = settings.respond.access
    updates = dict(access.updates)
    transfer_keys = set(access.transfer_keys)
    for table in tables:
        if table.name not in keys:  # its secret is unreadable
            continue
        if table.grant:
            updates[from_text(table.name)] = tuple(table.grant)
        if table.transfer:
            transfer_keys.add(from_text(table.name))
    access = replace(access, updates=updates, transfer_keys=frozenset(transfer_keys))
    added = {from_text(name): _key(name, secret) for name, secret in keys.items()}
    respond = replace(settings.respond, keys={**settings.respond.keys, **added}, access=access)
    return replace(settings, respond=respond)


def with_secondaries(
    settings: DnsComponentSettings, secondaries: Sequence[tuple[str, str]]
) -> DnsComponentSettings:
    """Set the secondaries of all zones: each has ``ip:port``, and the name of a TSIG key or an empty text."""
    keys = settings.respond.keys
    keys_by_address = {
        read_address(address): keys[from_text(key)]
        for address, key in secondaries
        if key and from_text(key) in keys
    }
    also = tuple(address for address, _ in secondaries)
    return replace(settings, notify=replace(settings.notify, also=also, keys=keys_by_address))


def _key(name: str, secret: TsigSecret) -> SharedKey:
    return SharedKey(from_text(name), from_text(secret.algorithm), base64.b64decode(secret.secret))


def _access(dns: DnsTable) -> Access:
    update = dns.allow_update
    return Access(
        update_keys=None if update is None or _is_open(update, keys=True) else _key_names(update),
        update_networks=None if update is None or _is_open(update, keys=False) else _networks(update),
        transfer_keys=_key_names(dns.allow_transfer),
        transfer_networks=_networks(dns.allow_transfer),
        transfers_need_tls=dns.tls is not None and dns.tls.transfer_ca is not None,
    )


def _is_open(entries: Iterable[Allowed], *, keys: bool) -> bool:
    """Return whether a non-empty list has no entry for keys (or for addresses), so that any is allowed."""
    return bool(entries) and not any(bool(entry.key) == keys for entry in entries)


def _key_names(entries: Iterable[Allowed]) -> frozenset[Name]:
    return frozenset(from_text(entry.key) for entry in entries if entry.key)


def _networks(entries: Iterable[Allowed]) -> tuple[Network, ...]:
    return tuple(entry.network for entry in entries if entry.network is not None)


def _cookie_master(config: Config, secret: bytes | None) -> bytes | None:
    """Derive the master key for cookies from the cluster's secret. Without a secret, use a random key."""
    if not config.dns.cookies or config.dns.cookie_secret:
        return None
    if secret is None:
        return secrets.token_bytes(32)
    return derive_key(replica_secret(secret), f"dns cookies {config.cluster.name}")


def _notify(config: Config) -> NotifySettings:
    own_addresses: set[str] = set()
    for node in config.nodes:
        own_addresses.update(map(host_of, (node.raft, *node.dns)))
    for addresses in config.node_addresses().values():
        own_addresses.update(addresses)
    listen = tuple(map(read_address, config.node.dns))
    return NotifySettings(listen=listen, own_addresses=frozenset(own_addresses))
