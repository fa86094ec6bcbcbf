"""The shared secret: its strength, the certificate derived from it, and what strangers see."""

import asyncio
import base64
import datetime as dt
import random
import socket
import ssl
from pathlib import Path
from unittest.mock import Mock

import pytest
from cryptography import x509

from node.certificates.issuing import create_ca
from raft.identity import NodeIdentity, peer_node
from raft.network.certificates import derive_certificate, read_identity
from raft.network.tls import SecretCredentials
from raft.secret import derive_key, find_weakness
from tests.raft.transports import SECRET, TransportNode, closing, until
from tests.support.raft.certificates import files_of

BOTH_LOOPS = pytest.mark.usefixtures("both_event_loops")


@pytest.mark.parametrize("length", [32, 33, 64])
def test_random_secrets_are_accepted(length: int) -> None:
    rng = random.Random(length)
    for _ in range(2000):
        secret = rng.randbytes(length)
        for text in (
            secret.hex().encode(),
            base64.encodebytes(secret),  # in lines, as openssl writes it
            base64.urlsafe_b64encode(secret).rstrip(b"="),
        ):
            assert find_weakness(text) is None, text


@pytest.mark.parametrize(
    ("secret", "weakness"),
    [
        (b"", "encodes only 0 bytes"),
        (SECRET[:32], "encodes only 16 bytes"),
        (SECRET[:63], "encodes only 31 bytes"),
        (base64.b64encode(random.Random(1).randbytes(24)), "encodes only 24 bytes"),
        (b"a" * 64, "repeats itself"),
        (b"x" * 64, "repeats itself"),
        (SECRET[:32] * 2, "repeats itself"),
        (b"0123456789abcdef" * 4, "repeats itself"),
        (b"correct horse battery staple, and some more words than that", "is neither hexadecimal nor base64"),
        (b"correct-horse-battery-staple-and-some-more-words", "looks like a passphrase"),
        (b"CORRECT-HORSE-BATTERY-STAPLE-AND-SOME-MORE-WORDS", "looks like a passphrase"),
        (b"my-super-secret-quorumdns-cluster-key-2026-prod", "looks like a passphrase"),
        (b"REPLACE_ME_WITH_THE_OUTPUT_OF_OPENSSL_RAND_HEX_32_", "looks like a passphrase"),
        (b"ThisIsTheSecretOfOurNameServersInProduction1", "looks like a passphrase"),
        (base64.b64encode(b"the quick brown fox jumps over the lazy dog"), "looks like a passphrase"),
    ],
)
def test_weak_secret_is_recognized(secret: bytes, weakness: str) -> None:
    assert find_weakness(secret) == weakness


def test_keys_differ_by_secret_and_purpose() -> None:
    assert len({derive_key(secret, purpose) for secret in (SECRET, SECRET[::-1]) for purpose in "ab"}) == 4


def test_derived_certificate_is_valid_with_any_clock() -> None:
    certificate = x509.load_pem_x509_certificate(derive_certificate(SECRET).certificate)
    assert certificate.not_valid_before_utc < dt.datetime.fromtimestamp(0, dt.UTC)
    assert certificate.not_valid_after_utc.year == 9999


