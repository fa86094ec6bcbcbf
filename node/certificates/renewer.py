"""Keeps the certificate files of this node current. Raft and the API reload them as they do any changed file."""

import os
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import msgspec
import structlog
from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from node.certificates import replicas
from node.certificates.authority import CertificateError, load_authority
from node.certificates.files import CertificateFiles, parse_certificates, read_certificates
from node.certificates.issuing import hosts_in, role_in, signing_request
from node.certificates.node_client import node_context
from node.certificates.rules import ClusterTime, is_due, issue_successor, member_hosts, next_hosts, suits
from node.state.state import State
from node.util.faults import Fault, faults
from node.util.files import replace_file
from node.util.http_client import HttpError, Limits, fetch
from node.util.threads import run_in_own_thread
from node.util.timers import next_period
from raft.identity import NodeIdentity
from raft.network.certificates import is_issued_by
from raft.settings import TlsFiles
from raft.status import RaftStatus

logger = structlog.get_logger()

PERIOD_S: Final = 5.0
_VOTER_LIMITS: Final = Limits(3.0, 64 * 1024)


@dataclass(frozen=True, slots=True)
class RenewalSettings:
    """The files of a node whose cluster has an online CA."""

    identity: NodeIdentity
    raft: TlsFiles
    ca_key: Path
    """Only voters have this file."""
    api: CertificateFiles | None
    """None unless the cluster's CA verifies the API."""
    hosts: tuple[str, ...]
    """The names and addresses of this node in its configuration."""


class _VoterResponse(msgspec.Struct):
    certificate: str = ""
    detail: str = ""
    """The reason of a refusal."""


class Renewer:
    """Renews the Raft and API certificates: a voter with the CA's key, a replica through a voter."""

    def __init__(
        self,
        settings: RenewalSettings,
        state: Callable[[], State],
        status: Callable[[], RaftStatus],
        api_urls: Callable[[], Mapping[str, str]],
    ) -> None:
        """``api_urls`` returns the URLs of the other nodes, by name."""
        self._settings = settings
        self._state = state
        self._status = status
        self._api_urls = api_urls

    async def run(self) -> None:
        """Renew what is due, and report failures as faults, until cancelled."""
        while True:
            await self.renew_due()
            await next_period(PERIOD_S)

    async def renew_due(self) -> None:
        """Look at each certificate once; files and the network are used in a thread."""
        status = self._status()
        voter_urls = {name: url for name, url in self._api_urls().items() if name not in status.replica_names}
        attempt = _Attempt(self._settings, self._state(), status, voter_urls)
        for code, key, text in await run_in_own_thread(self, lambda: list(attempt.run())):
            if text:
                faults.begin(Fault(code, "warning", text), key)
            else:
                faults.end(code, key)


