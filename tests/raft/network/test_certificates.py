"""Node certificates and the CA of a cluster."""

import asyncio
import datetime as dt
import shutil
import subprocess
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from node.certificates.issuing import create_ca, issue
from raft.errors import RaftError
from raft.identity import NodeIdentity, peer_node
from raft.network.certificates import KeyPair, read_identity
from raft.network.tls import FileCredentials, TlsReloader
from raft.settings import TlsFiles
from tests.raft.transports import SECRET, TransportNode, closing, until
from tests.support.raft.certificates import files_of

LONG_AGO = dt.datetime(2001, 1, 1, tzinfo=dt.UTC)
FAR_OFF = dt.datetime.now(dt.UTC) + dt.timedelta(days=40)


@pytest.mark.parametrize(
    "identity",
    [
        NodeIdentity("c1", "ns1", "voter"),
        NodeIdentity("a/b ü", "n:1/%2F", "replica"),
        NodeIdentity("c", "x", "admin"),
    ],
)
def test_certificate_contains_the_node_identity(identity: NodeIdentity) -> None:
    pair = issue(create_ca(identity.cluster), identity)
    assert read_identity(x509.load_pem_x509_certificate(pair.certificate)) == identity


def test_certificate_without_node_identity_is_refused() -> None:
    with pytest.raises(ValueError, match="no alternative name"):
        read_identity(x509.load_pem_x509_certificate(create_ca("c").certificate))


@pytest.mark.live
@pytest.mark.safety
@pytest.mark.skipif(shutil.which("openssl") is None, reason="openssl is not installed")
def test_openssl_verifies_the_chain(tmp_path: Path) -> None:
    """RFC 5280"""
    files = files_of(tmp_path, "ns1", create_ca("c1"))
    for purpose in ("sslserver", "sslclient"):
        command = [
            "openssl",
            "verify",
            "-x509_strict",
            "-purpose",
            purpose,
            "-CAfile",
            files.authority,
            files.certificate,
        ]
        assert "OK" in subprocess.run(command, capture_output=True, text=True, check=True).stdout


@pytest.mark.usefixtures("both_event_loops")
def test_nodes_with_certificates_exchange_messages(tmp_path: Path) -> None:
    async def run() -> None:
        authority = create_ca("c1")
        a = TransportNode("a", security=files_of(tmp_path, "a", authority))
        b = TransportNode("b", security=files_of(tmp_path, "b", authority, role="replica"), role="replica")
        async with closing(a, b):
            to_b = a.add_peer(b)
            to_a = b.add_peer(a)
            await until(lambda: a.transport.is_connected(to_b) and b.transport.is_connected(to_a))
            assert a.events == [("replica", "b")]
            connection = None
            while connection is None or connection is not a.transport._peers["b"].current:  # when both dial
                await until(lambda: a.transport.is_connected(to_b) and b.transport.is_connected(to_a))
                connection = a.transport._peers["b"].current
                a.messages.clear()
                b.messages.clear()
                for number in range(200):
                    a.transport.send(to_b, {"text": number})
                b.transport.send(to_a, {"text": b"x" * (2 << 20)})
                await until(
                    lambda used=connection: (
                        (len(b.messages) == 200 and a.messages) or a.transport._peers["b"].current is not used
                    )
                )
            assert b.texts() == list(range(200))
            assert connection.tls._tls.version() == "TLSv1.3"
            assert [] == a.refusals == b.refusals

    asyncio.run(run())


def invalid_files(folder: Path, authority: KeyPair, what: str) -> tuple[Any, Any]:
    """Return the secret and the certificate files of a node that claims to be ``b``."""
    other = create_ca("c1")
    if what == "other-authority":
        theirs = files_of(folder, "b", other)
        return None, TlsFiles(folder / "a.ca", theirs.certificate, theirs.key)
    if what == "expired":
        return None, files_of(folder, "b", authority, days=1, now=lambda: LONG_AGO)
    if what == "early":
        return None, files_of(folder, "b", authority, now=lambda: FAR_OFF)
    if what == "other-name":
        return None, files_of(folder, "c", authority)
    if what == "other-cluster":
        return None, files_of(folder, "b", authority, cluster="c9")
    if what == "other-role":
        return None, files_of(folder, "b", authority, role="admin")
    return (SECRET if what == "secret" else None), None


def _unchecked(_: FileCredentials, files: TlsFiles, __: NodeIdentity) -> x509.Certificate:
    return x509.load_pem_x509_certificate(files.certificate.read_bytes())


@pytest.mark.parametrize(
    ("what", "reason"),
    [
        ("other-authority", "CA did not issue"),
        ("expired", "an expired certificate"),
        ("early", "a certificate that is not valid yet"),
        ("other-name", "does not match its certificate"),
        ("other-cluster", "does not match its certificate"),
        ("other-role", "does not match its certificate"),
        ("secret", "or only a shared secret"),
        ("plain", "or only a shared secret"),
    ],
)
@pytest.mark.usefixtures("both_event_loops")
def test_peer_without_valid_certificate_is_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, what: str, reason: str
) -> None:
    async def run() -> None:
        authority = create_ca("c1")
        a = TransportNode("a", security=files_of(tmp_path, "a", authority))
        security, unchecked = invalid_files(tmp_path, authority, what)
        if unchecked is not None:
            monkeypatch.setattr("raft.network.tls.FileCredentials._check_own", _unchecked)
            monkeypatch.setattr(
                "raft.network.tls.FileCredentials._find_issuer", lambda self, _: self.authorities[0]
            )
        b = TransportNode("b", security=security or unchecked)
        async with closing(a, b):
            known = peer_node("b", "127.0.0.1:1")
            a.transport.addNode(known)
            b.add_peer(a)
            await until(lambda: any(reason in text for _, text in a.refusals))
            expected = "or certificates instead" if unchecked is None else reason
            await until(lambda: any(expected in text for _, text in b.refusals))
            assert [] == a.events == b.events

    asyncio.run(run())


