"""Validates and encrypts the receivers, TSIG keys and tokens of push targets that clients write.

``node.cluster.cluster_tables`` decrypts them on each node.
"""

from collections.abc import Mapping
from typing import Any

import msgspec

from node.api.http.problem_details import Problem, invalid_body, invalid_data_problem
from node.cluster.cluster_tables import PLACEHOLDER, SECRET_KEYS, purpose_of_token, read_sealed, read_table
from node.config.schema import NotifyTable, TsigTable
from node.config.secret import SecretError
from node.config.tsig import tsig_secret
from node.notify.chat import has_several_targets, is_supported, lacks_chat
from node.notify.settings import Chat, receiver_of
from node.state.apply.push_targets import TARGET
from node.state.apply.sealed_tables import ABOUT_CHARACTERS_MAX
from node.state.model.command_types import SealedKind, SealedTable, Target, purpose
from node.state.state import State
from node.util.decoded_data import InvalidData
from node.util.fields import keys_of
from node.util.since import needed_format
from node.zone.dnssec.keys import CannotDecrypt, Keyring

_ADDRESS_CHARACTERS_MAX = 200
"""A long list of recipients must not push the filters out of the description of a receiver."""
_KEYRING_HINT = (
    "generate a secret with openssl rand -hex 32, "
    'then set on all nodes: [encryption] secret = "file:secrets/encryption"'
)
_SECRET_FAULTS = {
    "tsig": ("/secret", "the secret is not base64"),
    "webhook": ("/url", "this is not an http or https URL"),
    "chat": ("/url", "this URL does not belong to a supported service; see docs/guides/notifications.md"),
}
_SEVERAL_TARGETS = (
    "this URL sends to several targets, so one that fails would block the alerts of all; "
    "create a receiver for each room, topic, person or URL"
)


def seal_table(keyring: Keyring, kind: SealedKind, data: Mapping[str, Any]) -> SealedTable:
    """Validate a table with its secrets and encrypt it. Raises ``Problem``."""
    try:
        table = read_sealed(kind, data)
    except InvalidData as invalid:
        raise invalid_data_problem(invalid) from None
    try:
        about = _describe(table)
    except SecretError:
        raise invalid_body([_SECRET_FAULTS[data.get("type", kind)]]) from None
    # The previous version cannot use a table with a key that it does not know, even one that has its default.
    needed = needed_format(table)
    keys = keys_of(type(table))
    known = {name: value for name, value in data.items() if keys[name].key.since <= needed}
    sealed = _encrypt(keyring, kind, table.name, purpose(kind, table.name), msgspec.json.encode(known), about)
    return msgspec.structs.replace(sealed, format=needed)


def change_table(keyring: Keyring, sealed: SealedTable, changes: Mapping[str, Any]) -> SealedTable:
    """Return a receiver or TSIG key with other values for some keys; None removes a key. Raises ``Problem``."""
    try:
        plaintext = keyring.decrypt(purpose(sealed.kind, sealed.name), sealed.sealed)
    except CannotDecrypt as error:
        raise Problem("conflict", f"this node cannot decrypt it: {error}", "create it again") from None

    present = msgspec.json.decode(plaintext)
    changed_keys = {key for key, value in changes.items() if value != present.get(key)}

    # A client cannot read the secrets. So it must not be able to send them elsewhere, or make a
    # secret URL a visible one.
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
        changes.get(key) is not None for key in SECRET_KEYS[TsigTable if sealed.kind == "tsig" else NotifyTable]
    )
    if not changed_keys and not has_secret:
        return sealed  # encrypting it again would give other bytes, and so look like a change
    return seal_table(
        keyring, sealed.kind, {key: value for key, value in (present | changes).items() if value is not None}
    )


def seal_push_target(
    state: State, keyring: Keyring, data: Mapping[str, Any]
) -> tuple[Target, SealedTable | None]:
    """Validate a table as in [[push]]; return the target, and its token encrypted if there is one.

    Without a token, the present one stays if it is for the same URL. Raises ``Problem``.
    """
    token = data.get("token")
    old = TARGET.find(state, data["name"])
    keeps_token = token is None and old is not None and bool(old.token)
    # The placeholder satisfies the check that such a target has a token.
    try:
        target = read_table(Target, {**data, "token": PLACEHOLDER} if keeps_token else data)
    except InvalidData as invalid:
        raise invalid_data_problem(invalid) from None
    if keeps_token and old is not None and purpose_of_token(old) != purpose_of_token(target):
        raise invalid_body(
            [("/token", "the token is required, because the current one is for another type or URL")]
        )
    if token is None:
        return target, None
    return target, _encrypt(keyring, "push", target.name, purpose_of_token(target), token.encode())


def _encrypt(
    keyring: Keyring, kind: SealedKind, name: str, key_purpose: bytes, secret: bytes, about: str = ""
) -> SealedTable:
    try:
        return SealedTable(kind, name, keyring.encrypt(key_purpose, secret), about)
    except CannotDecrypt as error:
        raise cannot_encrypt(error) from None


def cannot_encrypt(error: CannotDecrypt) -> Problem:
    """Return the problem of a node that cannot store a secret in the cluster."""
    return Problem("conflict", f"this node cannot encrypt it: {error}", _KEYRING_HINT)


def _check_chat_url(url: str) -> None:
    if not is_supported(url):
        raise SecretError
    if has_several_targets(url):
        raise invalid_body([("/url", _SEVERAL_TARGETS)])
    if lacks_chat(url):
        raise invalid_body([("/url", "this URL names no chat; write it as tgram://BOT-TOKEN/CHAT-ID")])


def _describe(table: TsigTable | NotifyTable) -> str:
    """Return what events show, without secrets. Raises ``Problem``, or ``SecretError`` for a malformed secret."""
    if isinstance(table, NotifyTable):
        receiver = receiver_of(table, {})
        if isinstance(receiver.channel, Chat):
            _check_chat_url(receiver.channel.url)
        address = receiver.address[:_ADDRESS_CHARACTERS_MAX]
        return f"{table.type} {address} ({receiver.subscription.describe()})"[:ABOUT_CHARACTERS_MAX]
    tsig_secret(table, {})
    rights = (*(["transfer"] if table.transfer else []), *map(str, table.grant))
    return f"{table.algorithm} {', '.join(rights)}".strip()[:ABOUT_CHARACTERS_MAX]
