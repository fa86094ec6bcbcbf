"""TLS checks and HTTPS checks: verification of the certificate."""

import asyncio
import ssl
from datetime import UTC, datetime, timedelta

import pytest
import trustme

from node.health.check import Check
from node.probe.checks import ProbeResources, run, tls_name
from node.probe.protocols.tcp import explain_os_error
from node.probe.result import Progress
from node.zone.name import from_text
from tests.support.probe import faulty_servers
from tests.support.probe.faulty_servers import listening, responds, server_tls

FQDN = from_text("www.example.test")
OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"


def probe(
    authority,
    certificate,
    timeout_s=faulty_servers.PATIENCE_S,
    handler=None,
    trusted=True,
    address="127.0.0.1",
    **options,
):
    """Probe a server with this certificate, or one without TLS."""
    context = server_tls(certificate) if certificate else None

    async def main():
        resources = ProbeResources(ca_file=authority.path if trusted else None)
        async with listening(handler or responds(OK), address, context) as server:
            try:
                return await run(Check("https", server.port, **options), FQDN, address, timeout_s, resources)
            finally:
                await resources.close()

    return asyncio.run(main())


def test_certificate_for_service_name(authority):
    result = probe(authority, authority.issue_cert("www.example.test"))
    assert result.up is True
    assert result.evidence == "HTTP 200"


def test_certificate_for_configured_host(authority):
    result = probe(authority, authority.issue_cert("other.test"), host="other.test:8443")
    assert result.up is True
    assert result.evidence == "HTTP 200"


def test_body_over_tls(authority):
    good = probe(authority, authority.issue_cert("www.example.test"), expect_body="^ok$")
    bad = probe(authority, authority.issue_cert("www.example.test"), expect_body="^well$")
    assert good.up is True
    assert bad.up is False


def test_server_name_indication(authority):
    """RFC 6066 section 3."""
    names = []
    context = server_tls(authority.issue_cert("www.example.test"))
    context.sni_callback = lambda _, name, __: names.append(name)

    async def main():
        async with listening(responds(OK), tls=context) as server:
            await run(Check("https", server.port, verify=False), FQDN, "127.0.0.1", 2)

    asyncio.run(main())
    assert names == ["www.example.test"]


def test_certificate_for_other_name_is_down(authority):
    for name in ("other.test", "127.0.0.1"):
        result = probe(authority, authority.issue_cert(name))
        assert result.up is False
        assert result.evidence == "certificate is not for www.example.test"
        assert result.answered
        assert result.is_foreign


def test_expired_certificate_is_down(authority):
    past = datetime(2020, 1, 2, tzinfo=UTC)
    certificate = authority.issue_cert("www.example.test", not_before=past - timedelta(days=9), not_after=past)
    result = probe(authority, certificate)
    assert result.up is False
    assert result.evidence == "the server's certificate expired 2020-01-02"
    assert not result.is_foreign


def test_not_yet_valid_certificate_is_down(authority):
    start = datetime.now(UTC) + timedelta(days=9)
    certificate = authority.issue_cert(
        "www.example.test", not_before=start, not_after=start + timedelta(days=9)
    )
    result = probe(authority, certificate)
    assert result.up is False
    assert result.evidence == "certificate is not valid yet"


def test_unknown_issuer_is_down(authority):
    result = probe(authority, authority.issue_cert("www.example.test"), trusted=False)
    assert result.up is False
    assert result.evidence == "certificate is not from a trusted issuer"
    assert not result.is_foreign


def test_self_signed_certificate_is_down(authority):
    own = trustme.CA()
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    with own.private_key_pem.tempfile() as key, own.cert_pem.tempfile() as chain:
        context.load_cert_chain(chain, key)

    async def main():
        async with listening(responds(OK), tls=context) as server:
            return await run(Check("https", server.port), FQDN, "127.0.0.1", 2)

    result = asyncio.run(main())
    assert result.up is False
    assert result.evidence == "certificate is self-signed"
    assert result.is_foreign


def test_verify_false_accepts_any_certificate(authority):
    past = datetime(2020, 1, 2, tzinfo=UTC)
    certificate = authority.issue_cert("other.test", not_before=past - timedelta(days=9), not_after=past)
    result = probe(authority, certificate, trusted=False, verify=False)
    assert result.up is True
    assert result.evidence == "HTTP 200"


def test_required_client_certificate_is_down(authority):
    """With TLS 1.3, the server closes the connection after the handshake."""
    context = server_tls(authority.issue_cert("www.example.test"))
    context.verify_mode = ssl.CERT_REQUIRED
    authority.configure_trust(context)

    async def main():
        resources = ProbeResources(ca_file=authority.path)
        async with listening(responds(OK), tls=context) as server:
            result = await run(Check("https", server.port), FQDN, "127.0.0.1", 2, resources)
        await resources.close()
        return result

    result = asyncio.run(main())
    assert result.up is False
    assert result.answered is True
    assert result.tried is True


