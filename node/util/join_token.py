"""The text of a join token: ``qdnsjoin_NAME_RANDOM_PIN``.

The part before the pin is the secret, of which the cluster has the hash. The pin is the SHA-256 of the cluster's CA
certificates, so a new machine can authenticate the cluster before it reveals the secret.
"""

import hashlib
import re
import secrets
import ssl
from dataclasses import dataclass, field

from node.util.addresses import API_PORT
from node.util.shell import quote_word

_CERTIFICATE = re.compile(r"-----BEGIN CERTIFICATE-----[A-Za-z0-9+/=\s]+-----END CERTIFICATE-----")


@dataclass(frozen=True, slots=True)
class JoinTokenText:
    """The parts of a join token."""

    secret: str = field(repr=False)
    pin: str

    @property
    def name(self) -> str:
        """The name that lists and events show."""
        return self.secret.split("_")[1]

    @property
    def sha256(self) -> str:
        """What the cluster stores, in hexadecimal."""
        return hashlib.sha256(self.secret.encode()).hexdigest()

    @property
    def text(self) -> str:
        """What the operator copies."""
        return f"{self.secret}_{self.pin}"


def ca_certificates(pem: str) -> bytes:
    """Return the certificates in a PEM text in DER, one after the other. Raises ``ValueError``."""
    return b"".join(sorted(map(ssl.PEM_cert_to_DER_cert, _CERTIFICATE.findall(pem))))


def pin_of(certificates: bytes) -> str:
    """Return the pin for the result of ``ca_certificates``."""
    return hashlib.sha256(certificates).hexdigest()


def new_join_token(ca_pem: str) -> JoinTokenText:
    """Return a random token for the cluster with these CA certificates."""
    return JoinTokenText(
        f"qdnsjoin_{secrets.token_hex(4)}_{secrets.token_hex(16)}", pin_of(ca_certificates(ca_pem))
    )


def join_command(api_url: str, token: JoinTokenText) -> str:
    """Return the command with which a machine joins through the node with this API."""
    address = api_url.removeprefix("https://").removesuffix(f":{API_PORT}")
    return f"qdns join {quote_word(address)} {token.text}"
