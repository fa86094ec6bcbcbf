"""Issues the Raft and API certificates of a node for its public keys."""

import datetime as dt
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, load_pem_private_key

from node.certificates.files import read_certificates
from node.certificates.issuing import Validity, certify_node, certify_server
from raft.identity import NodeIdentity
from raft.network.certificates import KeyPair

LIFETIME_DAYS: Final = 90


class CertificateError(Exception):
    """A certificate cannot be issued; the message says why."""


@dataclass(frozen=True, slots=True)
class NodeCertificates:
    """The two certificates of a node, in PEM."""

    raft: bytes
    api: bytes


def load_authority(ca: Path, ca_key: Path) -> KeyPair:
    """Return the CA's key with its certificate. Raises ``CertificateError``.

    While the CA is being replaced, the file ``ca`` has two certificates. The key decides which one signs.
    """
    try:
        key = ca_key.read_bytes()
        public_key = load_pem_private_key(key, password=None).public_key()
    except (OSError, ValueError, TypeError, UnsupportedAlgorithm) as error:
        reason = error.strerror if isinstance(error, OSError) and error.strerror else str(error)
        raise CertificateError(f"cannot use the CA key {ca_key}: {reason.lower()}") from error
    try:
        certificates = read_certificates(ca)
    except OSError as error:
        raise CertificateError(str(error)) from None
    for certificate in certificates:
        if certificate.public_key() == public_key:
            return KeyPair(certificate.public_bytes(Encoding.PEM), key)
    raise CertificateError(f"{ca_key} does not match the CA certificate {ca}")


def requested_key(request: bytes) -> ec.EllipticCurvePublicKey:
    """Return the key in a signing request (RFC 2986, PEM), and ignore its names. Raises ``CertificateError``."""
    try:
        parsed = x509.load_pem_x509_csr(request)
        key = parsed.public_key()
        is_signed = parsed.is_signature_valid
    except ValueError, UnsupportedAlgorithm, x509.InvalidVersion:
        raise CertificateError("the certificate signing request is not valid PEM") from None
    if not is_signed:
        raise CertificateError("the certificate signing request is not signed with its own key")
    if not isinstance(key, ec.EllipticCurvePublicKey) or not isinstance(key.curve, ec.SECP256R1):
        raise CertificateError("the key in the certificate signing request is not an ECDSA P-256 key")
    return key


def issue_certificates(
    authority: KeyPair,
    identity: NodeIdentity,
    hosts: Sequence[str],
    raft_key: ec.EllipticCurvePublicKey,
    api_key: ec.EllipticCurvePublicKey,
    now_ms: int,
) -> NodeCertificates:
    """Issue the first certificates of a node, valid from ``now_ms``.

    The node makes its keys with ``node.certificates.issuing.create_key``, and sends their public parts with
    ``signing_request``. Raises ``CertificateError`` if a host is not valid.
    """
    validity = Validity.starting(dt.datetime.fromtimestamp(now_ms / 1000, dt.UTC), LIFETIME_DAYS)
    try:
        api = certify_server(authority, identity.node, hosts, api_key, validity, identity.role)
    except ValueError as error:
        raise CertificateError(f"cannot create a certificate for {', '.join(hosts)}: {error}") from None
    return NodeCertificates(certify_node(authority, identity, raft_key, validity), api)
