"""The files of a node's ACME client: its account key, its certificate, and the time of its next attempt."""

import contextlib
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

import msgspec
from cryptography import x509
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from node.certificates.api import ApiCertificate
from node.certificates.files import CertificateFiles, parse_certificates
from node.certificates.issuing import create_key
from node.util.files import replace_file
from raft.network.certificates import key_pem

_PRIVATE = 0o600
_CLOCK_SKEW_S_MAX = 3600


class AcmeError(Exception):
    """The node got no certificate; the message says why."""

    def __init__(self, cause: str, retry_after_s: float = 0.0) -> None:
        super().__init__(cause)
        self.retry_after_s = retry_after_s
        """The pause that the CA asks for."""


class AcmeBackoff(msgspec.Struct, frozen=True):
    """The orders that have failed since the last success."""

    failures: int = 0
    retry_at_s: float = 0.0
    cause: str = ""


@dataclass(frozen=True, slots=True)
class AcmeCertificate:
    """A certificate that is ready for handshakes. Times are seconds since 1970."""

    served: ApiCertificate
    leaf: x509.Certificate
    renew_at_s: float
    ends_at_s: float


class AcmeStore:
    """The files in a data directory. All methods wait for the disk, and may raise ``OSError``."""

    def __init__(self, data_dir: Path, directory: str, names: Sequence[str]) -> None:
        self._account_path = data_dir / "acme-account.key"
        self._certificate_path = data_dir / "acme-certificate.pem"
        self._backoff_path = data_dir / "acme-backoff"
        self._names = names
        # The files of the certificate and of the backoff begin with this line, so that a change of the CA or of
        # the names causes a new order at once.
        self._heading = f"# {directory} {' '.join(names)}\n".encode()

    def account_key(self) -> bytes:
        """Return the account key in PEM. A missing or damaged one is replaced, which makes a new account."""
        try:
            key = self._account_path.read_bytes()
            load_pem_private_key(key, password=None)
        except FileNotFoundError, ValueError:
            key = key_pem(create_key())
            replace_file(self._account_path, key, _PRIVATE)
        return key

    def load_certificate(self) -> AcmeCertificate:
        path = self._certificate_path
        content = path.read_bytes()
        leaf = parse_certificates(content, str(path))[0]
        begins_s = leaf.not_valid_before_utc.timestamp()
        ends_s = leaf.not_valid_after_utc.timestamp()
        renew_at_s = begins_s + (ends_s - begins_s) * 2 / 3 if content.startswith(self._heading) else 0.0
        return AcmeCertificate(
            ApiCertificate(CertificateFiles(path, path), "the dashboard"), leaf, renew_at_s, ends_s
        )

    def save_certificate(self, chain_and_key: bytes, now_s: float) -> None:
        """Write the certificate and its key into one file, so that no crash separates them.

        An unusable certificate raises ``AcmeError`` or ``BadCertificate``, and the present one stays.
        """
        leaf = parse_certificates(chain_and_key, "the response of the CA")[0]
        begins = leaf.not_valid_before_utc
        ends = leaf.not_valid_after_utc
        if not begins.timestamp() - _CLOCK_SKEW_S_MAX <= now_s < ends.timestamp():
            raise AcmeError(f"the new certificate is valid from {begins} to {ends}, so a clock may be wrong")
        # OpenSSL refuses another key or a weak chain, but it reads only files.
        trial = self._certificate_path.with_suffix(".trial")
        try:
            replace_file(trial, chain_and_key, _PRIVATE)
            hosts = ApiCertificate(CertificateFiles(trial, trial), "the dashboard").hosts
        finally:
            trial.unlink(missing_ok=True)
        if not hosts.issuperset(self._names):
            raise AcmeError("the CA has issued a certificate for other names")
        replace_file(self._certificate_path, self._heading + chain_and_key, _PRIVATE)

    def load_backoff(self) -> AcmeBackoff:
        with contextlib.suppress(FileNotFoundError, msgspec.DecodeError):
            content = self._backoff_path.read_bytes()
            if content.startswith(self._heading):
                return msgspec.json.decode(content.removeprefix(self._heading), type=AcmeBackoff)
        return AcmeBackoff()

    def save_backoff(self, backoff: AcmeBackoff) -> None:
        replace_file(self._backoff_path, self._heading + msgspec.json.encode(backoff))
