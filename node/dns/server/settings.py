"""Converts the configuration to the settings of the DNS server."""

import base64
import os
import secrets
import socket
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Literal

from node.addresses import Network, host_of
from node.cluster import leader_contact
from node.config.fields import Allowed
from node.config.model import Config
from node.config.schema import TsigTable
from node.config.tsig import TsigSecret
from node.dns.access import LOOPBACK, Access
from node.dns.query_types import RespondSettings
from node.dns.rate_limit import LimiterSettings
from node.dns.server.forwarder import ForwardSettings
from node.dns.server.notify import NotifySettings
from node.dns.sockets import read_address
from node.dns.table import layout
from node.dns.tsig import Key
from node.dns.worker.policy import Policy
from node.dns.worker.udp_workers import why_no_workers
from node.tls import CertificateFiles
from node.zone.name import Name, from_text
from raft.secret import derive_key

WORKERS_DIRECTORY = "udp_workers"
"""Directory in the data directory for the sockets of UDP workers."""
ORPHAN_LIFE_S = 86_400.0
"""UDP workers keep answering this long after the main process has died, unless ``serve_stale_for`` is shorter."""
DEFAULT_LIMITER = LimiterSettings(responses_per_s=50, exempt=LOOPBACK)


@dataclass(frozen=True, slots=True)
class DnsComponentSettings:
    """Settings of the DNS server, UDP workers, NOTIFY and forwarding."""

    listen: tuple[str, ...]
    identity: str
    """For NSID and ``id.server`` queries, if ``respond.show_node``."""
    respond: RespondSettings = field(default_factory=RespondSettings)
    cookie_master: bytes | None = field(default=None, repr=False)
    """Key from which cookie secrets are derived if ``respond`` has none; None: no cookies."""
    tls_listen: tuple[str, ...] = ()
    tls: CertificateFiles | None = None
    limiter: LimiterSettings | None = DEFAULT_LIMITER
    notify: NotifySettings = field(default_factory=NotifySettings)
    forward: ForwardSettings | None = None
    serve_stale_for_s: float | None = None
    """How long to answer without a majority; None: no limit."""
    contact_file: Path | None = None
    """File with the time of the last contact with a leader; None: it is not kept across restarts."""
    udp_workers: int = 0
    """Number of worker processes; 0: the main process answers UDP."""
    no_workers_reason: str = ""
    """Why there are no workers, although the configuration asks for them."""
    directory: Path | None = None
    """Directory of the workers' sockets; None: a temporary one, and workers end with the main process."""
    orphan_life_s: float = ORPHAN_LIFE_S
    """How long workers answer without the main process."""
    node: str = ""
    """Name of this node; its site decides about some answers."""
    inherited: Mapping[tuple[str, str], socket.socket] = field(default_factory=dict, compare=False)
    """Listening sockets from systemd or a previous process, by kind and address."""

    @property
    def policy(self) -> Policy:
        """Settings that UDP workers need for clients."""
        respond = self.respond
        return Policy(
            self.limiter,
            respond.cookie_secrets,
            self.cookie_master,
            respond.require_cookies,
            respond.forward_for,
            respond.client_subnet,
        )


