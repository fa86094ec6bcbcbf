"""A CA from "openssl req -x509" has no key usage. The default contexts of Python and urllib3 refuse it."""

import asyncio
import datetime as dt
import ssl
from contextlib import closing
from ipaddress import ip_address
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from node.certificates.client import client_context
from node.certificates.files import CertificateFiles
from node.certificates.server import DOT, server_context
from node.cli.client import Client
from node.cli.errors import Failure
from node.notify.mail_connection import connect_to_server
from node.notify.settings import Mail
from tests.support.probe.faulty_servers import PATIENCE_S, listening, read_head

HOST = "127.0.0.1"


def certify(name: str, key, issuer_key, extension: x509.ExtensionType) -> bytes:
    now = dt.datetime.now(dt.UTC)
    builder = x509.CertificateBuilder(
        issuer_name=x509.Name.from_rfc4514_string("CN=company"),
        subject_name=x509.Name.from_rfc4514_string(f"CN={name}"),
        public_key=key.public_key(),
        serial_number=x509.random_serial_number(),
        not_valid_before=now - dt.timedelta(days=1),
        not_valid_after=now + dt.timedelta(days=1),
    )
    return (
        builder.add_extension(extension, critical=False).sign(issuer_key, SHA256()).public_bytes(Encoding.PEM)
    )


def issue(folder: Path) -> CertificateFiles:
    """Return the files of a server whose CA has neither key usage nor key identifiers."""
    ca_key = ec.generate_private_key(ec.SECP256R1())
    key = ec.generate_private_key(ec.SECP256R1())
    names = x509.SubjectAlternativeName([x509.IPAddress(ip_address(HOST))])
    folder.mkdir()
    (folder / "ca.pem").write_bytes(certify("company", ca_key, ca_key, x509.BasicConstraints(True, None)))
    (folder / "cert.pem").write_bytes(certify("server", key, ca_key, names))
    (folder / "key.pem").write_bytes(key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))
    (folder / "key.pem").chmod(0o600)
    return CertificateFiles(folder / "cert.pem", folder / "key.pem", folder / "ca.pem")


@pytest.fixture
def files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> CertificateFiles:
    files = issue(tmp_path / "company")
    monkeypatch.setenv("SSL_CERT_FILE", str(files.ca))
    return files


def plain_server(files: CertificateFiles) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(files.cert, files.key)
    return context


async def greet(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    writer.write(b"220 here\r\n")
    await reader.read()


async def read_greeting(server_tls: ssl.SSLContext, client_tls: ssl.SSLContext) -> bytes:
    async with asyncio.timeout(PATIENCE_S), listening(greet, tls=server_tls) as server:
        reader, writer = await asyncio.open_connection(HOST, server.port, ssl=client_tls)
        with closing(writer):
            return await reader.readline()


def test_primary_is_trusted_by_the_cas_of_the_system(files: CertificateFiles) -> None:
    assert asyncio.run(read_greeting(plain_server(files), client_context(None))) == b"220 here\r\n"


def test_certificate_of_a_secondary_is_accepted(files: CertificateFiles) -> None:
    assert asyncio.run(read_greeting(server_context(files, DOT), client_context(files))) == b"220 here\r\n"


def test_mail_server_is_trusted(files: CertificateFiles) -> None:
    async def connect() -> bool:
        async with listening(greet, tls=plain_server(files)) as server:
            channel = Mail(HOST, server.port, "implicit", "dns@example.net", ("ops@example.net",))
            deadline_s = asyncio.get_running_loop().time() + PATIENCE_S
            with closing(await connect_to_server(channel, deadline_s)) as client:
                return client.is_connected

    assert asyncio.run(connect())


async def ask_api(files: CertificateFiles, ca: Path | None, token: str | None) -> object:
    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await read_head(reader)
        writer.write(b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 2\r\n\r\n{}")
        await writer.drain()

    async with listening(answer, tls=plain_server(files)) as server:
        urls = (f"https://{HOST}:{server.port}",)
        client = Client(urls, token=token, timeout_s=PATIENCE_S, environ={}, ca=str(ca))
        return await asyncio.to_thread(client.get, "/v1/status")


@pytest.mark.parametrize("token", [None, "token"])
def test_qdns_trusts_the_api(files: CertificateFiles, token: str | None) -> None:
    assert asyncio.run(ask_api(files, files.ca, token)) == {}


@pytest.mark.parametrize("token", [None, "token"])
def test_qdns_trusts_only_the_given_ca(files: CertificateFiles, tmp_path: Path, token: str | None) -> None:
    with pytest.raises(Failure) as caught:
        asyncio.run(ask_api(files, issue(tmp_path / "other").ca, token))
    assert "certificate" in str(vars(caught.value))
