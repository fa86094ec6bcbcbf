"""The TLS credentials of a node: certificate files, or a certificate derived from the shared secret.

Files are reloaded when they change. If new files cannot be used, the old ones stay in use and the error is logged.
"""

import ctypes
import datetime as dt
import math
import os
import ssl
import stat
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Final, Protocol

import structlog
from cryptography import x509
from cryptography.hazmat.primitives.hashes import SHA256

from raft.errors import EXIT_WRONG_SETUP, RaftError, Refusal, RefusalCode
from raft.identity import NodeIdentity
from raft.network.certificates import derive_certificate, is_issued_by, key_id, read_identity
from raft.settings import TlsFiles

NO_CHECK_TIME: Final = 0x200000
"""OpenSSL's X509_V_FLAG_NO_CHECK_TIME. OpenSSL can compare dates only with the machine's clock, which may be wrong."""
_CODES: Final[tuple[tuple[str, RefusalCode], ...]] = (
    ("UNKNOWN_CA", "unknown-ca"),
    ("BAD_CERTIFICATE", "unknown-ca"),
    ("CERTIFICATE_UNKNOWN", "unknown-ca"),
    ("CERTIFICATE_VERIFY", "unknown-ca"),
    ("DECRYPT_ERROR", "unknown-ca"),
    ("BAD_RECORD_MAC", "bad-frame"),
    ("RECORD_LAYER_FAILURE", "bad-frame"),  # what newer versions of OpenSSL call the same
)
REVOKED_BYTES_MAX: Final = 1024 * 1024
_FINGERPRINT_DIGITS: Final = 64
_MFD_CLOEXEC: Final = 1


@dataclass(frozen=True, slots=True)
class CertificateStatus:
    """The certificate that this node uses. Times in seconds since 1970."""

    begins_at_s: float
    ends_at_s: float
    problem: str
    """Reason why newer files are not in use; empty if they are."""
    ca_ends_at_s: float = math.inf
    """When the certificate of the issuing CA expires."""


class Credentials(Protocol):
    """The contexts for mutual TLS 1.3, and the meaning of their results."""

    accepting: ssl.SSLContext
    dialling: ssl.SSLContext

    def certified(self, der: bytes, /) -> NodeIdentity | None:
        """Return the identity in a peer's certificate, if it has one. Raises ``Refusal`` unless it is trusted now."""

    def date_refusal(self, der: bytes, now_s: float, /) -> Refusal | None:
        """Return why a trusted certificate or its CA is not valid at a Unix time, or None. TLS does not check that."""

    def refusal_of(self, error: ssl.SSLError, /) -> Refusal:
        """Return why TLS failed."""


class SecretCredentials:
    """Trusts exactly the nodes that have the same secret; their hellos say which nodes they are.

    Without a secret, anyone can derive the key. ``raft.settings.check_security`` allows this on loopback only.
    """

    def __init__(self, secret: bytes | None) -> None:
        pair = derive_certificate(secret or b"")
        self.accepting = _new_context(ssl.PROTOCOL_TLS_SERVER)
        self.dialling = _new_context(ssl.PROTOCOL_TLS_CLIENT)
        with _readable_at_path(pair.certificate + pair.key) as path:
            for context in (self.accepting, self.dialling):
                context.load_verify_locations(cadata=pair.certificate.decode())
                context.load_cert_chain(path)

    def certified(self, _der: bytes) -> None:
        """The derived certificate names no node, and cannot be revoked."""

    def date_refusal(self, _der: bytes, _now_s: float) -> None:
        """The derived certificate is valid at any time."""

    def refusal_of(self, error: ssl.SSLError) -> Refusal:
        refusal = _refusal_of(error)
        if refusal.code == "unknown-ca":  # only another certificate can fail
            return Refusal("secret", "", by_peer=refusal.by_peer)
        return refusal


@contextmanager
def _readable_at_path(data: bytes) -> Iterator[str]:
    """Yield the path of a private file in memory: the ssl module reads keys only from paths."""
    # Portable builds of Python lack os.memfd_create. Unlike /dev/shm, this memory cannot be full.
    fd = ctypes.CDLL(None).memfd_create(b"raft-key", _MFD_CLOEXEC) if Path("/proc/self/fd").is_dir() else -1
    if fd >= 0:
        with os.fdopen(fd, "wb", buffering=0) as file:
            file.write(data)
            yield f"/proc/self/fd/{file.fileno()}"
    else:  # a strict container
        with tempfile.NamedTemporaryFile(dir="/dev/shm", buffering=0) as named:
            named.write(data)
            yield named.name


