"""Tables of cluster.toml for components under test."""

from collections.abc import Sequence
from typing import Any

import msgspec

from node.cluster.oidc_client import seal_secret
from node.config.schema import DnsTable, default_dns_table
from node.state.apply.settings import OIDC, OIDC_SECRET
from node.state.model.settings_types import Oidc
from node.util.addresses import Network
from node.zone.dnssec.keys import Keyring


def dns_table(forward_for: Sequence[Network] = (), **keys: Any) -> DnsTable:
    """Return [dns] with these parsed values. With ``forward_for``, it has a forwarder."""
    if forward_for:
        keys |= {"forward": ["192.0.2.53:53"], "forward_for": list(forward_for)}
    return msgspec.structs.replace(default_dns_table(), **keys)


def turn_on_oidc(cluster: Any, keyring: Keyring, provider: Oidc, secret: str = "secret") -> None:
    """Store a provider and its client secret in a fake cluster."""
    cluster.do(OIDC.put(provider))
    cluster.do(OIDC_SECRET.put(seal_secret(keyring, provider, secret)))