def test_certificate_of_another_node_is_refused_by_the_dialler(tmp_path: Path) -> None:
    async def run() -> None:
        authority = create_ca("c1")
        a = TransportNode("a", security=files_of(tmp_path, "a", authority))
        c = TransportNode("c", security=files_of(tmp_path, "c", authority))
        async with closing(a, c):
            b_at_c = peer_node("b", c.address)
            a.transport.addNode(b_at_c)
            await until(lambda: any("is not the node that" in reason for _, reason in a.refusals + c.refusals))
            assert not a.transport.is_connected(b_at_c)

    asyncio.run(run())


@pytest.mark.parametrize(
    ("changes", "words"),
    [
        ({"role": "admin"}, "belongs to the admin 'a' of cluster 'c1', and this is the voter 'a'"),
        ({"cluster": "c2"}, "of cluster 'c2'"),
    ],
)
def test_node_does_not_start_with_a_wrong_certificate(
    tmp_path: Path, changes: dict[str, Any], words: str
) -> None:
    files = files_of(tmp_path, "a", create_ca("c1"), **changes)

    async def run() -> None:
        TransportNode("a", security=files)

    with pytest.raises(RaftError, match=words) as caught:
        asyncio.run(run())
    assert caught.value.exit_code == 3


@pytest.mark.parametrize("broken", ["authority", "certificate", "key"])
@pytest.mark.parametrize(
    "contents", [None, b"", b"-----BEGIN CERTIFICATE-----\nx\n-----END CERTIFICATE-----\n"]
)
def test_error_names_the_unusable_file(tmp_path: Path, broken: str, contents: bytes | None) -> None:
    files = files_of(tmp_path, "a", create_ca("c1"))
    path: Path = getattr(files, broken)
    path.unlink()
    if contents is not None:
        path.write_bytes(contents)

    async def run() -> None:
        TransportNode("a", security=files)

    with pytest.raises(RaftError, match=str(path)) as caught:
        asyncio.run(run())
    assert caught.value.exit_code == 3


@pytest.mark.parametrize(
    ("changes", "words"),
    [
        ({"days": 1, "now": lambda: LONG_AGO}, "has expired: run qdns cert renew"),
        ({"now": lambda: FAR_OFF}, "not valid yet: synchronize the clock"),
    ],
)
def test_untimely_certificate_starts_but_replaces_no_valid_one(
    tmp_path: Path, changes: dict[str, Any], words: str
) -> None:
    authority = create_ca("c1")
    trust = TlsReloader(files_of(tmp_path, "a", authority, **changes), NodeIdentity("c1", "a", "voter"))
    files_of(tmp_path, "a", authority)
    assert trust.reload()
    files_of(tmp_path, "a", authority, **changes)
    assert not trust.reload()
    assert words in trust.status.problem


def certificate_with(*uris: str) -> x509.Certificate:
    names = x509.SubjectAlternativeName(map(x509.UniformResourceIdentifier, uris))
    extension = x509.Extension(names.oid, critical=False, value=names)
    return Mock(extensions=x509.Extensions([extension]))


@pytest.mark.parametrize("other", ["spiffe://c1/voter/b", "raft://c1/voter/b/c", "raft://c1/guest/b"])
def test_other_uris_in_a_certificate_name_no_node(other: str) -> None:
    assert read_identity(certificate_with(other, "raft://c1/replica/a")) == NodeIdentity("c1", "a", "replica")


def test_certificate_for_two_nodes_is_refused() -> None:
    with pytest.raises(ValueError, match="names 2 nodes"):
        read_identity(certificate_with("raft://c1/voter/a", "raft://c1/voter/b"))


def test_certificate_ends_with_its_ca(tmp_path: Path) -> None:
    """RFC 5280 section 6.1.3"""
    files = files_of(tmp_path, "a", create_ca("c1"), days=36_500)
    credentials = FileCredentials(files, NodeIdentity("c1", "a", "voter"))
    der = credentials.certificate.public_bytes(Encoding.DER)
    ca_end_s = credentials.issuer.not_valid_after_utc.timestamp()
    assert credentials.date_refusal(der, ca_end_s - 1) is None
    refusal = credentials.date_refusal(der, ca_end_s + 1)
    assert refusal is not None
    assert "its CA" in refusal.detail


def test_early_certificate_is_loaded_once_it_is_valid(tmp_path: Path) -> None:
    authority = create_ca("c1")
    now = Mock(return_value=FAR_OFF - dt.timedelta(days=30))
    trust = TlsReloader(files_of(tmp_path, "a", authority), NodeIdentity("c1", "a", "voter"), now=now)
    files_of(tmp_path, "a", authority, now=lambda: FAR_OFF)
    assert not trust.reload()
    assert not trust.look()
    now.return_value = FAR_OFF
    assert trust.look()


@pytest.mark.parametrize(("is_renewed", "old"), [(True, {}), (False, {"days": 1, "now": lambda: LONG_AGO})])
def test_early_certificate_is_loaded_if_the_node_renewed_it_or_has_no_valid_one(
    tmp_path: Path, is_renewed: bool, old: dict[str, Any]
) -> None:
    """The clock of this machine may be the wrong one."""
    authority = create_ca("c1")
    files = replace(files_of(tmp_path, "a", authority, **old), is_renewed=is_renewed)
    trust = TlsReloader(files, NodeIdentity("c1", "a", "voter"))
    files_of(tmp_path, "a", authority, now=lambda: FAR_OFF)
    assert trust.reload()
