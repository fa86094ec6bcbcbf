"""TLS contexts, certificates and session resumption.

A full handshake is most of the cost of a TLS probe, so frequent probes resume sessions. The certificate is
still verified at least every ``RESUMED_S_MAX``. A failed probe ends the session, so a vote changes only
after full handshakes.
"""

import ssl
import time
from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any, NamedTuple

from cryptography import x509

from node.certificates.files import BadCertificate, load_authorities, load_key_pair
from node.zone.name import Name

RESUMED_S_MAX = 10.0
"""Maximum age of a resumed session in seconds, from the start of its full handshake."""
SESSIONS_MAX = 4_000
"""Maximum number of stored sessions, of a few KiB each."""
HANDSHAKE_BYTES_MAX = 16 * 1024
"""A session contains the certificates; it is not stored if the handshake was larger."""


class SessionKey(NamedTuple):
    """Identifies the peer of a session; all fields must be equal for resumption."""

    context: ssl.SSLContext
    """The context determines how the certificate was verified."""
    name: str
    """Name in the certificate."""
    address: str
    port: int
    fqdn: Name
    """The service: a failure of one service does not end another's session."""


@dataclass(slots=True)
class AcquiredSession:
    """A session for the duration of one probe."""

    key: SessionKey
    session: ssl.SSLSession | None
    """The session to resume; None for a full handshake."""
    since_s: float
    """Start of the session's full handshake."""
    started_s: float
    connection: ssl.SSLObject | None = None
    """The probe's TLS connection."""
    received_bytes: int = 0
    """Bytes received until the end of the handshake."""


class _StoredSession(NamedTuple):
    session: ssl.SSLSession
    since_s: float


class Sessions:
    """Stored sessions. A probe takes one out and returns it only after a success."""

    def __init__(self, clock_s: Callable[[], float]) -> None:
        self._clock_s = clock_s
        self._sessions: dict[SessionKey, _StoredSession] = {}

    def __len__(self) -> int:
        return len(self._sessions)

    def acquire(self, key: SessionKey) -> AcquiredSession:
        """Remove and return the session of this peer, if it can be resumed."""
        now_s = self._clock_s()
        stored = self._sessions.pop(key, None)
        if stored is None or now_s - stored.since_s >= RESUMED_S_MAX or _is_expired(stored.session):
            return AcquiredSession(key, None, now_s, now_s)
        return AcquiredSession(key, stored.session, stored.since_s, now_s)

    def release(self, acquired: AcquiredSession | None) -> None:
        """Store the session of a successful probe: the old one if it was resumed, else the new one.

        Reading the new session after a resumption would cost half of the savings, as ``ssl`` copies it by encoding.
        """
        self._remove_expired()
        connection = None if acquired is None else acquired.connection
        if acquired is None or connection is None or len(self._sessions) >= SESSIONS_MAX:
            return
        if connection.session_reused and acquired.session is not None:
            self._sessions[acquired.key] = _StoredSession(acquired.session, acquired.since_s)
        elif (session := _session_of(connection, acquired.received_bytes)) is not None:
            self._sessions[acquired.key] = _StoredSession(session, acquired.started_s)

    def _remove_expired(self) -> None:
        """Remove expired sessions; the oldest are first."""
        end_s = self._clock_s() - RESUMED_S_MAX
        while self._sessions:
            key = next(iter(self._sessions))
            if self._sessions[key].since_s > end_s:
                return
            del self._sessions[key]


def _session_of(connection: ssl.SSLObject, received_bytes: int) -> ssl.SSLSession | None:
    """Return the session to store, or None if it is too large."""
    if received_bytes > HANDSHAKE_BYTES_MAX:
        return None
    try:
        return connection.session
    except (ValueError, ssl.SSLError):  # a ticket or a certificate of about 64 KiB
        return None


def _is_expired(session: ssl.SSLSession) -> bool:
    """Return whether the session is too old by the wall clock; the monotonic clock stops during a suspend."""
    return time.time() - session.time > RESUMED_S_MAX + 1  # OpenSSL's time has whole seconds


# These are OpenSSL's X509_V_ERR codes.
_EXPIRED = 10
_NOT_YET_VALID = 9
_SELF_SIGNED = 18
_UNTRUSTED = (19, 20, 21)
_OTHER_NAME = (62, 64)
NOT_FOR_NAME = "certificate is not for"
_NO_TLS = ("WRONG_VERSION_NUMBER", "HTTP_REQUEST", "UNEXPECTED_MESSAGE", "PACKET_LENGTH_TOO_LONG")


class _Session(ssl.SSLObject):
    """A TLS connection that adds a rejected certificate to the error."""

    def do_handshake(self) -> None:
        try:
            super().do_handshake()
        except ssl.SSLCertVerificationError as error:
            error.certificate = _rejected_certificate(self)  # type: ignore[attr-defined]
            raise


