"""Tables of cluster.toml for components under test."""

from collections.abc import Iterable, Sequence
from typing import Any

import msgspec

from node.api.context import OidcSettings
from node.config.schema import DnsTable, OidcRoleTable, OidcTable, default_dns_table
from node.util.addresses import Network


def dns_table(forward_for: Sequence[Network] = (), **keys: Any) -> DnsTable:
    """Return [dns] with these parsed values. With ``forward_for``, it has a forwarder."""
    if forward_for:
        keys |= {"forward": ["192.0.2.53:53"], "forward_for": list(forward_for)}
    return msgspec.structs.replace(default_dns_table(), **keys)


def oidc_settings(
    issuer: str,
    client_id: str,
    secret: str,
    request_scope: str,
    user_claim: str,
    roles: Iterable[tuple[str, str, Sequence[str]]],
) -> OidcSettings:
    """Return [api.oidc] with its secret. A role is a claim, a pattern of its value, and scopes."""
    role_tables = [OidcRoleTable(pattern, list(scopes), claim) for claim, pattern, scopes in roles]
    reference: Any = "env:UNUSED"
    return OidcSettings(OidcTable(issuer, client_id, reference, role_tables, user_claim, request_scope), secret)
