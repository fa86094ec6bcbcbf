"""Notification receivers, TSIG keys and tokens of push targets that the cluster holds.

Receivers and keys are tables as in cluster.toml, encrypted together with their secrets. Each node decrypts them and adds
them to the settings from its file. An entry of the file has priority over one of the cluster with the same name.
The secondaries of ``also_notify`` come from the cluster alone.
"""

import asyncio
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any, TypeVar

import msgspec
import structlog

from node.api.http.body_data import read_data
from node.api.http.problem_details import Problem, invalid_body
from node.api.oidc_client import secret_problem
from node.certificates.client import client_context
from node.cluster.cluster import Cluster
from node.config.schema import NotifyTable, TsigTable
from node.config.secret import Secret, SecretError
from node.config.tsig import TsigSecret, tsig_secret
from node.dns.server.component import DnsComponent
from node.dns.server.settings import DnsComponentSettings, with_secondaries, with_tsig_keys
from node.notify.chat import service_name
from node.notify.notifier import Notifier
from node.notify.settings import Chat, NotifierSettings, Receiver, receiver_of
from node.push.pusher import Pusher
from node.push.settings import PusherSettings, token_key
from node.responses.tsig import TsigTestResult
from node.state.apply.push_targets import TARGET
from node.state.apply.sealed_tables import ABOUT_CHARACTERS_MAX, SEALED_KINDS
from node.state.apply.settings import OIDC, OIDC_SECRET, SETTINGS
from node.state.kinds import Kind
from node.state.model.command import format_of
from node.state.model.command_types import SealedKind, SealedTable, Target, purpose
from node.state.model.settings_types import ClusterSettings
from node.state.state import State
from node.util.fields import keys_of
from node.zone.dnssec.keys import CannotDecrypt
from node.zone.name import ROOT, Name, plain

T = TypeVar("T", TsigTable, NotifyTable, Target)
_SECRET_KEYS: Mapping[type[Any], tuple[str, ...]] = {
    NotifyTable: ("url", "secret", "password"),
    TsigTable: ("secret",),
    Target: (),  # reading drops its token
}
"""Keys that hold a reference in cluster.toml, and the secret itself here."""
_PLACEHOLDER = "credential:value"
_KEYRING_HINT = 'generate a secret with openssl rand -hex 32, then set on all nodes: [encryption] secret = "file:secrets/encryption"'
_SECRET_FAULTS = {
    "tsig": ("/secret", "the secret is not base64"),
    "webhook": ("/url", "this is not an http or https URL"),
    "chat": ("/url", "this URL does not belong to a supported service; see docs/monitoring.md"),
}
_FOLLOWED_KINDS: tuple[Kind[Any], ...] = (*SEALED_KINDS.values(), TARGET, SETTINGS, OIDC, OIDC_SECRET)
TESTED_SERVERS_MAX = 64
logger = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class TsigKey:
    """A TSIG key without its secret. ``grant`` has the updates that it may send, as in cluster.toml."""

    name: str
    algorithm: str
    grant: tuple[str, ...]
    transfer: bool


@dataclass(frozen=True, slots=True)
class FileTables:
    """The settings from the file of this node, to which the tables of the cluster are added."""

    dns: DnsComponentSettings
    push: PusherSettings
    notify: NotifierSettings


