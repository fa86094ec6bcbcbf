"""DNS over TLS (RFC 7858), padding (RFC 8467) and keepalive (RFC 7828)."""

import asyncio
import socket
import ssl
from pathlib import Path

import dns.asyncquery
import dns.edns
import dns.message
import dns.query
import pytest
import trustme

from node.certificates.files import BadCertificate, CertificateFiles
from node.certificates.server import Certificate
from node.dns.query_types import QueryClient
from node.dns.server.dns_server import DnsServer, DnsSettings
from node.dns.sockets import read_address
from tests.support.dns.server import serve, start_error, until
from tests.support.dns.tls import ZONES, certificate_name, client_context, issue, server_context
from tests.support.dns.zones import exchange, query, view

PADDING = 12
KEEPALIVE = 11


def test_query_over_tls(tmp_path: Path) -> None:
    authority = trustme.CA()

    async def test(server: DnsServer, *_: object) -> None:
        answer = await dns.asyncquery.tls(
            dns.message.make_query("www.example.", "A"),
            "127.0.0.1",
            port=read_address(server.tls_addresses[0]).port,
            timeout=30,
            ssl_context=client_context(authority),
            server_hostname="ns.example",
        )
        assert answer.answer[0][0].address == "192.0.2.1"
        assert server.counters.queries["tls", "A"] == 1

    context = server_context(tmp_path, authority, "ns.example")
    serve(test, DnsSettings(("127.0.0.1:0",), ("127.0.0.1:0",), context), lambda: view(ZONES))


def test_tls_address_requires_certificate() -> None:
    assert "needs a certificate" in start_error(DnsSettings(("127.0.0.1:0",), ("127.0.0.1:0",)))


@pytest.mark.parametrize(("transport", "multiple"), [("tls", 468), ("tcp", 0), ("udp", 0)])
def test_only_responses_over_tls_are_padded(transport: str, multiple: int) -> None:
    """RFC 8467 section 4.1: to a multiple of 468 bytes."""
    packet = query("www.example. A", use_edns=0, options=[dns.edns.GenericOption(PADDING, b"")])
    answer = exchange(packet, view(ZONES), QueryClient("192.0.2.9", transport))  # type: ignore[arg-type]
    length = len(answer.wire or b"")
    assert (0 if multiple else length) == (length % multiple if multiple else len(answer.wire or b""))
    assert any(option.otype == PADDING for option in answer.options) == bool(multiple)


def test_no_padding_without_option() -> None:
    """RFC 7830 section 4."""
    answer = exchange(query("www.example. A", use_edns=0), view(ZONES), QueryClient("192.0.2.9", "tls"))
    assert answer.options == ()


def test_keepalive_timeout_over_tcp_only() -> None:
    """RFC 7828 section 3.3: in units of 100 ms."""
    packet = query("www.example. A", use_edns=0, options=[dns.edns.GenericOption(KEEPALIVE, b"")])
    options = exchange(packet, view(ZONES), QueryClient("192.0.2.9", "tcp", 10.0)).options
    assert [(option.otype, option.to_wire()) for option in options] == [(KEEPALIVE, b"\x00\x64")]
    assert exchange(packet, view(ZONES), QueryClient("192.0.2.9", "udp", 10.0)).options == ()


def test_renewed_certificate_is_loaded(tmp_path: Path) -> None:
    """Connections stay open. While the files do not match, the old certificate is used."""
    authority = trustme.CA()
    files = CertificateFiles(tmp_path / "cert.pem", tmp_path / "key.pem")
    issue(authority, "one.example", files)

    async def run() -> None:
        certificate = Certificate(files, poll_s=0.02)
        settings = DnsSettings(("127.0.0.1:0",), ("127.0.0.1:0",), certificate.context)
        server = DnsServer(settings, lambda: view(ZONES))
        await server.start()
        port = read_address(server.tls_addresses[0]).port
        watching = asyncio.create_task(certificate.watch())
        assert await certificate_name(port, authority, "one.example") == "one.example"
        files.key.write_text("no key")
        await until(lambda: certificate._marks[1][2] == len("no key"))
        assert await certificate_name(port, authority, "one.example") == "one.example"
        before = certificate._current
        issue(authority, "two.example", files)
        await until(lambda: certificate._current is not before)
        assert await certificate_name(port, authority, "two.example") == "two.example"
        watching.cancel()
        await server.stop()

    asyncio.run(asyncio.wait_for(run(), 20))


def test_alpn_is_dot(tmp_path: Path) -> None:
    authority = trustme.CA()
    client = client_context(authority)
    client.set_alpn_protocols(["dot"])

    async def test(server: DnsServer, *_: object) -> None:
        port = read_address(server.tls_addresses[0]).port
        _, writer = await asyncio.open_connection("127.0.0.1", port, ssl=client, server_hostname="ns.example")
        assert writer.get_extra_info("ssl_object").selected_alpn_protocol() == "dot"
        writer.close()

    context = server_context(tmp_path, authority, "ns.example")
    serve(test, DnsSettings(("127.0.0.1:0",), ("127.0.0.1:0",), context), lambda: view(ZONES))


def test_missing_certificate_error_names_files(tmp_path: Path) -> None:
    with pytest.raises(BadCertificate, match=r"key\.pem do not match or are not valid: No such file"):
        Certificate(CertificateFiles(tmp_path / "cert.pem", tmp_path / "key.pem"))


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
def test_earlier_session_does_not_replace_a_client_certificate(tmp_path: Path, version: ssl.TLSVersion) -> None:
    authority = trustme.CA()
    files = CertificateFiles(tmp_path / "cert.pem", tmp_path / "key.pem")
    issue(authority, "ns.example", files)
    authority.cert_pem.write_to_path(tmp_path / "ca.pem")
    certificate = Certificate(files)
    context = client_context(authority)
    context.maximum_version = version

    def ask(port: int, session: ssl.SSLSession | None) -> ssl.SSLSession | None:
        plain = socket.create_connection(("127.0.0.1", port), 20)
        with context.wrap_socket(plain, server_hostname="ns.example", session=session) as connection:
            dns.query.tls(dns.message.make_query("www.example.", "A"), "127.0.0.1", sock=connection)
            return connection.session

    async def test(server: DnsServer, *_: object) -> None:
        port = read_address(server.tls_addresses[0]).port
        session = await asyncio.to_thread(ask, port, None)
        assert certificate.reload(CertificateFiles(files.cert, files.key, tmp_path / "ca.pem"))
        with pytest.raises((OSError, EOFError)):
            await asyncio.to_thread(ask, port, session)

    serve(test, DnsSettings(("127.0.0.1:0",), ("127.0.0.1:0",), certificate.context), lambda: view(ZONES))
