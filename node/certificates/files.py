"""Reads certificates and keys from PEM files. The TCP worker imports it, so it needs only the standard library."""

import ssl
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from node.util.paths import is_dir

if TYPE_CHECKING:
    from cryptography import x509


class BadCertificate(OSError):
    """The certificate or its key is invalid; the message says which and why."""


@dataclass(frozen=True, slots=True)
class CertificateFiles:
    """PEM files: the certificate with its chain, and its key."""

    cert: Path
    key: Path
    ca: Path | None = None
    """CA certificates; if set, each client needs a certificate from one of them."""


def load_key_pair(context: ssl.SSLContext, cert: Path, key: Path) -> None:
    """Make a context show this certificate chain. Raises ``BadCertificate``."""
    try:
        context.load_cert_chain(cert, key, password="")  # without a password, OpenSSL would ask the terminal
    except OSError as error:  # ssl.SSLError is one
        raise BadCertificate(
            f"{cert} and {key} do not match or are not valid: {error.strerror or error}"
        ) from None


def load_authorities(context: ssl.SSLContext, ca: Path) -> None:
    """Make a context trust the CA certificates in a PEM file or a directory, too. Raises ``BadCertificate``."""
    try:
        if is_dir(ca):
            context.load_verify_locations(capath=ca)
        else:
            context.load_verify_locations(cafile=ca)
    except OSError as error:
        raise BadCertificate(f"cannot read CA certificates from {ca}: {error.strerror or error}") from None


def read_certificates(path: Path) -> "list[x509.Certificate]":
    """Return the certificates in a PEM file; there is at least one. Raises ``BadCertificate``."""
    try:
        content = path.read_bytes()
    except OSError as error:
        raise BadCertificate(f"cannot read {path}: {(error.strerror or '').lower()}") from None
    return parse_certificates(content, str(path))


def parse_certificates(content: bytes, source: str) -> "list[x509.Certificate]":
    """Like ``read_certificates``; ``source`` names the content in the error."""
    from cryptography import x509  # noqa: PLC0415 - the TCP worker has only the standard library

    try:
        return x509.load_pem_x509_certificates(content)
    except ValueError:
        raise BadCertificate(f"{source} contains no PEM certificate") from None