def make_context(*, verify: bool, ca_file: Path | None, protocols: tuple[str, ...] = ()) -> ssl.SSLContext:
    """Return a client context with the system's trust store and ``ca_file``, or without verification.

    ``protocols`` are offered by ALPN (RFC 7301).

    Raises ``OSError`` if ``ca_file`` cannot be read, or if there are no CA certificates.
    """
    if verify:
        context = ssl.create_default_context()
        context.hostname_checks_common_name = False  # browsers ignore it, too (RFC 9525 section 6.3)
        # The default flags depend on the version of Python. These are the flags of curl: any listed CA is a trust
        # anchor, and it needs no key usage, which "openssl req -x509" leaves out.
        context.verify_flags = ssl.VERIFY_X509_TRUSTED_FIRST | ssl.VERIFY_X509_PARTIAL_CHAIN
        if ca_file is not None:
            load_authorities(context, ca_file)
        elif not _has_trust_store(context):
            raise OSError("there are no CA certificates; install ca-certificates, or set ca_file in [checks]")
    else:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    context.options |= (
        ssl.OP_NO_RENEGOTIATION
    )  # else a server could ask for hundreds of handshakes in one probe
    # With DHE the server chooses the modulus, and a large one costs a second. Browsers have dropped it, too.
    context.set_ciphers(
        ":".join(cipher["name"] for cipher in context.get_ciphers() if cipher["kea"] != "kx-dhe")
    )
    if protocols:
        context.set_alpn_protocols(protocols)
    context.sslobject_class = _Session
    return context


def load_client_certificate(context: ssl.SSLContext, cert: Path, key: Path) -> None:
    """Offer this certificate to servers that ask for one in the handshake. Raises ``OSError``.

    Like most browsers, do not allow later requests (RFC 8446 section 4.6.2): one record could ask for 900 signatures.
    """
    try:
        load_key_pair(context, cert, key)
    except BadCertificate as error:
        raise BadCertificate(f"the client certificate cannot be used: {error}") from None


def _has_trust_store(context: ssl.SSLContext) -> bool:
    """Return whether the system has any CA certificate; those in a directory are loaded only when needed."""
    paths = ssl.get_default_verify_paths()  # None if they do not exist
    return context.cert_store_stats()["x509_ca"] > 0 or bool(
        not paths.cafile and paths.capath and any(Path(paths.capath).iterdir())
    )


def certificate_evidence(error: ssl.SSLError, name: str) -> str:
    """Return the evidence for a failed handshake; ``name`` is the expected name."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return _verification_error(error, name)
    reason = error.reason or ""
    if reason in _NO_TLS:
        return "no TLS on this port"
    if reason == "TLSV13_ALERT_CERTIFICATE_REQUIRED":
        return "the endpoint requires a client certificate"
    words = reason.replace("_", " ").lower() or str(error)
    return f"TLS failed: {words}"


def _verification_error(error: ssl.SSLCertVerificationError, name: str) -> str:
    code = error.verify_code
    certificate: x509.Certificate | None = getattr(error, "certificate", None)
    if code == _EXPIRED:
        not_after = certificate and certificate.not_valid_after_utc
        return f"certificate expired {not_after:%Y-%m-%d}" if not_after else "certificate expired"
    if code == _NOT_YET_VALID:
        return "certificate is not valid yet"
    if code == _SELF_SIGNED:
        return "certificate is self-signed"
    if code in _UNTRUSTED:
        return "certificate is not from a trusted issuer"
    if code in _OTHER_NAME:
        if certificate is not None and _lacks_alternative_names(certificate):
            return "certificate has no subjectAltName; clients ignore its common name"
        return f"{NOT_FOR_NAME} {name}"
    return f"certificate refused: {error.verify_message}"


def _lacks_alternative_names(certificate: x509.Certificate) -> bool:
    try:
        certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName)
    except x509.ExtensionNotFound:
        return True
    except (ValueError, x509.DuplicateExtension, x509.UnsupportedGeneralNameType):
        return False  # the extensions cannot be read
    return False


def _rejected_certificate(session: ssl.SSLObject) -> x509.Certificate | None:
    """Return the peer's certificate after a failed verification.

    ``ssl`` has a public method since Python 3.13; before, its inner object has it.
    """
    inner: Any = session if hasattr(session, "get_unverified_chain") else getattr(session, "_sslobj", None)
    try:
        leaf = inner.get_unverified_chain()[0]
        der = leaf if isinstance(leaf, bytes) else leaf.public_bytes(2)
        return x509.load_der_x509_certificate(der)
    except (AttributeError, TypeError, IndexError, ValueError):
        return None


def end_of_validity(session: ssl.SSLObject) -> datetime | None:
    """Return the expiry date of the peer's certificate (UTC), or None without a readable one."""
    der = session.getpeercert(binary_form=True)
    try:
        return x509.load_der_x509_certificate(der).not_valid_after_utc if der else None
    except ValueError:
        return None


def listed_names(session: ssl.SSLObject) -> set[str]:
    """Return the host names in the peer's verified certificate, in lower case."""
    certificate: dict[str, Any] = session.getpeercert() or {}
    return {text.lower() for kind, text in certificate.get("subjectAltName", ()) if kind == "DNS"}


def expiry_warning(session: ssl.SSLObject, days: int) -> str:
    """Return a warning if the peer's certificate expires within ``days``, else an empty string."""
    not_after = end_of_validity(session) if days else None
    if not_after is None or not_after - datetime.now(UTC) > timedelta(days=days):
        return ""
    return f"the certificate expires on {not_after:%Y-%m-%d}"
