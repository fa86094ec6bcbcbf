"""Issue, renew and revoke certificates in the directory that ``qdns init`` created.

API certificates are included if ``[api] tls`` has this CA as its ``ca``; those of other CAs are never replaced.
"""

import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from node.certificates.files import BadCertificate, CertificateFiles, read_certificates
from node.cli.errors import ExitCode, Failure, usage
from node.cli.machine.atomic_files import (
    PRIVATE,
    NewFile,
    as_folder_owner,
    check_links,
    keep_copy,
    replace,
    write_new,
)
from node.util.addresses import certified_hosts
from node.util.paths import exists

if TYPE_CHECKING:
    from cryptography import x509

    from node.config.model import Config
    from node.config.schema import ClusterTlsTable
    from raft.identity import Role
    from raft.network.certificates import KeyPair


class ApiCertificates:
    """API certificates of the nodes."""

    def __init__(self, config: "Config", ca: Path, read: "Callable[[Path], list[x509.Certificate]]") -> None:
        self._config = config
        self._ca = ca
        self._read = read

    def files(self, node: str) -> CertificateFiles | None:
        """Return the paths for a node's API certificate, None if it is not from this CA."""
        tls = self._config.tables_of(node).api.tls
        if tls is None or tls.ca is None or tls.ca.resolve() != self._ca.resolve():
            return None
        kind, _, key = tls.key.reference.partition(":")
        if kind != "file":
            return None
        return CertificateFiles(tls.cert, Path(key))

    def make(
        self, ca: "KeyPair", node: str, role: "Role | None", more_hosts: Sequence[str], days: int
    ) -> CertificateFiles | None:
        """Create or renew an API certificate and key; replaced files go to ``old``.

        Returns None without an API certificate of this CA, or without a known name. Raises
        ``Failure`` for an invalid name.
        """
        files = self.files(node)
        if files is None or not self._is_from_cluster(files):
            return None
        present = self._read(files.cert)[0] if exists(files.cert) else None
        hosts = self._hosts(node, role, present, more_hosts)
        if not hosts:
            return None
        pair = _issued(ca, node, role, hosts, days)
        if present is None:
            _write_pair(files, pair, self._config.base)
        else:
            _replace_pair(files, present, pair, self._config.base)
        return files

    def nodes_with_old_ca(self, ca: "x509.Certificate", nodes: Sequence[str]) -> Iterator[str]:
        """Yield the nodes whose API certificate is from an old CA."""
        from raft.network.certificates import is_issued_by

        for node in nodes:
            files = self.files(node)
            if files is None or not exists(files.cert) or not self._is_from_cluster(files):
                continue
            if not is_issued_by(self._read(files.cert)[0], ca):
                yield node

    def _is_from_cluster(self, files: CertificateFiles) -> bool:
        """Check that the certificate is from a CA of the cluster, or missing. Former CAs have the same name."""
        if not exists(files.cert):
            return True
        present = self._read(files.cert)[0]
        return any(present.issuer == ca.subject for ca in self._read(self._ca))

    def _hosts(
        self, node: str, role: "Role | None", present: "x509.Certificate | None", more: Sequence[str]
    ) -> list[str]:
        """Return the names and addresses for an API certificate; empty if none is known."""
        from node.certificates.issuing import hosts_in

        hosts = list(more)
        if present is not None:  # a renewal keeps the names that --api-host added earlier
            hosts += hosts_in(present)
        member = next((member for member in self._config.nodes if member.name == node), None)
        if member is not None:
            hosts += certified_hosts(node, role or "", member.raft, member.api)
        if not hosts:
            return []
        return list(dict.fromkeys(hosts if role == "replica" else [*hosts, node]))


def _issued(ca: "KeyPair", node: str, role: "Role | None", hosts: Sequence[str], days: int) -> "KeyPair":
    from node.certificates.issuing import issue_server_certificate

    try:
        return issue_server_certificate(ca, node, hosts, role=role, days=days)
    except ValueError as error:
        raise usage(f"cannot create a certificate for {', '.join(hosts)}: {error}") from None