class ClusterTables:
    """Keeps the settings of DNS, pushes and notifications up to date with the cluster's tables."""

    def __init__(
        self, own: FileTables, cluster: Cluster, dns: DnsComponent, pusher: Pusher, notifier: Notifier
    ) -> None:
        self._own = own
        """Settings from the file of this node."""
        self._cluster = cluster
        self._dns = dns
        self._pusher = pusher
        self._notifier = notifier
        self._seen = State()
        """The State whose tables are in use."""
        self._keys = own.push.tsig
        self.unreadable: dict[tuple[str, str], str] = {}
        """Tables and settings that this node cannot use, and why."""

    def reload(self, own: FileTables) -> None:
        """Use other settings from the file."""
        self._own = own
        self._apply()

    def state_changed(self) -> None:
        """Use the tables of the newest State."""
        state = self._cluster.state
        # The State is immutable, so a table that did not change is the same object.
        if any(kind.rows(state) is not kind.rows(self._seen) for kind in _FOLLOWED_KINDS):
            self._apply()

    def _apply(self) -> None:
        own, self._seen = self._own, self._cluster.state
        receivers: dict[str, Receiver] = {}
        keys: dict[str, TsigSecret] = {}
        tokens: dict[tuple[str, str, str], str] = {}
        tables: list[TsigTable] = []
        unreadable: dict[tuple[str, str], str] = {}
        sealed_tables: dict[tuple[SealedKind, str], SealedTable] = {}
        for sealed_kind, kind in SEALED_KINDS.items():
            sealed_tables |= {(sealed_kind, name): row.spec for name, row in kind.rows(self._seen).items()}
        for key, sealed in sorted(sealed_tables.items()):
            if self.is_in_file(*key):  # the file has priority
                continue
            try:
                match self._decrypt(sealed):
                    case TsigTable() as table:
                        keys[table.name] = tsig_secret(table, {})
                        tables.append(table)
                    case NotifyTable() as table:
                        receivers[table.name] = receiver_of(table, {})
                    case token:
                        tokens[token_key(self._cluster.state.targets[sealed.name].spec)] = token
            except (CannotDecrypt, SecretError, Problem) as error:
                unreadable[key] = str(error)
                if key not in self.unreadable:  # log it once, not after every change
                    logger.warning("cluster_table.unreadable", kind=key[0], name=key[1], detail=str(error))
        secondaries = (SETTINGS.get(self._seen) or ClusterSettings()).secondaries
        for address, key_name in secondaries:
            if key_name and key_name not in keys and key_name not in own.push.tsig:
                unreadable["setting", "also_notify"] = (
                    f"it lacks the TSIG key {key_name}, so NOTIFY to {address} is unsigned"
                )
        if problem := secret_problem(self._seen, self._cluster.keyring):
            unreadable["setting", "oidc"] = problem
        self.unreadable = unreadable
        self._dns.reload(with_secondaries(with_tsig_keys(own.dns, keys, tables), secondaries))
        push = replace(own.push, tsig={**keys, **own.push.tsig}, tokens={**tokens, **own.push.tokens})
        self._keys = push.tsig
        self._pusher.reload(push)
        self._notifier.reload(replace(own.notify, receivers={**receivers, **own.notify.receivers}))

    def _decrypt(self, sealed: SealedTable) -> TsigTable | NotifyTable | str:
        """Return a table, or the token of a push target. Raises ``CannotDecrypt`` and ``Problem``."""
        keyring = self._cluster.keyring
        if sealed.kind != "push":
            plaintext = keyring.decrypt(purpose(sealed.kind, sealed.name), sealed.sealed)
            return _read_sealed(sealed.kind, msgspec.json.decode(plaintext))
        target = TARGET.find(self._cluster.state, sealed.name)
        if target is None:
            raise CannotDecrypt("there is no such push target")
        return keyring.decrypt(_purpose_of_token(target), sealed.sealed).decode()

    def is_in_file(self, kind: SealedKind, name: str) -> bool:
        """Return whether the configuration of this node has such a table."""
        own = {
            "receiver": self._own.notify.receivers,
            "tsig": self._own.push.tsig,
            "push": {target for target, _, _ in self._own.push.tokens},
        }
        return name in own[kind]

    def tsig_keys(self) -> tuple[TsigKey, ...]:
        """Return all TSIG keys that this node knows, by name and without secrets."""
        respond = self._dns.settings.respond
        access = respond.access
        keys = (
            TsigKey(
                plain(name),
                plain(key.algorithm),
                tuple(map(str, access.updates.get(name, ()))),
                name in access.transfer_keys,
            )
            for name, key in respond.keys.items()
        )
        return tuple(sorted(keys, key=lambda key: key.name))

    async def test_tsig(self, name: str) -> list[TsigTestResult]:
        """Send a signed query to the push targets and primaries that use a key. Raises ``Problem``."""
        from node.push.rfc2136 import Rfc2136  # noqa: PLC0415 - few nodes need its memory
        from node.push.rfc2136_errors import explain_failure  # noqa: PLC0415

        key, servers = self._keys.get(name), _servers_with_key(self._cluster.state, name)
        if key is None:
            raise Problem("not_found", f"this node has no usable TSIG key {name[:80]}", "qdns tsig list")
        if not servers:
            hint = "test it from its client: dig -k KEY-FILE @NODE ZONE SOA"
            raise Problem("conflict", f"no push target or secondary zone uses the key {name}", hint)

        async def ask(server: str, tls_name: str) -> TsigTestResult:
            zone = servers[server, tls_name]
            try:
                tls = await asyncio.to_thread(client_context, self._own.dns.tls) if tls_name else None
                await Rfc2136(server, name, key).test_key(zone, tls, tls_name)
            except Exception as error:
                return TsigTestResult(server, ok=False, detail=str(explain_failure(error, server, zone)))
            return TsigTestResult(server, ok=True, detail=f"{server} accepts the key")

        return await asyncio.gather(
            *(ask(server, tls_name) for server, tls_name in sorted(servers)[:TESTED_SERVERS_MAX])
        )

    def seal(self, kind: SealedKind, data: Mapping[str, Any]) -> SealedTable:
        """Validate a table with its secrets and encrypt it. Raises ``Problem``."""
        table = _read_sealed(kind, data)
        try:
            about = _describe(table)
        except SecretError:
            raise invalid_body([_SECRET_FAULTS[data.get("type", kind)]]) from None
        # The previous version cannot use a table with a key that it does not know, even one that has its default.
        needed, keys = format_of(table), keys_of(type(table))
        known = {name: value for name, value in data.items() if keys[name].key.since <= needed}
        sealed = self._encrypt(kind, table.name, purpose(kind, table.name), msgspec.json.encode(known), about)
        return msgspec.structs.replace(sealed, format=needed)

    def change(self, sealed: SealedTable, changes: Mapping[str, Any]) -> SealedTable:
        """Return a receiver or TSIG key with other values for some keys; None removes a key. Raises ``Problem``."""
        try:
            plaintext = self._cluster.keyring.decrypt(purpose(sealed.kind, sealed.name), sealed.sealed)
        except CannotDecrypt as error:
            raise Problem("conflict", f"this node cannot decrypt it: {error}", "create it again") from None
        present = msgspec.json.decode(plaintext)
        changed_keys = {key for key, value in changes.items() if value != present.get(key)}
        # A client cannot read the secrets. So it must not be able to send them elsewhere, or make a secret URL a visible one.
        for key in sorted(changed_keys & {"name", "type"}):
            raise invalid_body([(f"/{key}", "cannot be changed")])
        if "password" in present and "password" not in changes and changed_keys & {"server", "tls", "user"}:
            raise invalid_body(
                [("/password", "enter the password again when you change the server, user or encryption")]
            )
        if sealed.kind == "receiver" and "secret" in present and "secret" not in changes and "url" in changes:
            raise invalid_body([("/secret", "enter the signing secret again when you set the URL")])
        # A secret always counts as a change, or a dry run would tell whether a guess is right.
        has_secret = any(
            changes.get(key) is not None
            for key in _SECRET_KEYS[TsigTable if sealed.kind == "tsig" else NotifyTable]
        )
        if not changed_keys and not has_secret:
            return sealed  # encrypting it again would give other bytes, and so look like a change
        return self.seal(
            sealed.kind, {key: value for key, value in (present | changes).items() if value is not None}
        )

    def push_target(self, data: Mapping[str, Any]) -> tuple[Target, SealedTable | None]:
        """Validate a table as in [[push]]; return the target, and its token encrypted if there is one.

        Without a token, the present one stays if it is for the same URL. Raises ``Problem``.
        """
        token, old = data.get("token"), TARGET.find(self._cluster.state, data["name"])
        keeps_token = token is None and old is not None and bool(old.token)
        # The placeholder satisfies the check that such a target has a token.
        target = _read(Target, {**data, "token": _PLACEHOLDER} if keeps_token else data)
        if keeps_token and old is not None and _purpose_of_token(old) != _purpose_of_token(target):
            raise invalid_body(
                [("/token", "the token is required, because the current one is for another type or URL")]
            )
        if token is None:
            return target, None
        return target, self._encrypt("push", target.name, _purpose_of_token(target), token.encode())

    def _encrypt(
        self, kind: SealedKind, name: str, key_purpose: bytes, secret: bytes, about: str = ""
    ) -> SealedTable:
        try:
            return SealedTable(kind, name, self._cluster.keyring.encrypt(key_purpose, secret), about)
        except CannotDecrypt as error:
            raise cannot_encrypt(error) from None