class FileCredentials:
    """The TLS files of a node, read once. Raises ``RaftError`` unless they belong to ``own``.

    Their dates do not matter here: the clock may be wrong, and a node answers DNS while it waits for new files.
    """

    def __init__(self, files: TlsFiles, own: NodeIdentity) -> None:
        self.certificate = self._check_own(files, own)
        self.key_id = key_id(self.certificate.public_key())
        self.authorities = _read_authorities(files.authority)
        self.issuer = self._find_issuer(files)
        self.revoked = read_revoked(files.revoked) if files.revoked is not None else frozenset()
        """SHA-256 fingerprints of revoked certificates."""
        self.accepting = _context(ssl.PROTOCOL_TLS_SERVER, files)
        self.dialling = _context(ssl.PROTOCOL_TLS_CLIENT, files)

    def certified(self, der: bytes) -> NodeIdentity:
        """Return the identity in the peer's certificate if it is trusted now. Raises ``Refusal``."""
        try:
            certificate = x509.load_der_x509_certificate(der)
            identity = read_identity(certificate)
        except ValueError as error:
            raise Refusal("certificate", str(error)) from error
        if fingerprint(certificate) in self.revoked:
            raise Refusal("revoked", f"{identity.node}, {fingerprint(certificate)[:16]}")
        if not any(is_issued_by(certificate, authority) for authority in self.authorities):
            raise Refusal("unknown-ca", identity.node)  # its CA was removed after the connection began
        return identity

    def date_refusal(self, der: bytes, now_s: float) -> Refusal | None:
        certificate = x509.load_der_x509_certificate(der)
        # The file may have a CA twice, with the same key and other dates.
        issuers = [authority for authority in self.authorities if is_issued_by(certificate, authority)]
        refusals = [_date_refusal(issuer, "its CA", now_s) for issuer in issuers]
        return _date_refusal(certificate, "certificate", now_s) or (refusals[0] if all(refusals) else None)

    def refusal_of(self, error: ssl.SSLError) -> Refusal:
        return _refusal_of(error)

    def _check_own(self, files: TlsFiles, own: NodeIdentity) -> x509.Certificate:
        try:
            certificate = x509.load_pem_x509_certificate(files.certificate.read_bytes())
            named = read_identity(certificate)
        except (OSError, ValueError) as error:
            raise _unusable(f"the certificate {files.certificate}", error) from error
        if named != own:
            raise RaftError(
                f"The certificate {files.certificate} belongs to the {named.role} {named.node!r} of cluster "
                f"{named.cluster!r}, and this is the {own.role} {own.node!r} of {own.cluster!r}: "
                "give this node its own certificate.",
                exit_code=EXIT_WRONG_SETUP,
            )
        return certificate

    def _find_issuer(self, files: TlsFiles) -> x509.Certificate:
        issuers = [authority for authority in self.authorities if is_issued_by(self.certificate, authority)]
        if not issuers:
            raise RaftError(
                f"The certificate {files.certificate} was not issued by the CA in {files.authority}: give "
                "this node the ca.pem and the certificate of the same cluster.",
                exit_code=EXIT_WRONG_SETUP,
            )
        return max(issuers, key=lambda issuer: issuer.not_valid_after_utc)

    def is_valid_at(self, now: dt.datetime) -> bool:
        """Return whether the certificate and its CA are valid at this time."""
        chain = (self.certificate, self.issuer)
        return all(link.not_valid_before_utc <= now <= link.not_valid_after_utc for link in chain)


def fingerprint(certificate: x509.Certificate) -> str:
    """Return the SHA-256 fingerprint in lower-case hexadecimal, as ``openssl x509 -fingerprint -sha256`` does."""
    return certificate.fingerprint(SHA256()).hex()


def read_revoked(path: Path) -> frozenset[str]:
    """Read fingerprints, one per line, without colons and ``#`` comments. Raises ``RaftError``."""
    fingerprints = set()
    try:
        with path.open("rb") as file:
            data = file.read(REVOKED_BYTES_MAX + 1)
    except OSError as error:
        raise _unusable(f"the list of revoked certificates {path}", error) from error
    if len(data) > REVOKED_BYTES_MAX:
        raise _bad_revoked(path, f"has more than {REVOKED_BYTES_MAX} bytes")
    for number, line in enumerate(data.decode("utf-8", "replace").splitlines(), 1):
        digits = line.partition("#")[0].strip().replace(":", "").lower()
        if digits and (len(digits) != _FINGERPRINT_DIGITS or not set(digits) <= set("0123456789abcdef")):
            raise _bad_revoked(path, f"has no SHA-256 fingerprint in line {number}")
        fingerprints.add(digits)
    return frozenset(fingerprints - {""})


