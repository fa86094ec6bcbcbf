"""The expiry of intermediates and roots: in the warning of ``warn_expiry``, and in the reason of a failure."""

import asyncio
import ssl
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
import trustme
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.serialization import Encoding, load_pem_private_key

from node.health.check import Check
from node.probe.checks import ProbeResources, run
from node.probe.result import ProbeResult
from node.zone.name import from_text
from tests.support.probe.faulty_servers import PATIENCE_S, listening, read_head, server_tls

NAME = "www.example.test"
NOW = datetime.now(UTC)
PAST = NOW - timedelta(days=3)
SOON = NOW + timedelta(days=5)
LATER = NOW + timedelta(days=10)
FAR = NOW + timedelta(days=80)
SUBJECTS = {
    "server": "the server's certificate",
    "intermediate": "an intermediate certificate",
    "root": "a root certificate in the node's CA file",
}


def reissue(authority: trustme.CA, issuer: trustme.CA, not_after: datetime) -> bytes:
    """Return the certificate of a CA with another expiry date, which ``trustme`` cannot choose."""
    former = x509.load_pem_x509_certificate(authority.cert_pem.bytes())
    builder = x509.CertificateBuilder(
        issuer_name=former.issuer,
        subject_name=former.subject,
        public_key=former.public_key(),
        serial_number=former.serial_number,
        not_valid_before=former.not_valid_before_utc.replace(tzinfo=None),
        not_valid_after=not_after.replace(tzinfo=None),
        extensions=list(former.extensions),
    )
    key = load_pem_private_key(issuer.private_key_pem.bytes(), None)
    return builder.sign(key, hashes.SHA256()).public_bytes(Encoding.PEM)


class ChainServer:
    """A server whose certificate, intermediate and root expire on the given dates."""

    def __init__(
        self, folder: Path, server: datetime = FAR, intermediate: datetime = FAR, root: datetime = FAR
    ) -> None:
        root_ca = trustme.CA()
        intermediate_ca = root_ca.create_child_ca()
        self.ca_file = folder / "ca.pem"
        self.ca_file.write_bytes(reissue(root_ca, root_ca, root))
        self.resumed: list[bool] = []
        self.max_version = ssl.TLSVersion.MAXIMUM_SUPPORTED
        self._leaf = intermediate_ca.issue_cert(NAME, not_after=server)
        self.issuers = [reissue(intermediate_ca, root_ca, intermediate)]

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.resumed.append(writer.get_extra_info("ssl_object").session_reused)
        await read_head(reader)
        writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
        await writer.drain()

    def probe(self, kind: str = "https", times: int = 1, *, verify: bool = True) -> list[ProbeResult]:
        key = self._leaf.private_key_pem.bytes()
        certificate = trustme.LeafCert(key, self._leaf.cert_chain_pems[0].bytes(), self.issuers)

        async def main() -> list[ProbeResult]:
            resources = ProbeResources(ca_file=self.ca_file, clock_s=lambda: 0.0)
            async with listening(self._serve, tls=server_tls(certificate, self.max_version)) as server:
                check = Check(kind, server.port, verify=verify, warn_expiry_days=14)
                try:
                    return [
                        await run(check, from_text(NAME), "127.0.0.1", PATIENCE_S, resources, True)
                        for _ in range(times)
                    ]
                finally:
                    await resources.close()

        return asyncio.run(main())


@pytest.mark.parametrize("kind", ["https", "tls"])
@pytest.mark.parametrize("first", SUBJECTS)
def test_warning_names_the_certificate_that_expires_first(tmp_path: Path, first: str, kind: str) -> None:
    dates = dict.fromkeys(SUBJECTS, LATER) | {first: SOON}
    (result,) = ChainServer(tmp_path, **dates).probe(kind)
    assert result.up is True
    assert result.warning == f"{SUBJECTS[first]} expires on {SOON:%Y-%m-%d}"


@pytest.mark.parametrize("expired", SUBJECTS)
def test_failure_names_the_certificate_that_has_expired(tmp_path: Path, expired: str) -> None:
    (result,) = ChainServer(tmp_path, **{expired: PAST}).probe()
    assert result.up is False
    assert result.evidence == f"{SUBJECTS[expired]} expired {PAST:%Y-%m-%d}"


def test_trusted_intermediate_is_not_called_a_root(tmp_path: Path) -> None:
    server = ChainServer(tmp_path, intermediate=SOON)
    server.ca_file.write_bytes(server.issuers[0])
    (result,) = server.probe()
    assert result.warning == f"an intermediate certificate expires on {SOON:%Y-%m-%d}"


def test_issuers_do_not_count_without_verification(tmp_path: Path) -> None:
    (result,) = ChainServer(tmp_path, intermediate=SOON).probe(verify=False)
    assert result.up is True
    assert result.warning == ""


def test_unverified_certificate_that_has_expired_is_a_warning(tmp_path: Path) -> None:
    (result,) = ChainServer(tmp_path, server=PAST).probe(verify=False)
    assert result.warning == f"the server's certificate expired on {PAST:%Y-%m-%d}"


def test_certificate_outside_the_verified_chain_does_not_count(tmp_path: Path) -> None:
    server = ChainServer(tmp_path)
    unused_ca = trustme.CA()
    server.issuers.append(reissue(unused_ca, unused_ca, PAST))
    (result,) = server.probe()
    assert result.up is True
    assert result.warning == ""


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
def test_resumed_session_keeps_the_date_of_an_issuer(tmp_path: Path, version: ssl.TLSVersion) -> None:
    server = ChainServer(tmp_path, intermediate=SOON)
    server.max_version = version
    warnings = [result.warning for result in server.probe(times=3)]
    assert warnings == [f"an intermediate certificate expires on {SOON:%Y-%m-%d}"] * 3
    assert server.resumed == [False, True, True]