def visit(port: int, version: ssl.TLSVersion = ssl.TLSVersion.TLSv1_3) -> tuple[bytes, bytes]:
    """Connect without a certificate; return the node's certificate, and all that it sent. Raises ``ssl.SSLError``."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    context.maximum_version = version
    decrypted: list[bytes] = []
    context._msg_callback = lambda *message: decrypted.append(message[-1])  # type: ignore[attr-defined]
    with context.wrap_socket(socket.create_connection(("127.0.0.1", port), timeout=30)) as client:
        certificate = client.getpeercert(binary_form=True)
        with pytest.raises(ssl.SSLError, match="CERTIFICATE_REQUIRED"):
            client.recv(1)
    assert certificate is not None
    return certificate, b"".join(decrypted)


@BOTH_LOOPS
@pytest.mark.parametrize("secret", [SECRET, None], ids=["secret", "loopback"])
def test_stranger_learns_no_names(secret: bytes | None) -> None:
    async def run() -> None:
        node = TransportNode("hidden-node", security=secret, cluster="hidden-cluster", data_dir_id="hidden-id")
        async with closing(node):
            certificate, everything = await asyncio.to_thread(visit, node.port)
            assert certificate in everything
            assert b"hidden" not in everything
            assert derive_certificate(secret or b"").certificate.decode() == ssl.DER_cert_to_PEM_cert(
                certificate
            )
            with pytest.raises(ssl.SSLError, match="PROTOCOL_VERSION"):
                await asyncio.to_thread(visit, node.port, ssl.TLSVersion.TLSv1_2)
            assert [reason[:41] for _, reason in node.refusals] == ["does not speak TLS 1.3 with a certificate"]

    asyncio.run(run())


def test_stranger_sees_only_the_certificates_from_files(tmp_path: Path) -> None:
    async def run() -> None:
        files = files_of(tmp_path, "a", create_ca("c1"))
        node = TransportNode("a", security=files, data_dir_id="hidden-id", tags={"hidden": "tag"})
        async with closing(node):
            certificate, everything = await asyncio.to_thread(visit, node.port)
            assert read_identity(x509.load_der_x509_certificate(certificate)) == NodeIdentity(
                "c1", "a", "voter"
            )
            assert b"hidden" not in everything

    asyncio.run(run())


@BOTH_LOOPS
def test_dialler_sends_no_names_to_a_stranger() -> None:
    async def run() -> None:
        first_records: list[bytes] = []

        async def record(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            head = await reader.readexactly(5)
            first_records.append(head + await reader.readexactly(int.from_bytes(head[3:])))
            writer.close()

        node = TransportNode(
            "hidden-node", cluster="hidden-cluster", settings={"lookup": lambda _: ["127.0.0.1"]}
        )
        async with await asyncio.start_server(record, "127.0.0.1", 0) as server, closing(node):
            node.transport.addNode(
                peer_node("hidden-peer", f"hidden.test:{server.sockets[0].getsockname()[1]}")
            )
            await until(lambda: first_records)
        assert first_records[0].startswith(b"\x16\x03"), "a ClientHello"
        assert b"hidden" not in first_records[0]

    asyncio.run(run())


@BOTH_LOOPS
def test_wrong_secret_is_logged_once_on_each_side(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raft.errors.REPEAT_S", 3600.0)

    async def run() -> None:
        attempts: list[str] = []
        a = TransportNode("a", refused=lambda name, _: attempts.append(name))
        b = TransportNode("b", security=SECRET[::-1], refused=lambda name, _: attempts.append(name))
        async with closing(a, b):
            a.add_peer(b)
            b.add_peer(a)
            await until(lambda: attempts.count("a") >= 2 and attempts.count("b") >= 2)
            for node in (a, b):
                ((_, reason),) = node.refusals
                assert reason.startswith("has a different shared secret")
                assert node.events == []

    asyncio.run(run())


@pytest.mark.parametrize("lack", ["/proc", "memfd_create"])
def test_secret_works_in_a_strict_container(monkeypatch: pytest.MonkeyPatch, lack: str) -> None:
    def load(_context: ssl.SSLContext, path: str) -> None:
        assert not path.startswith(lack)
        loaded.append(Path(path).read_bytes())

    loaded: list[bytes] = []
    monkeypatch.setattr(ssl.SSLContext, "load_cert_chain", load)
    if lack == "/proc":
        monkeypatch.setattr(Path, "is_dir", lambda _path: False)
    else:
        monkeypatch.setattr("ctypes.CDLL", lambda _name: Mock(memfd_create=Mock(return_value=-1)))
    SecretCredentials(SECRET)
    assert derive_certificate(SECRET).key in loaded[0]
