"""The client secret for single sign-on, which the cluster stores encrypted."""

from dataclasses import dataclass, field

from node.state.apply.settings import OIDC, OIDC_SECRET, oidc_index
from node.state.model.command_types import SealedTable, purpose
from node.state.model.settings_types import SECRET_COMMAND, Oidc
from node.state.state import State
from node.state.terms import SINGLE_KEY
from node.zone.dnssec.keys import CannotDecrypt, Keyring


@dataclass(frozen=True, slots=True)
class OidcClient:
    """The settings of single sign-on, with the decrypted secret."""

    provider: Oidc
    secret: str = field(repr=False)
    index: int = 0
    """Log index of the last change of ``provider``."""


def _purpose(provider: Oidc) -> bytes:
    """Return what the secret is encrypted for. No edit, plan or undo can then send it to another issuer."""
    return purpose("oidc", f"{provider.issuer} {provider.client_id}")


def seal_secret(keyring: Keyring, provider: Oidc, secret: str) -> SealedTable:
    """Encrypt the secret for this issuer and client. Raises ``CannotDecrypt`` if the node has no key."""
    return SealedTable("oidc", SINGLE_KEY, keyring.encrypt(_purpose(provider), secret.encode()))


def read_client(state: State, keyring: Keyring) -> OidcClient | None:
    """Return the client, or None if single sign-on is off. Raises ``CannotDecrypt`` without a usable secret."""
    provider = OIDC.get(state)
    table = OIDC_SECRET.get(state)
    if provider is None:
        return None
    if table is None:
        raise CannotDecrypt(f"the client secret is missing; run: {SECRET_COMMAND}")
    try:
        return OidcClient(
            provider, keyring.decrypt(_purpose(provider), table.sealed).decode(), oidc_index(state)
        )
    except CannotDecrypt:
        reason = (
            "the client secret is for another issuer or client ID, or this node lacks its [encryption] secret"
        )
        raise CannotDecrypt(f"{reason}; run: {SECRET_COMMAND}") from None


def secret_problem(state: State, keyring: Keyring) -> str:
    """Return why this node cannot use single sign-on although it is on; otherwise an empty text."""
    try:
        read_client(state, keyring)
    except CannotDecrypt as error:
        return str(error)
    return ""