def _refusal_of(error: ssl.SSLError) -> Refusal:
    if isinstance(error, ssl.SSLCertVerificationError):
        return Refusal("unknown-ca", error.verify_message)
    reason = error.reason or ""
    detail = reason.lower().replace("_", " ")
    for part, code in _CODES:
        if part in reason:
            return Refusal(code, detail, by_peer="ALERT" in reason)  # an alert is the peer's verdict
    return Refusal("tls", detail)


def _date_refusal(certificate: x509.Certificate, what: str, now_s: float) -> Refusal | None:
    begins = certificate.not_valid_before_utc
    ends = certificate.not_valid_after_utc
    if now_s > ends.timestamp():
        return Refusal("expired", f"{what} has expired on {ends:%Y-%m-%d}")
    if now_s < begins.timestamp():
        return Refusal("not-yet-valid", f"{what} is valid from {begins:%Y-%m-%d}")
    return None


def _untimely(files: TlsFiles, credentials: FileCredentials, now: dt.datetime) -> RaftError:
    chain = (credentials.certificate, credentials.issuer)
    begins = max(link.not_valid_before_utc for link in chain)
    ends = min(link.not_valid_after_utc for link in chain)
    if now > ends:
        what = "it has expired: run qdns cert renew NODE on the machine that has the CA key"
    else:
        what = "it is not valid yet: synchronize the clock of this machine with NTP"
    return RaftError(
        f"The certificate {files.certificate} is valid from {begins:%Y-%m-%d} to {ends:%Y-%m-%d}, and the clock says "
        f"{now:%Y-%m-%d}; {what}.",
        exit_code=EXIT_WRONG_SETUP,
    )


def _read_authorities(path: Path) -> list[x509.Certificate]:
    try:
        return x509.load_pem_x509_certificates(path.read_bytes())
    except (OSError, ValueError) as error:
        raise _unusable(f"the CA certificate {path}", error) from error


def _new_context(protocol: int) -> ssl.SSLContext:
    context = ssl.SSLContext(protocol)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.check_hostname = False  # a node is identified by the URI in its certificate, not by its address
    context.verify_mode = ssl.CERT_REQUIRED
    if protocol == ssl.PROTOCOL_TLS_SERVER:
        context.num_tickets = 0  # no resumption: every connection verifies the certificates
    return context


def _context(protocol: int, files: TlsFiles) -> ssl.SSLContext:
    context = _new_context(protocol)
    context.verify_flags |= NO_CHECK_TIME  # see ``date_refusal``
    try:
        context.load_verify_locations(files.authority)
    except (OSError, ValueError) as error:
        raise _unusable(f"the CA certificate {files.authority}", error) from error
    try:
        files.key.open("rb").close()
    except OSError as error:
        raise _unusable(f"the key {files.key}", error) from error
    try:
        context.load_cert_chain(files.certificate, files.key, password=_no_password)
    except (OSError, ValueError) as error:
        raise _unusable(f"the key {files.key}, or it does not match the certificate", error) from error
    return context


def _no_password() -> bytes:
    raise ValueError("it is encrypted with a password; a node needs it unencrypted")


def _bad_revoked(path: Path, what: str) -> RaftError:
    return RaftError(
        f"The list of revoked certificates {path} {what}: write one fingerprint per line, "
        "as openssl x509 -noout -fingerprint -sha256 prints it after the equals sign.",
        exit_code=EXIT_WRONG_SETUP,
    )


def _unusable(what: str, error: Exception) -> RaftError:
    detail = error.strerror if isinstance(error, OSError) and error.strerror else error
    return RaftError(
        f"The node cannot use {what}: {detail}. "
        "Correct the path or its permissions, or create the file again with qdns init.",
        exit_code=EXIT_WRONG_SETUP,
    )


logger = structlog.get_logger()

WARN_DAYS: Final = 30
"""Warn this long before a certificate expires."""
_WARN_AGAIN: Final = dt.timedelta(hours=12)

_Stamps = tuple[tuple[int, int, int] | None, ...]


def _now() -> dt.datetime:
    return dt.datetime.now(dt.UTC)


