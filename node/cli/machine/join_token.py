"""The text of a join token: ``qdnsjoin_NAME_RANDOM_PIN``.

The part before the pin is the secret, of which the cluster has the hash. The pin is the SHA-256 of the cluster's CA
certificates, so a new machine can authenticate the cluster before it reveals the secret.
"""

import hashlib
import re
import secrets
import shlex
import ssl
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from node.cli.api_address import API_PORT
from node.cli.errors import usage
from node.cli.output import Json
from node.responses.nodes import JoinInfo

if TYPE_CHECKING:
    from node.cli.client import Client

_TOKEN = re.compile(r"(qdnsjoin_[0-9a-f]{8}_[0-9a-f]{32})_([0-9a-f]{64})")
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
    def text(self) -> str:
        """What the operator copies."""
        return f"{self.secret}_{self.pin}"


def parse_join_token(text: str) -> JoinTokenText:
    """Split a token. Raises ``Failure``."""
    match = _TOKEN.fullmatch(text.strip())
    if match is None:
        raise usage(
            "this is not a whole join token", "copy all of it: it is one word that begins with qdnsjoin_"
        )
    return JoinTokenText(match[1], match[2])


def ca_certificates(pem: str) -> bytes:
    """Return the certificates in a PEM text in DER, one after the other. Raises ``ValueError``."""
    return b"".join(sorted(map(ssl.PEM_cert_to_DER_cert, _CERTIFICATE.findall(pem))))


def pin_of(certificates: bytes) -> str:
    """Return the pin for the result of ``ca_certificates``."""
    return hashlib.sha256(certificates).hexdigest()


def create_join_token(client: "Client", options: Json) -> tuple[JoinTokenText, Json]:
    """Create a token in the cluster; return it with the API's reply. Raises ``Failure``."""
    pin = pin_of(ca_certificates(client.read(JoinInfo, "/v1/join").ca))
    token = JoinTokenText(f"qdnsjoin_{secrets.token_hex(4)}_{secrets.token_hex(16)}", pin)
    body = {"sha256": hashlib.sha256(token.secret.encode()).hexdigest(), **options}
    return token, client.write("PUT", f"/v1/join-tokens/{token.name}", body, is_new=True)


def join_command(api_url: str, token: JoinTokenText) -> str:
    """Return the command with which a machine joins through the node with this API."""
    address = api_url.removeprefix("https://").removesuffix(f":{API_PORT}")
    return f"qdns join {shlex.quote(address)} {token.text}"
