"""Loads certificates and keys, and reloads those of DNS over TLS and the HTTP API when their files change."""

import asyncio
import ssl
from asyncio.sslproto import SSLProtocol
from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path
from typing import TYPE_CHECKING, Any, Protocol

from node.util.faults import Fault, faults

if TYPE_CHECKING:
    from cryptography import x509

DOT = ("dot",)
"""The ALPN name of DNS over TLS (RFC 7858 section 3.1)."""
HTTP = ("http/1.1",)
"""The ALPN name of HTTP/1.1 (RFC 7301 section 6)."""
_POLL_S = 5.0
_X509_V_ERR_APPLICATION_VERIFICATION = 50

Marks = tuple[tuple[int, int, int], ...]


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
        if ca.is_dir():
            context.load_verify_locations(capath=ca)
        else:
            context.load_verify_locations(cafile=ca)
    except OSError as error:
        raise BadCertificate(f"cannot read CA certificates from {ca}: {error.strerror or error}") from None


def read_certificates(path: Path) -> "list[x509.Certificate]":
    """Return the certificates in a PEM file; there is at least one. Raises ``BadCertificate``."""
    try:
        return parse_certificates(path.read_bytes(), str(path))
    except OSError as error:
        raise BadCertificate(f"cannot read {path}: {(error.strerror or '').lower()}") from None


def parse_certificates(content: bytes, source: str) -> "list[x509.Certificate]":
    """Like ``read_certificates``; ``source`` names the content in the error."""
    from cryptography import x509  # noqa: PLC0415 - the TCP worker has only the standard library

    try:
        return x509.load_pem_x509_certificates(content)
    except ValueError:
        raise BadCertificate(f"{source} contains no PEM certificate") from None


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


def _new_client_context(ca: Path | None) -> ssl.SSLContext:
    if ca is None:
        return ssl.create_default_context()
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
    error.verify_code, error.verify_message = _X509_V_ERR_APPLICATION_VERIFICATION, reason
    return error


class Certificate:
    """A TLS context that uses the newest valid certificate. The constructor raises ``BadCertificate``."""

    def __init__(
        self,
        files: CertificateFiles,
        poll_s: float = _POLL_S,
        alpn: tuple[str, ...] = DOT,
        purpose: str = "DNS over TLS",
    ) -> None:
        """``purpose`` names the server in faults."""
        self.purpose = purpose
        self.files = files
        self.alpn = alpn
        self.poll_s = poll_s
        self._marks = _marks(files)  # first, so that a change during loading is noticed
        self._current = _server_context(files, alpn)
        self.context = _server_context(files, alpn)
        """Every handshake uses the newest certificate: the callback also runs without a server name."""
        self.context.sni_callback = self._choose

    def _choose(self, connection: ssl.SSLObject, _name: str | None, _context: ssl.SSLContext) -> None:
        self.present_to(connection)

    def present_to(self, connection: ssl.SSLObject) -> None:
        """Make a handshake use the newest certificate."""
        connection.context = self._current

    def reload(self, files: CertificateFiles | None = None) -> bool:
        """Load the certificate again, or from other files; return False and keep the old one if it is invalid."""
        new_files = files or self.files
        marks = _marks(new_files)
        try:
            fresh = _server_context(new_files, self.alpn)
        except BadCertificate as error:
            self._log(error)
            self._marks = marks
            return False
        self.files, self._current, self._marks = new_files, fresh, marks
        for name in ("verify_mode", "minimum_version", "options", "num_tickets"):
            setattr(self.context, name, getattr(fresh, name))  # a connection takes them before ``_choose``
        self._log(None)
        return True

    def _log(self, problem: BadCertificate | None) -> None:
        import structlog  # noqa: PLC0415 - the TCP worker has only the standard library

        logger = structlog.get_logger()
        purpose = self.purpose
        if problem is None:
            logger.info("certificate.loaded", cert=str(self.files.cert))
            faults.end("certificate_refused", purpose)
        else:
            logger.error("certificate.refused", detail=str(problem))
            text = f"{purpose} still uses its old certificate: {problem}"
            faults.begin(Fault("certificate_refused", "warning", text), purpose)

    async def watch(self) -> None:
        """Reload when a file changes, until cancelled."""
        while True:
            await asyncio.sleep(self.poll_s)
            if _marks(self.files) != self._marks:
                self.reload()


def _server_context(files: CertificateFiles, alpn: tuple[str, ...]) -> ssl.SSLContext:
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.set_alpn_protocols(list(alpn))
    load_key_pair(context, files.cert, files.key)
    if files.ca is not None:
        load_authorities(context, files.ca)
        context.verify_mode = ssl.CERT_REQUIRED
        # A resumed session shows no certificate, and would outlast a change of the CA.
        context.minimum_version = ssl.TLSVersion.TLSv1_3  # as RFC 9103 requires; 1.2 resumes without tickets
        context.options |= ssl.OP_NO_TICKET
        context.num_tickets = 0
    return context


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


def _marks(files: CertificateFiles) -> Marks:
    """Return time, inode and size of the files, zeros for a missing one."""
    marks = []
    for path in filter(None, (files.cert, files.key, files.ca)):
        try:
            status = path.stat()
            marks.append((status.st_mtime_ns, status.st_ino, status.st_size))
        except OSError:
            marks.append((0, 0, 0))
    return tuple(marks)


_BUFFER_BYTES = 32 * 1024


class Countable(Protocol):
    """The connection limit that ``TlsProtocol`` needs of the protocol above it."""

    def open(self, transport: asyncio.Transport) -> bool:
        """Count the connection before the handshake; return False to close it."""

    def forget(self) -> None:
        """Stop counting the connection; may be called twice."""


class TlsProtocol(SSLProtocol):
    """TLS under ``protocol``; made by the factory of a ``create_server`` that has no ``ssl``.

    With ``ssl``, asyncio reports a connection only after the handshake, uses a buffer of 256 KiB, and leaves it to the
    garbage collector if the handshake fails.
    """

    max_size = _BUFFER_BYTES

    def __init__(self, protocol: Countable, context: ssl.SSLContext, handshake_s: float) -> None:
        super().__init__(
            asyncio.get_running_loop(),
            protocol,  # type: ignore[arg-type]
            context,
            None,  # type: ignore[arg-type]
            server_side=True,
            ssl_handshake_timeout=handshake_s,  # type: ignore[arg-type]
            ssl_shutdown_timeout=handshake_s,
        )
        self._countable = protocol

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        """Begin the handshake unless there are too many connections (asyncio's call)."""
        if self._countable.open(transport):
            super().connection_made(transport)
        else:
            transport.abort()

    def connection_lost(self, exc: BaseException | None) -> None:
        """Forget the connection, also when its handshake failed (asyncio's call)."""
        super().connection_lost(exc)
        self._countable.forget()
        del self._countable  # it may refer to this object
        if exc is not None:
            exc.__traceback__ = None  # its frames hold the exception itself, and the buffers
