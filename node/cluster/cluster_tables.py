"""Decrypts the notification receivers, TSIG keys and tokens of push targets that the cluster holds.

Receivers and keys are tables as in cluster.toml, encrypted together with their secrets. An entry in the
file of a node has priority over one of the cluster with the same name. ``node.daemon.table_follower`` gives
the results to the components.
"""

from collections.abc import Container, Mapping
from dataclasses import dataclass, field
from typing import Any

import msgspec

from node.config.schema import NotifyTable, TsigTable
from node.config.secret import Secret, SecretError
from node.config.tsig import TsigSecret, tsig_secret
from node.state.apply.push_targets import TARGET
from node.state.apply.sealed_tables import SEALED_KINDS
from node.state.model.command_types import SealedKind, SealedTable, Target, purpose
from node.state.state import State
from node.util.decoded_data import InvalidData, read_decoded
from node.zone.dnssec.keys import CannotDecrypt, Keyring
from node.zone.grant import Grant

SECRET_KEYS: Mapping[type[Any], tuple[str, ...]] = {
    NotifyTable: ("url", "secret", "password"),
    TsigTable: ("secret",),
    Target: (),  # reading drops its token
}
"""Keys that hold a reference in cluster.toml, and the secret itself here."""
PLACEHOLDER = "credential:value"
TableKey = tuple[SealedKind, str]
"""The kind of a table and its name."""


@dataclass(frozen=True, slots=True)
class TsigKey:
    """A TSIG key without its secret. ``grant`` has the updates that it may send, as in cluster.toml."""

    name: str
    algorithm: str
    grant: tuple[str, ...]
    transfer: bool


@dataclass(slots=True)
class ClusterTables:
    """The tables that this node uses, from its file and from the cluster. Change it in the event loop only."""

    in_file: frozenset[TableKey] = frozenset()
    """The tables in the configuration of this node."""
    tsig_keys: tuple[TsigKey, ...] = ()
    """The keys that the DNS server accepts, sorted by name."""
    tsig_secrets: Mapping[str, TsigSecret] = field(default_factory=dict, repr=False)
    """By key name in lower case without final dot."""
    unreadable: Mapping[tuple[str, str], str] = field(default_factory=dict)
    """Tables and settings that this node cannot use, and why."""

    def is_in_file(self, kind: SealedKind, name: str) -> bool:
        """Return whether the configuration of this node has such a table."""
        return (kind, name) in self.in_file


@dataclass(slots=True, repr=False)
class DecryptedTables:
    """The tables of the cluster with their secrets."""

    tsig_secrets: dict[str, TsigSecret] = field(default_factory=dict)
    tsig_tables: list[TsigTable] = field(default_factory=list)
    receivers: list[NotifyTable] = field(default_factory=list)
    tokens: dict[tuple[str, str, str], str] = field(default_factory=dict)
    """By ``token_key``."""
    unreadable: dict[tuple[str, str], str] = field(default_factory=dict)
    """The tables that are missing above, and why."""


def decrypt_tables(state: State, keyring: Keyring, in_file: Container[TableKey]) -> DecryptedTables:
    """Decrypt the tables of the cluster, except those that the file of this node has, too."""
    tables = DecryptedTables()
    for sealed_kind, kind in SEALED_KINDS.items():
        for name, row in sorted(kind.rows(state).items()):
            if (sealed_kind, name) in in_file:
                continue
            try:
                match _decrypt(state, keyring, row.spec):
                    case TsigTable() as table:
                        tables.tsig_secrets[table.name] = tsig_secret(table, {})
                        tables.tsig_tables.append(table)
                    case NotifyTable() as table:
                        tables.receivers.append(table)
                    case token:
                        tables.tokens[token_key(state.targets[name].spec)] = token
            except (CannotDecrypt, SecretError, InvalidData) as error:
                tables.unreadable[sealed_kind, name] = str(error)
    return tables


def read_grants(state: State, keyring: Keyring, sealed: SealedTable) -> tuple[Grant, ...]:
    """Return the grants of a TSIG key; none if this node cannot read it."""
    try:
        table = _decrypt(state, keyring, sealed)
    except CannotDecrypt, InvalidData:
        return ()
    return tuple(table.grant) if isinstance(table, TsigTable) else ()


def _decrypt(state: State, keyring: Keyring, sealed: SealedTable) -> TsigTable | NotifyTable | str:
    """Return a table, or the token of a push target. Raises ``CannotDecrypt`` and ``InvalidData``."""
    if sealed.kind != "push":
        plaintext = keyring.decrypt(purpose(sealed.kind, sealed.name), sealed.sealed)
        return read_sealed(sealed.kind, msgspec.json.decode(plaintext))
    target = TARGET.find(state, sealed.name)
    if target is None:
        raise CannotDecrypt("there is no such push target")
    return keyring.decrypt(purpose_of_token(target), sealed.sealed).decode()


def token_key(target: Target) -> tuple[str, str, str]:
    """Return the lookup key of a target's token.

    It includes the URL, so that changing the URL in the cluster cannot send the token to another server.
    """
    return target.name, target.kind, target.url


def purpose_of_token(target: Target) -> bytes:
    """Return the purpose for which the token of a push target is encrypted.

    The purpose includes the URL, so that nobody can send the token elsewhere by changing the target.
    """
    return purpose("push", " ".join(token_key(target)))


def read_sealed(kind: SealedKind, data: Mapping[str, Any]) -> TsigTable | NotifyTable:
    """Read a TSIG key or a receiver with its secrets. Raises ``InvalidData``."""
    return read_table(TsigTable, data) if kind == "tsig" else read_table(NotifyTable, data)


def read_table[T: (TsigTable, NotifyTable, Target)](model: type[T], data: Mapping[str, Any]) -> T:
    """Read a table as the one of cluster.toml, but with the secrets themselves. Raises ``InvalidData``."""
    secrets = {key: data[key] for key in SECRET_KEYS[model] if isinstance(data.get(key), str)}
    # The model accepts only references to secrets, so it gets the secrets themselves after the validation.
    placeholders = dict.fromkeys(secrets, PLACEHOLDER)
    if data.get("type") == "script":
        raise InvalidData([("/type", "a script runs on the nodes, so it can only be in cluster.toml")])
    table = read_decoded(model, {**data, **placeholders})
    given = {key: Secret(f"cluster:{key}", value.encode()) for key, value in secrets.items()}
    return msgspec.structs.replace(table, **given)