class _Attempt:
    """One check of the certificate files, based on the cluster's state at the start of the check."""

    def __init__(
        self, settings: RenewalSettings, state: State, status: RaftStatus, voter_urls: Mapping[str, str]
    ) -> None:
        self._settings = settings
        self._name = settings.identity.node
        self._time = ClusterTime.of(status)
        self._latest_ms = status.clock.latest_ms()
        self._by_member = member_hosts(state)
        self._voter_urls = voter_urls
        self._data_dir_id = next(
            (member.data_dir_id for member in status.members if member.name == self._name), ""
        )

    def run(self) -> Iterator[tuple[str, str, str]]:
        """Yield code, key and text of each possible fault; the text is empty if there is none."""
        settings = self._settings
        raft = CertificateFiles(settings.raft.certificate, settings.raft.key)
        for purpose, files in (("Raft", raft), ("API", settings.api)):
            text = ""
            try:
                if files is not None:
                    self._renew(files, is_api=files is settings.api)
            except (CertificateError, OSError) as error:
                text = f"it cannot renew its {purpose} certificate: {error}"
            yield "renewal_failed", purpose, text

    def _renew(self, files: CertificateFiles, *, is_api: bool) -> None:
        """Replace one certificate if it is due. Raises ``CertificateError`` and ``OSError``."""
        settings = self._settings
        path = files.cert.resolve()
        present = read_certificates(path)[0]
        trusted = read_certificates(settings.raft.authority)
        if all(present.issuer != ca.subject for ca in trusted):
            return  # the operator manages the certificates of other CAs
        # This and a missing CA key are reported now, not only on the day of the renewal.
        if not os.access(path.parent, os.W_OK):
            raise CertificateError(f"it may not write to {path.parent}")
        hosts: set[str] = set()
        if is_api:
            own = (*settings.hosts, *self._by_member.get(self._name, ()))
            hosts = next_hosts(hosts_in(present), own, self._by_member)
        if settings.identity.role == "voter":
            self._renew_as_voter(path, present, hosts)
        else:
            self._renew_as_replica(CertificateFiles(path, files.key), present, hosts, trusted)

    def _renew_as_voter(self, path: Path, present: x509.Certificate, hosts: set[str]) -> None:
        authority = load_authority(self._settings.raft.authority, self._settings.ca_key)
        is_from_old_ca = not is_issued_by(present, x509.load_pem_x509_certificate(authority.certificate))
        lacks_role = bool(hosts) and role_in(present) != "voter"  # no machine could join through it
        if is_from_old_ca or lacks_role or is_due(present, self._time) or hosts != set(hosts_in(present)):
            _install(path, present, issue_successor(authority, present, self._name, "voter", hosts, self._time))

    def _renew_as_replica(
        self,
        files: CertificateFiles,
        present: x509.Certificate,
        hosts: set[str],
        trusted: list[x509.Certificate],
    ) -> None:
        if not is_due(present, self._time) and hosts == set(hosts_in(present)):
            return
        content = self._ask_voters(files)
        successor = parse_certificates(content, "the response of the voter")[0]
        is_trusted = any(is_issued_by(successor, ca) for ca in trusted)
        if not is_trusted or successor.public_key() != present.public_key():
            raise CertificateError(
                "the certificate that the voter issued does not match "
                f"this node's key or {self._settings.raft.authority}"
            )
        uncovered = [now for now in self._time.possible if not suits(present, now)] or self._time.possible
        if not any(suits(successor, now) for now in uncovered):
            raise CertificateError("its clock and that of the voter differ by days; synchronize them with NTP")
        if is_due(present, self._time) or set(hosts_in(successor)) != set(hosts_in(present)):
            _install(files.cert, present, content)
        if missing := hosts.difference(hosts_in(successor)):
            raise CertificateError(
                f"the cluster does not know it as {', '.join(sorted(missing))}; "
                f"correct its configuration, or its addresses with qdns node set {self._name}"
            )

    def _ask_voters(self, files: CertificateFiles) -> bytes:
        """Return the certificate from the first voter that issues one. Raises ``CertificateError`` and ``OSError``."""
        raft = self._settings.raft
        body = {
            "certificate": files.cert.read_text(errors="replace"),
            "request": signing_request(_read_key(files.key), self._name).decode(),
            "raft_certificate": raft.certificate.read_text(errors="replace"),
            "raft_request": signing_request(_read_key(raft.key), self._name).decode(),
            "data_dir_id": self._data_dir_id,
        }
        tls = node_context(self._settings.raft.authority, self._latest_ms)
        failures = []
        for voter, url in sorted(self._voter_urls.items()):
            try:
                target = url.rstrip("/") + replicas.PATH.format(name=self._name)
                response = fetch("POST", target, _VOTER_LIMITS, json=body, tls=tls)
                result = msgspec.json.decode(response.content, type=_VoterResponse)
            except (HttpError, msgspec.DecodeError, ValueError) as error:
                failures.append(f"{voter}: {error}")
                continue
            if response.status_code == 200:
                return result.certificate.encode()
            failures.append(f"{voter}: {result.detail[:200]}")
        raise CertificateError("; ".join(failures) or "it does not know the API URL of any voter")


def _read_key(path: Path) -> ec.EllipticCurvePrivateKey:
    try:
        key = load_pem_private_key(path.read_bytes(), password=None)
    except ValueError, TypeError, UnsupportedAlgorithm:
        raise CertificateError(f"{path} contains no unencrypted key") from None
    if not isinstance(key, ec.EllipticCurvePrivateKey):
        raise CertificateError(f"{path} is not an ECDSA key")
    return key


def _install(path: Path, present: x509.Certificate, content: bytes) -> None:
    if read_certificates(path)[0] != present:
        return  # meanwhile the operator has installed another certificate, perhaps with another key
    replace_file(path, content)
    ends = x509.load_pem_x509_certificate(content).not_valid_after_utc
    logger.info("certificate.renewed", cert=str(path), ends=f"{ends:%Y-%m-%d}")
