"""The certificates that connections between nodes accept, and the one that is derived from a shared secret.

A node's certificate has one URI, ``raft://CLUSTER/ROLE/NODE``, percent-encoded. It prevents the use of a
certificate in another cluster or role.
"""

import datetime as dt
import hashlib
from dataclasses import dataclass, field
from typing import Final
from urllib.parse import quote, unquote

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519
from cryptography.hazmat.primitives.asymmetric.types import CertificatePublicKeyTypes
from cryptography.x509.oid import NameOID

from raft.identity import ROLES, NodeIdentity
from raft.secret import derive_key

_EARLIEST: Final = dt.datetime(1950, 1, 1, tzinfo=dt.UTC)
_NO_EXPIRY: Final = dt.datetime(9999, 12, 31, 23, 59, 59, tzinfo=dt.UTC)
"""The end of a certificate that never expires (RFC 5280 section 4.1.2.5)."""


@dataclass(frozen=True, slots=True)
class KeyPair:
    """A certificate and its private key, both in PEM."""

    certificate: bytes
    key: bytes = field(repr=False)


def key_pem(key: ec.EllipticCurvePrivateKey | ed25519.Ed25519PrivateKey) -> bytes:
    """Return the content of a key file (PKCS #8, not encrypted)."""
    return key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )


def key_id(key: CertificatePublicKeyTypes) -> str:
    """Return 32 hexadecimal digits that identify a public key in all its certificates (RFC 7093 section 2)."""
    encoded = key.public_bytes(serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo)
    return hashlib.sha256(encoded).hexdigest()[:32]


def derive_certificate(secret: bytes) -> KeyPair:
    """Return the self-signed certificate that all nodes with this secret have (Ed25519, RFC 8410).

    A TLS server shows its certificate to everyone, so it names neither node nor cluster. It is valid at any time.
    """
    key = ed25519.Ed25519PrivateKey.from_private_bytes(derive_key(secret, "raft tls key"))
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "node")])
    builder = x509.CertificateBuilder(
        issuer_name=name,
        subject_name=name,
        public_key=key.public_key(),
        serial_number=1,
        not_valid_before=_EARLIEST,
        not_valid_after=_NO_EXPIRY,
    )
    builder = builder.add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
    return KeyPair(builder.sign(key, None).public_bytes(serialization.Encoding.PEM), key_pem(key))


def identity_uri(identity: NodeIdentity) -> str:
    """Return the URI that names a node in its certificate."""
    return f"raft://{quote(identity.cluster, safe='')}/{identity.role}/{quote(identity.node, safe='')}"


def read_identity(certificate: x509.Certificate) -> NodeIdentity:
    """Return the identity in the certificate. Raises ``ValueError`` unless it has exactly one."""
    try:
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        uris = names.get_values_for_type(x509.UniformResourceIdentifier)
    except x509.ExtensionNotFound, ValueError:
        raise ValueError("it has no alternative name") from None
    identities = [identity for identity in map(_parse, uris) if identity is not None]
    if len(identities) != 1:
        raise ValueError(f"it names {len(identities)} nodes in raft:// addresses and must name one")
    return identities[0]


def is_issued_by(certificate: x509.Certificate, authority: x509.Certificate) -> bool:
    """Return whether the CA's key signed the certificate; does not check its dates."""
    try:
        certificate.verify_directly_issued_by(authority)
    except ValueError, TypeError, InvalidSignature:
        return False
    return True


def _parse(uri: str) -> NodeIdentity | None:
    scheme, _, rest = uri.partition("://")
    parts = rest.split("/")
    if scheme != "raft" or len(parts) != 3:
        return None
    for role in ROLES:
        if role == parts[1]:
            return NodeIdentity(unquote(parts[0]), unquote(parts[2]), role)
    return None
