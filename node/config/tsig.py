"""TSIG keys with their secrets, for DNS and for pushes."""

import base64
from collections.abc import Mapping
from dataclasses import dataclass, field

from node.config.schema import TsigTable


@dataclass(frozen=True, slots=True)
class TsigSecret:
    """A TSIG key (RFC 8945)."""

    algorithm: str
    """For example ``hmac-sha256``."""
    secret: str = field(repr=False)
    """Base64."""


def tsig_secret(table: TsigTable, environ: Mapping[str, str]) -> TsigSecret:
    """Return the secret of a TSIG key. Raises ``SecretError``."""
    return TsigSecret(table.algorithm, base64.b64encode(table.secret.read_base64(environ)).decode())