def dns_settings(
    config: Config, keys: Mapping[str, TsigSecret], secret: bytes | None, environ: Mapping[str, str]
) -> DnsComponentSettings:
    """Return the DNS settings; ``keys`` are the readable TSIG keys.

    Raises ``SecretError``.
    """
    dns, node = config.dns, config.node
    limit = dns.rate_limit
    stale_s = None if dns.serve_stale_for is None else dns.serve_stale_for / 1000
    no_workers_reason = "" if dns.udp_workers == 0 else why_no_workers()
    settings = DnsComponentSettings(
        listen=node.dns,
        identity=dns.nsid or node.name,
        node=node.name,
        respond=RespondSettings(
            udp_payload_bytes=dns.udp_payload,
            version=dns.version,
            client_subnet=dns.client_subnet,
            show_node=bool(dns.nsid),
            cookie_secrets=tuple(each.read_cookie_secret(environ) for each in dns.cookie_secret if dns.cookies),
            access=_access(config),
            forward_for=tuple(dns.forward_for) if dns.forward else (),
        ),
        cookie_master=_cookie_master(config, secret),
        tls_listen=node.dns_tls,
        tls=None
        if dns.tls is None
        else CertificateFiles(dns.tls.cert, dns.tls.key.file(environ), dns.tls.transfer_ca),
        limiter=None
        if limit is None
        else LimiterSettings(
            responses_per_s=limit.responses_per_second,
            slip=limit.slip,
            ipv4_prefix=limit.ipv4_prefix,
            ipv6_prefix=limit.ipv6_prefix,
            exempt=tuple(limit.exempt),
        ),
        notify=_notify(config, keys),
        forward=ForwardSettings(tuple(dns.forward)) if dns.forward else None,
        udp_workers=0 if no_workers_reason else _udp_workers(dns.udp_workers),
        no_workers_reason=no_workers_reason,
        directory=config.data_dir / WORKERS_DIRECTORY,
        serve_stale_for_s=stale_s,
        contact_file=config.data_dir / leader_contact.FILE_NAME,
        orphan_life_s=min(ORPHAN_LIFE_S, stale_s or ORPHAN_LIFE_S),
    )
    return with_tsig_keys(settings, keys, config.tsig)


def with_tsig_keys(
    settings: DnsComponentSettings, keys: Mapping[str, TsigSecret], tables: Iterable[TsigTable]
) -> DnsComponentSettings:
    """Add TSIG keys with what they permit."""
    access, tables = settings.respond.access, [each for each in tables if each.name in keys]
    access = replace(
        access,
        updates={
            **access.updates,
            **{from_text(each.name): tuple(each.grant) for each in tables if each.grant},
        },
        transfer_keys=access.transfer_keys | {from_text(each.name) for each in tables if each.transfer},
    )
    known = {from_text(name): _key(name, each) for name, each in keys.items()}
    respond = replace(settings.respond, keys={**settings.respond.keys, **known}, access=access)
    return replace(settings, respond=respond)


def _key(name: str, secret: TsigSecret) -> Key:
    return Key(from_text(name), from_text(secret.algorithm), base64.b64decode(secret.secret))


def _udp_workers(wanted: int | Literal["auto"]) -> int:
    return min(len(os.sched_getaffinity(0)), layout.READERS_MAX - 1) if wanted == "auto" else wanted


def _access(config: Config) -> Access:
    dns = config.dns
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
    return bool(entries) and not any(bool(each.key) == keys for each in entries)


def _key_names(entries: Iterable[Allowed]) -> frozenset[Name]:
    return frozenset(from_text(each.key) for each in entries if each.key)


def _networks(entries: Iterable[Allowed]) -> tuple[Network, ...]:
    return tuple(each.network for each in entries if each.network is not None)


def _cookie_master(config: Config, secret: bytes | None) -> bytes | None:
    """Derive the key from the cluster's secret; without one, each node has its own."""
    if not config.dns.cookies or config.dns.cookie_secret:
        return None
    if secret is None:
        return secrets.token_bytes(32)
    return derive_key(secret, f"dns cookies {config.cluster.name}")


def _notify(config: Config, keys: Mapping[str, TsigSecret]) -> NotifySettings:
    also = config.dns.also_notify
    signed = {read_address(each.address): _key(each.key, keys[each.key]) for each in also if each.key in keys}
    own = {host_of(node.raft) for node in config.nodes}
    own |= {address for addresses in config.node_addresses().values() for address in addresses}
    own |= {host_of(listen) for node in config.nodes for listen in node.dns}
    return NotifySettings(also=tuple(each.address for each in also), own_addresses=frozenset(own), keys=signed)
