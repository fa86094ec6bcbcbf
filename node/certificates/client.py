"""TLS contexts of clients: which CAs they trust, and which certificate they show."""

import ssl
from functools import lru_cache
from pathlib import Path
from typing import Any

from node.certificates.files import (
    CertificateFiles,
    load_authorities,
    load_key_pair,
)
from node.certificates.server import DOT

_X509_V_ERR_APPLICATION_VERIFICATION = 50


def trusting_context(ca: Path | str | None) -> ssl.SSLContext:
    """Return a shared client context that trusts only these CAs; None stands for those of the system.

    The CAs are loaded again only if their file has changed: those of the system take 60 ms. Raises ``OSError``.
    """
    if ca is None:
        return _cached_context(None, 0)
    return _cached_context(Path(ca), Path(ca).stat().st_mtime_ns)


@lru_cache(maxsize=4)
def _cached_context(ca: Path | None, _changed_ns: int) -> ssl.SSLContext:
    return _new_client_context(ca)


def system_context() -> ssl.SSLContext:
    """Return a new client context that trusts the CAs of the system."""
    context = ssl.create_default_context()
    # The strict default refuses a CA without key usage or key identifiers, as many companies have.
    context.verify_flags = ssl.VERIFY_X509_TRUSTED_FIRST
    return context


def _new_client_context(ca: Path | None) -> ssl.SSLContext:
    if ca is None:
        return system_context()
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    load_authorities(context, ca)
    return context


def peer_role(connection: ssl.SSLSocket) -> str:
    """Return the role in the verified certificate of an API; empty if it has none."""
    certificate: dict[str, Any] = connection.getpeercert() or {}
    subject = dict(attribute for attributes in certificate.get("subject", ()) for attribute in attributes)
    return str(subject.get("organizationalUnitName", ""))


def refused_certificate(reason: str) -> ssl.SSLCertVerificationError:
    """Return the error that OpenSSL would give for a certificate that the application refuses."""
    error = ssl.SSLCertVerificationError(reason)
    error.verify_code = _X509_V_ERR_APPLICATION_VERIFICATION
    error.verify_message = reason
    return error


def client_context(files: CertificateFiles | None) -> ssl.SSLContext:
    """Return the context for transfers from primaries (RFC 9103). Raises ``OSError``.

    With ``files.ca`` it trusts this CA alone and shows our certificate; else it trusts the CAs of the system.
    """
    context = _new_client_context(files.ca if files else None)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.set_alpn_protocols(list(DOT))
    if files is not None and files.ca is not None:
        load_key_pair(context, files.cert, files.key)
    return context