class TlsReloader:
    """The TLS files of the node ``own``. Raises ``RaftError`` if they cannot be used at the start."""

    def __init__(self, files: TlsFiles, own: NodeIdentity, *, now: Callable[[], dt.datetime] = _now) -> None:
        self._files = files
        self._own = own
        self._now = now
        self._loaded = self._seen = _stamps(files)
        self._waiting: FileCredentials | None = None
        """Newer files that were refused only for their dates."""
        self._warned_event = ""
        self._warned_at = dt.datetime.min.replace(tzinfo=dt.UTC)
        self.credentials = FileCredentials(files, own)
        self.status = self._described()
        self._warn_if_key_is_exposed()
        self.warn_of_expiry()

    def look(self) -> bool:
        """Reload the files if they changed, and return whether the new ones are in use.

        Changed files are loaded only once they have stayed the same from one call to the next.
        """
        stamps = _stamps(self._files)
        # Certificate and key are replaced one after the other. In between they do not match.
        is_still = stamps == self._seen
        self._seen = stamps
        is_due = self._waiting is not None and self._may_use(self._waiting)
        return is_still and (stamps != self._loaded or is_due) and self.reload()

    def _may_use(self, fresh: FileCredentials) -> bool:
        """Files that are not valid now never replace valid ones, unless the node has renewed them itself."""
        now = self._now()
        return self._files.is_renewed or fresh.is_valid_at(now) or not self.credentials.is_valid_at(now)

    def reload(self) -> bool:
        """Reload the files now. False if they cannot be used; ``status`` has the reason."""
        self._loaded = self._seen = _stamps(self._files)
        self._waiting = None
        try:
            fresh = FileCredentials(self._files, self._own)
        except RaftError as error:
            return self._refuse(error)
        if not self._may_use(fresh):
            self._waiting = fresh
            return self._refuse(_untimely(self._files, fresh, self._now()))
        self.credentials = fresh
        self.status = self._described()
        self._warned_event = ""
        ends = self.credentials.certificate.not_valid_after_utc
        logger.info("certificate.reloaded", ends=f"{ends:%Y-%m-%d}", revoked=len(self.credentials.revoked))
        self._warn_if_key_is_exposed()
        self.warn_of_expiry()
        return True

    def _refuse(self, error: RaftError) -> bool:
        self.status = self._described(str(error))
        logger.error("certificate.not_reloaded", detail=str(error))
        return False

    def warn_of_expiry(self) -> None:
        """Log, at most every 12 hours, that the certificate expires soon or has expired."""
        now = self._now()
        ends = self.credentials.certificate.not_valid_after_utc
        event = "certificate.expired" if now > ends else "certificate.ends_soon"
        if ends - now >= dt.timedelta(days=WARN_DAYS):
            return
        if self._warned_event == event and now - self._warned_at < _WARN_AGAIN:
            return
        self._warned_event = event
        self._warned_at = now
        log = logger.error if now > ends else logger.warning
        hint = f"qdns cert renew {self._own.node}, on the machine that has the CA key"
        if self._files.is_renewed:
            hint = "the node renews it by itself; qdns status shows why if it cannot"
        log(event, ends=f"{ends:%Y-%m-%d %H:%M}", hint=hint)

    def _described(self, problem: str = "") -> CertificateStatus:
        certificate = self.credentials.certificate
        return CertificateStatus(
            begins_at_s=certificate.not_valid_before_utc.timestamp(),
            ends_at_s=certificate.not_valid_after_utc.timestamp(),
            problem=problem,
            ca_ends_at_s=self.credentials.issuer.not_valid_after_utc.timestamp(),
        )

    def _warn_if_key_is_exposed(self) -> None:
        if is_world_readable(self._files.key):
            logger.warning(
                "certificate.key_exposed",
                key=str(self._files.key),
                hint="qdns config check says how to protect it",
            )


def check_files(files: TlsFiles, own: NodeIdentity) -> dt.datetime:
    """Return when the certificate expires. Raises ``RaftError`` unless the files belong to ``own``."""
    return FileCredentials(files, own).certificate.not_valid_after_utc


def is_world_readable(path: Path) -> bool:
    """Return whether every user of this machine can read the file; False if it is missing."""
    try:
        return bool(path.stat().st_mode & stat.S_IROTH)
    except OSError:
        return False


def _stamps(files: TlsFiles) -> _Stamps:
    paths = (files.authority, files.certificate, files.key, files.revoked)
    return tuple(_stamp(path) if path is not None else None for path in paths)


def _stamp(path: Path) -> tuple[int, int, int] | None:
    try:
        status = path.stat()
    except OSError:
        return None
    return status.st_mtime_ns, status.st_size, status.st_ino