def check_host(text: str) -> str:
    """Check a host name or address for a certificate. Raises ``Failure``."""
    is_plain = text.isascii() and text.isprintable() and not set(text) & set(" /@*?#\\\"'")
    if not text or not is_plain or len(text) > 253:
        raise usage(f"--api-host: {text!r} is not a host name or IP address")
    return text


CA_KEY = Path("offline/ca.key")
REVOKED_HEAD = b"""# Revoked certificates of this cluster: SHA-256 fingerprints, one per line.
# qdns cert revoke NODE adds them. Copy this file to all nodes; they reload it automatically.
"""


def _normalize_fingerprints(text: bytes) -> bytes:
    # A fingerprint that was added by hand can be in the form of openssl, AB:CD:...
    return text.lower().replace(b":", b"")


class CaDirectory:
    """The CA of a cluster, and the certificates that it issued."""

    def __init__(self, config: "Config", ca_key: Path | None) -> None:
        self.cluster = config.cluster.name
        self.nodes = tuple(node.name for node in config.nodes)
        self.own_node = config.cluster.node
        """The node of this machine; None if the configuration is for several nodes."""
        self._roles: dict[str, Role] = {node.name: node.role for node in config.nodes}
        self._config = config
        tls = self._tls(config.node.name)
        self.is_online = tls.ca_key is not None
        """Whether the voters have the key, and the nodes renew their certificates by themselves."""
        self.ca_key = ca_key or tls.ca_key or config.base / CA_KEY
        self.new_ca_key = self.ca_key.with_name(f"new-{self.ca_key.name}")
        """Where the key of a new online CA waits until all nodes trust that CA."""
        self.ca = tls.ca
        self.revoked = tls.revoked
        self._apis = ApiCertificates(config, self.ca, _read)

    def is_replica(self, node: str) -> bool:
        """Return whether the configuration lists a node as a replica."""
        return self._roles.get(node) == "replica"

    def issue(self, node: str, *, replica: bool = False) -> CertificateFiles:
        """Create the first certificate of a node, with its role. Raises ``Failure`` if it has one."""
        files = self.files(node)
        pair = self._make(node, "replica" if replica else self._roles.get(node, "voter"))
        _write_pair(files, pair, self._config.base)
        return files

    def renew(self, node: str) -> CertificateFiles:
        """Create a new certificate and key for a node; the old ones go to ``old``. Raises ``Failure``."""
        files = self.files(node)
        if not exists(files.cert):
            raise Failure(
                f"{node} has no certificate ({files.cert} is missing)",
                ExitCode.NOT_FOUND,
                hint=f"create it: qdns cert issue {node}",
            )
        present = _read(files.cert)[0]
        pair = self._make(node, self._certificate_role(files.cert, present))
        _replace_pair(files, present, pair, self._config.base)
        return files

    def issues_api_certificate(self, node: str) -> bool:
        """Check whether the API certificate of a node is from this CA."""
        return self._apis.files(node) is not None

    def issue_api_certificate(self, node: str, hosts: Sequence[str] = ()) -> CertificateFiles | None:
        """Create or renew the API certificate of a node; ``hosts`` are additional names and addresses."""
        role = None
        if self.is_online:
            path = self.files(node).cert
            role = self._certificate_role(path, _read(path)[0])
        return self._apis.make(self._pair(), node, role, hosts, self._lifetime_days())

    def revoke(self, node: str) -> list[str]:
        """Revoke all certificates of a node in this directory; return the new fingerprints. Raises ``Failure``."""
        from raft.network.tls import fingerprint

        if self.is_online:
            raise Failure(
                "with an online CA, revoking a certificate does not keep a node out: nodes renew their own",
                ExitCode.CONFLICT,
                hint=f"qdns node delete {node}; if it was a voter, also replace the CA: qdns cert new-ca",
            )
        if self.revoked is None:
            raise Failure(
                "the configuration has no list of revoked certificates",
                ExitCode.CONFIG,
                hint='add to [cluster.tls]: revoked = "tls/revoked"',
            )
        fingerprints: list[str] = []
        for path in self._certificates_of(node):
            fingerprints += map(fingerprint, _read(path))
        if not fingerprints:
            raise Failure(
                f"no certificate of {node} found",
                ExitCode.NOT_FOUND,
                hint=f"add its fingerprint to {self.revoked}: openssl x509 -noout -fingerprint -sha256 -in FILE",
            )
        text = self.revoked.read_bytes() if exists(self.revoked) else REVOKED_HEAD
        normalized = _normalize_fingerprints(text)
        added = [digest for digest in fingerprints if digest.encode() not in normalized]
        lines = "".join(f"{digest}  # {node}\n" for digest in added)
        if text and not text.endswith(b"\n"):
            text += b"\n"
        _replace(self.revoked, NewFile(text + lines.encode()), self._config.base)
        return added

    def is_revoked(self, node: str) -> bool:
        """Return whether the present certificate of a node is revoked."""
        from raft.network.tls import fingerprint

        if self.revoked is None or not exists(self.revoked):
            return False
        digest = fingerprint(_read(self.files(node).cert)[0])
        return digest.encode() in _normalize_fingerprints(self.revoked.read_bytes())

    def start_ca_replacement(self) -> None:
        """Create a new CA; nodes trust the old one as well."""
        from cryptography.hazmat.primitives.serialization import Encoding

        from node.certificates.issuing import create_ca

        old = self._pair()
        new = create_ca(self.cluster)
        base = self._config.base
        trusted = b"".join(certificate.public_bytes(Encoding.PEM) for certificate in _read(self.ca))
        if self.is_online:
            self._check_no_replacement()
            # A voter signs with the key in ``ca_key`` at once, and the other nodes do not know the new CA yet.
            _replace(self.new_ca_key, NewFile(new.key, PRIVATE), base)
            _replace(self.ca, NewFile(new.certificate + trusted), base)
            return
        # The key is written last. A refusal only then would leave a CA in ``ca`` whose key nobody has.
        check_links(self.ca_key)
        serial = f"{_certificate_of(old).serial_number:x}"[:16]
        keep_copy(self.ca_key, self.ca_key.parent / "old" / f"ca-{serial}.key")
        # The certificates go first: after a failure between the two, the old key still matches one of them.
        _replace(self.ca, NewFile(new.certificate + trusted), base)
        replace(self.ca_key, NewFile(new.key, PRIVATE))

    def _check_no_replacement(self) -> None:
        if len(_read(self.ca)) > 1:
            raise Failure(
                f"the CA is already being replaced: {self.ca} has more than one certificate",
                ExitCode.CONFLICT,
                hint="finish the remaining steps, then run qdns cert drop-old-ca",
            )

    def finish_ca_replacement(self) -> None:
        """Trust only the new CA. Raises ``Failure`` while certificates of the old one are in use."""
        from raft.network.certificates import is_issued_by

        pair = self._pair()
        ca = _certificate_of(pair)
        if self.is_online and ca != _read(self.ca)[0]:
            raise Failure(
                f"{self.ca_key} is still the key of the old CA",
                ExitCode.CONFLICT,
                hint=f"install {self.new_ca_key.name} as {self.ca_key} on every voter",
            )
        issued = [node for node in self.nodes if exists(self.files(node).cert)]
        outdated = [node for node in issued if not is_issued_by(_read(self.files(node).cert)[0], ca)]
        outdated = list(dict.fromkeys([*outdated, *self._apis.nodes_with_old_ca(ca, self.nodes)]))
        if outdated:
            raise Failure(
                f"certificates issued by the old CA are still in use: {', '.join(outdated)}",
                ExitCode.CONFLICT,
                hint=f"qdns cert renew {outdated[0]}",
            )
        _replace(self.ca, NewFile(pair.certificate), self._config.base)

    def files(self, node: str) -> CertificateFiles:
        """Return the paths for the certificate and key of a node. Raises ``Failure``."""
        tls = self._tls(node)
        kind, _, rest = tls.key.reference.partition(":")
        key = Path(rest) if kind == "file" else tls.cert.with_suffix(".key")
        return CertificateFiles(tls.cert, key)

    def expiry_date(self, node: str) -> str:
        """Return the expiry date of a node's certificate."""
        return f"{_read(self.files(node).cert)[0].not_valid_after_utc:%Y-%m-%d}"

    def _tls(self, node: str) -> "ClusterTlsTable":
        tls = self._config.tables_of(node).cluster.tls
        if tls is None:
            raise Failure(
                "the configuration has no [cluster.tls] table",
                ExitCode.CONFIG,
                hint="create the files in a new directory: qdns init --cluster NAME --node ... --out DIR",
            )
        return tls

    def _certificates_of(self, node: str) -> Iterator[Path]:
        """Yield the paths of a node's present certificate and of those that it replaced."""
        present = self.files(node).cert
        if exists(present):
            yield present
        yield from sorted((present.parent / "old").glob(f"{present.stem}-*{present.suffix}"))

    @staticmethod
    def _certificate_role(path: Path, certificate: "x509.Certificate") -> "Role":
        from raft.network.certificates import read_identity

        try:
            return read_identity(certificate).role
        except ValueError as error:
            raise Failure(f"{path} is not a node certificate: {error}", ExitCode.CONFLICT) from None

    def _make(self, node: str, role: "Role") -> "KeyPair":
        from node.certificates.issuing import issue
        from raft.identity import NodeIdentity

        pair = self._pair()
        ends = _certificate_of(pair).not_valid_after_utc
        if ends.timestamp() < time.time():
            raise Failure(
                f"the CA expired on {ends:%Y-%m-%d}, so nodes would refuse its certificates",
                ExitCode.CONFLICT,
                hint="replace it, starting with qdns cert new-ca",
            )
        return issue(pair, NodeIdentity(self.cluster, node, role), days=self._lifetime_days())

    def _lifetime_days(self) -> int:
        """Return the period of new certificates. It is short if the nodes renew them by themselves."""
        from node.certificates.authority import LIFETIME_DAYS
        from node.certificates.issuing import NODE_DAYS

        return LIFETIME_DAYS if self.is_online else NODE_DAYS

    def _pair(self) -> "KeyPair":
        """Return the CA's certificate and key. Raises ``Failure``."""
        from node.certificates.authority import CertificateError, load_authority

        try:
            return load_authority(self.ca, self.ca_key)
        except CertificateError as error:
            if error.__cause__ is None:
                raise Failure(str(error), ExitCode.CONFLICT, hint="use --ca-key FILE") from None
            raise Failure(
                str(error),
                ExitCode.USAGE if exists(self.ca_key) else ExitCode.NOT_FOUND,
                hint="run this where the key is stored, or use --ca-key FILE",
            ) from None