def cannot_encrypt(error: CannotDecrypt) -> Problem:
    """Return the problem of a node that cannot store a secret in the cluster."""
    return Problem("conflict", f"this node cannot encrypt it: {error}", _KEYRING_HINT)


def _servers_with_key(state: State, name: str) -> dict[tuple[str, str], Name]:
    """Return one zone of each server that gets requests with a key, by address and name for TLS."""
    servers: dict[tuple[str, str], Name] = {}
    for zone, secondary in state.secondary_zones.items():
        if secondary.spec.tsig == name:
            for primary in secondary.spec.primaries:
                servers[primary, secondary.spec.tls] = zone
    for row in state.targets.values():
        target = row.spec
        if target.server and target.tsig.lower().rstrip(".") == name:
            zones = target.zones or [stored.service.zone for stored in state.services.values()] or state.zones
            servers[target.server, ""] = min(zones, default=ROOT)
    return servers


def _purpose_of_token(target: Target) -> bytes:
    """Return what a token is encrypted for. It includes the URL, so a changed target cannot send the token elsewhere."""
    return purpose("push", " ".join(token_key(target)))


def _read_sealed(kind: SealedKind, data: Mapping[str, Any]) -> TsigTable | NotifyTable:
    return _read(TsigTable, data) if kind == "tsig" else _read(NotifyTable, data)


