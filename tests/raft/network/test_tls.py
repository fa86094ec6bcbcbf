"""Certificates that are renewed, revoked, issued by another CA, or damaged while a node runs."""

import asyncio
import datetime as dt
import gc
import threading
from pathlib import Path

import pytest
from cryptography import x509
from structlog.testing import capture_logs

from node.certificates.issuing import create_ca, issue
from raft.errors import RaftError
from raft.identity import NodeIdentity, peer_node
from raft.network.certificates import KeyPair
from raft.network.connection import Connection
from raft.network.connection_manager import PENDING_CONNECTIONS_MAX
from raft.network.tls import REVOKED_BYTES_MAX, TlsReloader, fingerprint, read_revoked
from raft.network.tls_session import TlsSession
from raft.settings import TlsFiles
from tests.raft.transports import TransportNode, closing, node_of, until

NS1 = NodeIdentity("c1", "ns1", "voter")


class CertificateFolder:
    """Certificate files of several nodes."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.authority = create_ca("c1")
        self._writes = 0

    def files(self, name: str) -> TlsFiles:
        return TlsFiles(
            self.path / "ca.pem",
            self.path / f"{name}.pem",
            self.path / f"{name}.key",
            self.path / f"{name}.revoked",
        )

    def issue_files(self, name: str, authority: KeyPair | None = None, *, days: int = 825) -> TlsFiles:
        files = self.files(name)
        pair = issue(authority or self.authority, NodeIdentity("c1", name, "voter"), days=days)
        if not files.authority.exists():
            files.authority.write_bytes(self.authority.certificate)
        files.certificate.write_bytes(pair.certificate)
        files.key.write_bytes(pair.key)
        files.key.chmod(0o600)
        if files.revoked is not None and not files.revoked.exists():
            files.revoked.write_text("# nobody\n")
        return files

    def fingerprint_of(self, name: str) -> str:
        return fingerprint(x509.load_pem_x509_certificate(self.files(name).certificate.read_bytes()))

    def revoke(self, where: str, what: str) -> None:
        refused = self.files(where).revoked
        assert refused is not None
        refused.write_text(f"{what}  # revoked\n")


async def reload(node: TransportNode) -> None:
    """Reload the files, and wait until the new ones are in use."""
    before = node.transport.credentials
    node.transport.reload()
    await until(lambda: node.transport.credentials is not before)


def test_revoked_certificate_ends_the_connection(tmp_path: Path) -> None:
    async def run() -> None:
        certificates = CertificateFolder(tmp_path)
        a, b, c = (TransportNode(name, security=certificates.issue_files(name)) for name in "abc")
        async with closing(a, b, c):
            to_b = a.add_peer(b)
            to_c = a.add_peer(c)
            b.add_peer(a)
            c.add_peer(a)
            await until(lambda: a.transport.is_connected(to_b) and a.transport.is_connected(to_c))
            certificates.revoke("a", certificates.fingerprint_of("b").upper())
            a.transport.reload()
            await until(lambda: not a.transport.is_connected(to_b))
            assert a.transport.is_connected(to_c)
            await until(lambda: any("a revoked certificate" in reason for _, reason in b.refusals))
            await until(lambda: any("a revoked certificate" in reason for _, reason in a.refusals))
            assert all("refuses this node: it" in reason for _, reason in b.refusals)
            certificates.issue_files("b")
            b.transport.reload()
            await until(lambda: a.transport.is_connected(to_b))

    asyncio.run(run())


def test_changed_files_are_loaded_automatically(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raft.network.transport.PING_INTERVAL_S", 0.05)

    async def run() -> None:
        certificates = CertificateFolder(tmp_path)
        a, b = (TransportNode(name, security=certificates.issue_files(name)) for name in "ab")
        async with closing(a, b):
            to_b = a.add_peer(b)
            b.add_peer(a)
            await until(lambda: a.transport.is_connected(to_b))
            certificates.revoke("a", certificates.fingerprint_of("b"))
            await until(lambda: not a.transport.is_connected(to_b))

    asyncio.run(run())


def test_connections_are_made_while_a_file_hangs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    release = threading.Event()
    readings = []

    def read_slowly(path: Path) -> frozenset[str]:
        readings.append(path)
        assert release.wait(30), "the event loop has waited"
        return read_revoked(path)

    async def run() -> None:
        certificates = CertificateFolder(tmp_path)
        a, b = (TransportNode(name, security=certificates.issue_files(name)) for name in "ab")
        monkeypatch.setattr("raft.network.tls.read_revoked", read_slowly)
        async with closing(a, b):
            a.transport.reload()
            await until(lambda: bool(readings))
            a.transport.reload()
            to_b = a.add_peer(b)
            b.add_peer(a)
            await until(lambda: a.transport.is_connected(to_b))
            assert len(readings) == 1
            release.set()
            await until(lambda: len(readings) == 2)

    asyncio.run(run())


def test_ca_is_replaced_without_disconnecting(tmp_path: Path) -> None:
    async def run() -> None:
        certificates = CertificateFolder(tmp_path)
        a, b, late = (
            TransportNode(name, security=certificates.issue_files(name)) for name in ("a", "b", "late")
        )
        async with closing(a, b, late):
            to_b = a.add_peer(b)
            to_late = a.add_peer(late)
            b.add_peer(a)
            late.add_peer(a)
            await until(lambda: a.transport.is_connected(to_b) and a.transport.is_connected(to_late))
            new = create_ca("c1")
            bundle = certificates.files("a").authority
            bundle.write_bytes(certificates.authority.certificate + new.certificate)
            for node in (a, b, late):
                await reload(node)
            for name, node in (("a", a), ("b", b)):
                certificates.issue_files(name, new)
                await reload(node)
            assert a.transport.is_connected(to_b)
            bundle.write_bytes(new.certificate)
            a.transport.reload()
            await until(lambda: not a.transport.is_connected(to_late))
            await until(lambda: a.transport.is_connected(to_b))
            await until(lambda: any("CA did not issue" in reason for _, reason in a.refusals))

    asyncio.run(run())


@pytest.mark.parametrize("damaged", ["certificate", "key", "authority", "revoked"])
def test_invalid_file_keeps_the_old_certificate_in_use(tmp_path: Path, damaged: str) -> None:
    certificates = CertificateFolder(tmp_path)
    files = certificates.issue_files("ns1")
    trust = TlsReloader(files, NS1)
    before = trust.credentials
    path: Path = getattr(files, damaged)
    good = path.read_bytes()
    path.write_bytes(b"no such thing")
    with capture_logs() as logs:
        assert not trust.reload()
    assert [each["event"] for each in logs] == ["certificate.not_reloaded"]
    assert trust.credentials is before
    assert str(path) in trust.status.problem
    path.write_bytes(good)
    assert trust.reload()
    assert trust.status.problem == ""


def test_certificate_is_loaded_only_with_its_key(tmp_path: Path) -> None:
    certificates = CertificateFolder(tmp_path)
    files = certificates.issue_files("ns1")
    trust = TlsReloader(files, NS1)
    old_key = files.key.read_bytes()
    old = certificates.fingerprint_of("ns1")
    certificates.issue_files("ns1")
    new_key = files.key.read_bytes()
    files.key.write_bytes(old_key)
    assert not trust.look()  # it changed just now
    assert not trust.look()  # it does not fit
    assert "does not match the certificate" in trust.status.problem
    assert fingerprint(trust.credentials.certificate) == old
    files.key.write_bytes(new_key)
    assert not trust.look()
    assert trust.look()
    assert certificates.fingerprint_of("ns1") == fingerprint(trust.credentials.certificate)
    assert not trust.look()


def test_expiry_is_logged_twice_a_day(tmp_path: Path) -> None:
    files = CertificateFolder(tmp_path).issue_files("ns1", days=60)
    today = dt.datetime.now(dt.UTC)
    clock = [today]
    trust = TlsReloader(files, NS1, now=lambda: clock[0])

    def events_after(days: float) -> list[str]:
        clock[0] = today + dt.timedelta(days=days)
        with capture_logs() as logs:
            trust.warn_of_expiry()
        return [each["event"] for each in logs]

    assert events_after(29) == []
    assert events_after(31) == ["certificate.ends_soon"]
    assert events_after(31.4) == []
    assert events_after(59.9) == ["certificate.ends_soon"]
    assert events_after(60.1) == ["certificate.expired"]
    assert events_after(60.2) == []
    assert events_after(61) == ["certificate.expired"]


def test_expired_certificate_keeps_existing_connections(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raft.network.transport.PING_INTERVAL_S", 0.05)

    async def run() -> None:
        certificates = CertificateFolder(tmp_path)
        a = TransportNode("a", security=certificates.issue_files("a"))
        files = certificates.issue_files("b")
        begun = dt.datetime.now(dt.UTC) - dt.timedelta(days=1, seconds=-5)
        short = issue(certificates.authority, NodeIdentity("c1", "b", "voter"), days=1, now=lambda: begun)
        files.certificate.write_bytes(short.certificate)
        files.key.write_bytes(short.key)
        b = TransportNode("b", security=files)
        async with closing(a, b):
            to_b = a.add_peer(b)
            b.add_peer(a)
            await until(lambda: a.transport.is_connected(to_b))
            with capture_logs() as logs:
                await until(lambda: any(each["event"] == "certificate.expired" for each in logs))
            assert a.transport.send(to_b, {"text": "still"})
            await until(lambda: b.texts() == ["still"])
            connection = a.transport._peers["b"].current
            assert connection is not None
            connection.abort()
            await until(lambda: any("has expired" in reason for _, reason in a.refusals))
            await until(lambda: b.refusals)
            assert not a.transport.is_connected(to_b)
            certificates.issue_files("b")
            await until(lambda: a.transport.is_connected(to_b))

    asyncio.run(run())


def test_readable_key_is_logged(tmp_path: Path) -> None:
    files = CertificateFolder(tmp_path).issue_files("ns1")
    files.key.chmod(0o644)
    with capture_logs() as logs:
        TlsReloader(files, NS1)
    assert [line["hint"] for line in logs] == ["qdns config check says how to protect it"]


def test_certificate_of_another_ca_is_refused_at_start(tmp_path: Path) -> None:
    certificates = CertificateFolder(tmp_path)
    certificates.issue_files("ns1")
    with pytest.raises(RaftError, match=r"ns1.pem was not issued by the CA in .*ca.pem"):
        TlsReloader(certificates.issue_files("ns1", create_ca("c1")), NS1)


def test_formats_of_revoked_fingerprints(tmp_path: Path) -> None:
    path = tmp_path / "refused"
    digits = "ab" * 32
    path.write_text(f"# gone\n\n{':'.join(['AB'] * 32)}  # ns2\n{digits}\n")
    assert read_revoked(path) == frozenset({digits})
    path.write_text(f"{digits}\nns2\n")
    with pytest.raises(RaftError, match=r"refused has no SHA-256 fingerprint in line 2"):
        read_revoked(path)
    with pytest.raises(RaftError, match="No such file"):
        read_revoked(tmp_path / "none")


def test_second_process_with_the_same_certificate_is_reported(tmp_path: Path) -> None:
    async def run() -> None:
        certificates = CertificateFolder(tmp_path)
        a, b, copy = (
            TransportNode(name, security=certificates.issue_files(name[0])) for name in ("a", "b", "b")
        )
        async with closing(a, b, copy):
            a.transport.addNode(peer_node("b", b.address))
            to_b = node_of(a, "b")
            b.add_peer(a)
            await until(lambda: a.transport.is_connected(to_b))
            copy.add_peer(a)
            await until(lambda: any("newer process under the same name" in reason for _, reason in a.refusals))
            await until(lambda: any("newer process" in reason for _, reason in b.refusals))

    asyncio.run(run())


@pytest.mark.parametrize("says", [b"", b"GET / HTTP/1.1\r\n\r\n"], ids=["nothing", "no TLS"])
def test_failed_connection_frees_its_tls_buffers(tmp_path: Path, says: bytes) -> None:
    """Without reference cycles no garbage collection is needed."""

    async def run() -> None:
        a = TransportNode("a", security=CertificateFolder(tmp_path).issue_files("a"))
        async with closing(a):
            for _ in range(PENDING_CONNECTIONS_MAX + 8):  # the last ones push the first ones out
                _, writer = await asyncio.open_connection("127.0.0.1", a.port)
                writer.write(says)
                writers.append(writer)
            await until(lambda: a.refusals)
            for writer in writers:
                writer.close()
            await until(lambda: not a.transport._connections.pending)
            await until(lambda: not left())

    def left() -> list[object]:
        return [each for each in gc.get_objects() if isinstance(each, (TlsSession, Connection))]

    writers: list[asyncio.StreamWriter] = []
    gc.collect()
    gc.disable()
    try:
        asyncio.run(run())
    finally:
        gc.enable()


@pytest.mark.parametrize(
    "text", ["O" + "0" * 63, "#" * REVOKED_BYTES_MAX + "\n" + "ab" * 32], ids=["letter O", "too long"]
)
def test_list_that_would_not_revoke_its_certificate_is_refused(tmp_path: Path, text: str) -> None:
    path = tmp_path / "revoked"
    path.write_text(text)
    with pytest.raises(RaftError, match="revoked"):
        read_revoked(path)


def test_silent_stranger_does_not_protect_a_revoked_node(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raft.network.connection.HANDSHAKE_MAX_S", 120.0)

    async def run() -> None:
        certificates = CertificateFolder(tmp_path)
        a, b = (TransportNode(name, security=certificates.issue_files(name)) for name in "ab")
        async with closing(a, b):
            to_b = a.add_peer(b)
            b.add_peer(a)
            await until(lambda: a.transport.is_connected(to_b))
            _, stranger = await asyncio.open_connection("127.0.0.1", a.port)
            pending = a.transport._connections.pending
            await until(lambda: any(connection.tls.peer_certificate is None for connection in pending))
            certificates.revoke("a", certificates.fingerprint_of("b"))
            a.transport.reload()
            await until(lambda: not a.transport.is_connected(to_b))
            stranger.close()

    asyncio.run(run())