def _write_pair(files: CertificateFiles, pair: "KeyPair", base: Path) -> None:
    write_new({files.cert: NewFile(pair.certificate), files.key: NewFile(pair.key, PRIVATE)}, base)


def _replace_pair(files: CertificateFiles, present: "x509.Certificate", pair: "KeyPair", base: Path) -> None:
    """Replace a certificate and key; keep the present ones in ``old``."""
    serial = f"{present.serial_number:x}"[:16]
    for path in (files.cert, files.key):
        with as_folder_owner(path, base):
            if exists(path):
                keep_copy(path, path.parent / "old" / f"{path.stem}-{serial}{path.suffix}")
    _replace(files.cert, NewFile(pair.certificate), base)
    _replace(files.key, NewFile(pair.key, PRIVATE), base)


def _replace(path: Path, file: NewFile, base: Path) -> None:
    with as_folder_owner(path, base):
        replace(path, file)


def _read(path: Path) -> "list[x509.Certificate]":
    """Read the certificates of a file. Raises ``Failure``."""
    try:
        return read_certificates(path)
    except BadCertificate as error:
        raise Failure(str(error), ExitCode.USAGE) from None


def _certificate_of(pair: "KeyPair") -> "x509.Certificate":
    from cryptography import x509

    return x509.load_pem_x509_certificate(pair.certificate)