def _read(model: type[T], data: Mapping[str, Any]) -> T:
    """Read a table as the one of cluster.toml, but with the secrets themselves. Raises ``Problem``."""
    secrets = {key: data[key] for key in _SECRET_KEYS[model] if isinstance(data.get(key), str)}
    # The model accepts only references to secrets, so it gets the secrets themselves after the validation.
    placeholders = dict.fromkeys(secrets, _PLACEHOLDER)
    if data.get("type") == "script":
        raise invalid_body([("/type", "a script runs on the nodes, so it can only be in cluster.toml")])
    table = read_data(model, {**data, **placeholders})
    given = {key: Secret(f"cluster:{key}", value.encode()) for key, value in secrets.items()}
    return msgspec.structs.replace(table, **given)


def _describe(table: TsigTable | NotifyTable) -> str:
    """Return what events show, without secrets. Raises ``SecretError`` if a secret has the wrong form."""
    if isinstance(table, NotifyTable):
        receiver = receiver_of(table, {})
        if isinstance(receiver.channel, Chat) and not service_name(receiver.channel.url):
            raise SecretError
        return f"{table.type} {receiver.address}"[:ABOUT_CHARACTERS_MAX]
    tsig_secret(table, {})
    rights = (*(["transfer"] if table.transfer else []), *map(str, table.grant))
    return f"{table.algorithm} {', '.join(rights)}".strip()[:ABOUT_CHARACTERS_MAX]