def test_tls_errors_are_not_untried():
    """Their numbers are not those of the operating system."""
    for number in range(20):
        error = ssl.SSLError(number, "no")
        error.reason = "NO_REASON"
        failure = explain_os_error(error, Progress())
        assert failure.answered is True
        assert failure.tried is True


def test_https_check_of_plain_port_is_down(authority):
    async def plain(reader, writer):
        await reader.read(100)
        writer.write(b"HTTP/1.1 400 Bad Request\r\n\r\n")

    result = probe(authority, None, handler=plain)
    assert result.up is False
    assert result.evidence == "no TLS on this port"
    assert result.answered is True


def test_http_check_of_tls_port_is_down(authority):
    async def main():
        context = server_tls(authority.issue_cert("www.example.test"))
        async with listening(responds(OK), tls=context) as server:
            return await run(Check("http", server.port), FQDN, "127.0.0.1", 2)

    result = asyncio.run(main())
    assert not result.up
    assert result.evidence in {"not an HTTP answer", "connection closed unanswered", "connection reset"}


def test_incomplete_handshake_is_down(authority):
    result = probe(authority, None, 0.3, faulty_servers.never_answers)
    assert result.up is False
    assert result.evidence == "no TLS handshake within 300 ms"
    assert result.answered is True


def probe_handshake(authority, certificate, **options):
    context = server_tls(certificate)

    async def main():
        async with listening(faulty_servers.never_answers, tls=context) as server:
            check = Check("tls", server.port, **options)
            return await run(check, FQDN, "127.0.0.1", 2, ProbeResources(ca_file=authority.path))

    return asyncio.run(main())


def expiring_in(authority, days, name="www.example.test"):
    return authority.issue_cert(name, not_after=datetime.now(UTC) + timedelta(days=days, minutes=5))


def test_tls_check_reports_version_and_expiry(authority):
    result = probe_handshake(authority, expiring_in(authority, 30))
    day = datetime.now(UTC) + timedelta(days=30, minutes=5)
    assert result.up is True
    assert result.evidence == f"TLS 1.3, certificate until {day:%Y-%m-%d}"


@pytest.mark.parametrize(
    ("usual", "odd"),
    [
        pytest.param(b"20550101000000Z", b"00000101000000Z", id="year 0"),
        pytest.param(b"\xa0\x03\x02\x01\x02", b"\xa0\x03\x02\x01\x01", id="X.509 version 2"),
    ],
)
def test_certificate_that_only_openssl_can_read_passes_without_verification(authority, usual, odd):
    certificate = authority.issue_cert("www.example.test", not_after=datetime(2055, 1, 1, tzinfo=UTC))
    der = ssl.PEM_cert_to_DER_cert(certificate.cert_chain_pems[0].bytes().decode())
    assert usual in der
    pem = ssl.DER_cert_to_PEM_cert(der.replace(usual, odd, 1))
    certificate = trustme.LeafCert(certificate.private_key_pem.bytes(), pem.encode(), [])
    assert probe_handshake(authority, certificate, verify=False, warn_expiry_days=14).up is True


def test_tls_check_verifies_name(authority):
    certificate = expiring_in(authority, 30, "other.test")
    bad = probe_handshake(authority, certificate)
    assert bad.up is False
    assert bad.evidence == "certificate is not for www.example.test"
    assert probe_handshake(authority, certificate, verify=False).up
    assert probe_handshake(authority, certificate, host="other.test").up


@pytest.mark.parametrize(("expires_in", "days", "warns"), [(10, 14, True), (20, 14, False), (10, 0, False)])
def test_expiry_warning(authority, expires_in, days, warns):
    day = datetime.now(UTC) + timedelta(days=expires_in, minutes=5)
    warning = f"the server's certificate expires on {day:%Y-%m-%d}" if warns else ""
    handshake = probe_handshake(authority, expiring_in(authority, expires_in), warn_expiry_days=days)
    https = probe(authority, expiring_in(authority, expires_in), warn_expiry_days=days)
    assert handshake.up is True
    assert handshake.warning == warning
    assert https.up is True
    assert https.warning == warning


def test_missing_ca_certificates_are_untried(monkeypatch, tmp_path):
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "none.pem"))
    monkeypatch.setenv("SSL_CERT_DIR", str(tmp_path))
    result = asyncio.run(run(Check("https", 1), FQDN, "127.0.0.1", 1))
    assert result.up is False
    assert result.answered is False
    assert result.tried is False
    assert result.evidence.startswith("there are no CA certificates")


def test_unreadable_ca_file_is_untried(tmp_path):
    async def main():
        resources = ProbeResources(ca_file=tmp_path / "gone.pem")
        return await run(Check("https", 1), FQDN, "127.0.0.1", 1, resources)

    result = asyncio.run(main())
    assert result.up is False
    assert result.answered is False
    assert result.tried is False
    assert result.evidence.startswith("cannot read CA certificates from")


def test_tls_name():
    expected = {"a.test": "a.test", "a.test:8443": "a.test", "[::1]:443": "::1", "::1": "::1"}
    assert {host: tls_name(host) for host in expected} == expected
