"""Where redirects lead, and where secrets go."""

import asyncio
import contextlib
import os
import re
import ssl
import threading
from unittest.mock import Mock

import pytest
import trustme

from node.config.schema import CredentialsTable
from node.config.secret import Secret
from node.health.check import Check
from node.probe import checks
from node.probe.checks import ProbeResources, run
from node.probe.credential_sources import credential_sources
from node.probe.credentials import REREAD_S
from node.probe.protocols.http_request import HttpRequest, describe_location, follow_redirect
from node.util.faults import faults
from node.zone.name import from_text
from tests.support.probe.faulty_servers import listening, server_tls
from tests.support.probe.http_servers import FQDN, OK, moved, recording

SECRETS = {"credentials": "shop", "headers": (("X-Key", "hunter2"),)}
ADVICE = r"; if it leads to another server, check https?://\{\}:\d+/ with expect_status 307$"


def resources_with(authority, table=None, **options):
    token = Secret("env:TOKEN")
    table = table or CredentialsTable(["*.example.test"], token=token, headers={"X-Vault-Token": token})
    sources = credential_sources({"shop": table}, {"TOKEN": "t0ken", "BROKEN": "t0ken\r\nA: b"})
    return ProbeResources(authority.path, credentials=sources, **options)


def follow(authority, kind, target, name="www.example.test", **options):
    """Probe a server that redirects to a second one; return the result and the requests of the second."""
    requests = []
    tls = server_tls(authority.issue_cert(name))

    async def main():
        async with listening(
            recording(requests, OK), tls=tls if target.startswith("https") else None
        ) as second:
            handler = recording([], moved(target.format(second.port)))
            async with listening(handler, tls=tls if kind == "https" else None) as first:
                check = Check(kind, first.port, **SECRETS, **options)
                return await run(check, FQDN, "127.0.0.1", 20, resources_with(authority))

    return asyncio.run(main()), requests


def test_upgrade_to_https_keeps_secrets(authority):
    result, (request,) = follow(authority, "http", "https://www.example.test:{}/new")
    assert result.up is True
    assert result.evidence == "HTTP 200 after 1 redirect"
    assert b"Authorization: Bearer t0ken\r\n" in request
    assert b"X-Vault-Token: t0ken\r\n" in request
    assert b"hunter2" in request


def test_upgrade_to_https_verifies_the_certificate(authority):
    result, requests = follow(authority, "http", "https://www.example.test:{}/new", name="other.test")
    assert result.up is False
    assert requests == []
    assert result.evidence.endswith("/new, then certificate is not for www.example.test")


@pytest.mark.parametrize(
    ("scheme", "name"), [("http", "example.test"), ("https", "example.test"), ("https", "shop.test")]
)
def test_another_name_of_the_endpoint_is_asked_without_secrets(authority, scheme, name):
    result, (request,) = follow(authority, "http", f"{scheme}://{name}:{{}}/", name=name)
    assert result.up is True
    assert result.evidence == "HTTP 200 after 1 redirect"
    assert f"Host: {name}:".encode() in request
    assert b"t0ken" not in request
    assert b"hunter2" not in request


def test_other_failures_behind_a_redirect_get_no_advice_to_accept_it(authority):
    result, _ = follow(authority, "http", "https://example.test:1/")
    assert result.up is False
    assert result.evidence.endswith("then connection refused")


def test_wildcard_certificate_does_not_show_that_the_endpoint_has_a_name(authority):
    result, _ = follow(authority, "http", "https://status.example.test:{}/", name="*.example.test")
    assert not result.up
    assert re.search(f"certificate has only a wildcard for status.example.test{ADVICE}", result.evidence)


def test_another_name_on_the_same_port_gets_no_secrets():
    check = Check("https", 443, **SECRETS)
    request = HttpRequest(check, "example.test", (("Authorization", "Bearer t0ken"),))
    redirected = follow_redirect(request, 301, "https://www.example.test/", "192.0.2.1")
    assert redirected == HttpRequest(Check("https", 443), "www.example.test")


def test_redirect_to_another_server_fails_with_advice(authority):
    result, requests = follow(authority, "http", "https://login.test:{}/")
    assert result.up is False
    assert result.tried is True
    assert requests == []
    assert re.search(f"then certificate is not for login.test{ADVICE}", result.evidence)
    accepted, _ = follow(authority, "http", "https://login.test:{}/", expect_status=((307, 307),))
    assert accepted.up


def test_verification_does_not_depend_on_the_version_of_python(authority):
    context = checks.make_context(verify=True, ca_file=authority.path)
    assert context.verify_flags == ssl.VERIFY_X509_TRUSTED_FIRST | ssl.VERIFY_X509_PARTIAL_CHAIN


@pytest.mark.parametrize(("kind", "scheme"), [("http", "http"), ("https", "https"), ("https", "http")])
def test_another_port_gets_no_secrets(authority, kind, scheme):
    result, (request,) = follow(authority, kind, scheme + "://www.example.test:{}/new")
    assert result.up
    assert b"t0ken" not in request
    assert b"hunter2" not in request


@pytest.mark.parametrize(
    ("kind", "target", "options", "reason"),
    [
        ("http", "http://localhost:{}/", {}, "redirects to other hosts are not followed"),
        ("http", "http://www.example.test@localhost:{}/", {}, "redirects to other hosts are not followed"),
        ("http", "http://169.254.169.254/", {}, "redirects to other hosts are not followed"),
        ("http", "https://login.test:{}/", {"verify": False}, "redirects to other hosts are not followed"),
        ("http", "https://a..test:{}/", {}, "redirects to other hosts are not followed"),
        (
            "http",
            "https://example.test:{}/",
            {"method": "POST", "body": "a"},
            "the body is not sent to another name",
        ),
        (
            "https",
            "http://www.example.test:{}/",
            {"method": "POST", "body": "a"},
            "the body is not sent to another port",
        ),
        ("https", "http://login.test:{}/", {}, "redirects to other hosts are not followed"),
        (
            "http",
            "http://www.example.test:{}/",
            {"method": "POST", "body": "a"},
            "the body is not sent to another port",
        ),
        ("http", "http://www.example.test:{}/", {"method": "POST"}, "POST is not sent to another port"),
        ("http", "ftp://www.example.test:{}/", {}, "not an HTTP URL"),
        ("http", "http://www.example.test:99999/", {}, "not a valid URL"),
        ("http", "/", {}, "more than 10 redirects"),
    ],
)
def test_refused_redirects(authority, kind, target, options, reason):
    result, requests = follow(authority, kind, target, **options)
    assert result.up is False
    assert result.tried is True
    assert requests == []
    assert result.evidence.startswith("HTTP 307 to ")
    assert f": {reason}" in result.evidence
    assert re.search(
        ADVICE if target != "/" else ADVICE.replace("leads to another server", "needs cookies"), result.evidence
    )


@pytest.mark.parametrize(
    ("name", "table", "evidence"),
    [
        ("other", None, "this node has no [checks.credentials.other]"),
        ("shop", CredentialsTable(["shop.test"], token=Secret("env:TOKEN")), "are not for www.example.test"),
        ("shop", CredentialsTable(["*"], token=Secret("env:UNSET")), "UNSET is not set"),
        ("shop", CredentialsTable(["*"], token=Secret("env:BROKEN")), "has spaces or characters"),
    ],
)
def test_unusable_credentials_send_nothing_and_do_not_count(authority, name, table, evidence):
    requests = []

    async def main():
        async with listening(recording(requests, OK)) as server:
            check = Check("http", server.port, credentials=name)
            return await run(check, FQDN, "127.0.0.1", 20, resources_with(authority, table))

    result = asyncio.run(main())
    assert result.tried is False
    assert requests == []
    assert evidence in result.evidence
    assert "t0ken" not in result.evidence
    assert "task_failed" not in [fault.code for fault in faults.present()]


def test_renewed_client_certificate_is_used(authority, tmp_path):
    path = tmp_path / "client.pem"
    clock = [0.0]
    path.touch(0o600)
    table = CredentialsTable(["*"], cert=path, key=Secret(f"file:{path}"))
    tls = server_tls(authority.issue_cert("www.example.test"))
    tls.verify_mode = ssl.CERT_REQUIRED
    authority.configure_trust(tls)

    async def main():
        resources = resources_with(authority, table, clock_s=lambda: clock[0])
        results = []
        async with listening(recording([], OK), tls=tls) as server:
            for issuer in (None, trustme.CA(), authority):
                if issuer is not None:
                    issuer.issue_cert("probe.test").private_key_and_cert_chain_pem.write_to_path(path)
                clock[0] += REREAD_S
                os.utime(path, (clock[0], clock[0]))
                check = Check("https", server.port, credentials="shop")
                results.append(await run(check, FQDN, "127.0.0.1", 20, resources))
        return [(result.tried, result.up) for result in results]

    assert asyncio.run(main()) == [(False, False), (True, False), (True, True)]


def client_certificate(authority, path):
    path.touch(0o600)
    authority.issue_cert("probe.test").private_key_and_cert_chain_pem.write_to_path(path)
    return CredentialsTable(["*"], cert=path, key=Secret(f"file:{path}"))


@pytest.mark.parametrize(
    ("schemes", "is_offered"),
    [
        (("http", "https"), True),
        (("https", "https"), False),
        (("http", "http", "https"), False),
        (("https", "http", "https"), False),
    ],
)
def test_another_port_gets_no_client_certificate(authority, tmp_path, schemes, is_offered):
    resources = resources_with(authority, client_certificate(authority, tmp_path / "client.pem"))
    tls = server_tls(authority.issue_cert("www.example.test"))
    tls.verify_mode = ssl.CERT_OPTIONAL
    authority.configure_trust(tls)
    certificates = []

    async def last_server(reader, writer):
        certificates.append(writer.get_extra_info("peercert"))
        await recording([], OK)(reader, writer)

    async def main():
        async with contextlib.AsyncExitStack() as servers:
            handler = last_server
            for scheme in reversed(schemes):
                server = await servers.enter_async_context(
                    listening(handler, tls=tls if scheme == "https" else None)
                )
                handler = recording([], moved(f"{scheme}://www.example.test:{server.port}/admin"))
            return await run(Check(schemes[0], server.port, **SECRETS), FQDN, "127.0.0.1", 20, resources)

    assert asyncio.run(main()).up
    assert [bool(certificate) for certificate in certificates] == [is_offered]


def test_unusable_client_certificate_does_not_load_the_trust_store_for_each_probe(
    authority, tmp_path, monkeypatch
):
    table = client_certificate(authority, tmp_path / "client.pem")
    table.cert.write_text("damaged")
    clock = [0.0]
    resources = resources_with(authority, table, clock_s=lambda: clock[0])
    make_context = Mock(wraps=checks.make_context)
    monkeypatch.setattr(checks, "make_context", make_context)
    for clock[0], loads in ((0, 1), (1, 1), (REREAD_S, 2)):
        result = asyncio.run(run(Check("https", 1, credentials="shop"), FQDN, "127.0.0.1", 20, resources))
        assert result.tried is False
        assert make_context.call_count == loads
        assert "cannot be used" in result.evidence


def test_probes_wait_for_one_trust_store_while_the_event_loop_goes_on(monkeypatch):
    responds = threading.Event()
    make_context = checks.make_context
    load = Mock(side_effect=lambda **options: responds.wait(30) and make_context(**options))
    monkeypatch.setattr(checks, "make_context", load)
    resources = checks.ProbeResources()

    async def main():
        def probe():
            return run(Check("tls", 1, verify=False), FQDN, "127.0.0.1", 20, resources)

        monkeypatch.setattr(checks, "_LOADING_S", 0.01)
        for result in await asyncio.gather(probe(), probe()):
            assert result.tried is False
            assert "do not respond" in result.evidence
        monkeypatch.setattr(checks, "_LOADING_S", 30)
        responds.set()
        assert "refused" in (await probe()).evidence

    asyncio.run(main())
    assert load.call_count == 1


def test_dot_within_a_label_does_not_match_the_services_of_credentials():
    scope = CredentialsTable(["*.shop.example.test"], token=Secret("env:TOKEN")).scope()
    check = Check("http", 80, credentials="shop")
    assert scope.problem(check, from_text("a.shop.example.test")) is None
    assert "are not for" in (scope.problem(check, from_text(r"a\.shop.example.test")) or "")


@pytest.mark.parametrize(
    ("path", "location", "shown"),
    [
        ("/ping/t0ken", "t0ken/", "(hidden)/"),
        ("/t0ken/health", "/t0ken/login", "/(hidden)/login"),
        ("/t0ken/a", "https://a.test/login/%2Ft0ken%2Fa", "https://a.test/login/(hidden)"),
        ("/health?key=t0ken", "/health/t0ken", "/health/(hidden)"),
        ("/api/health", "/api/health/", "/api/health/"),
        ("/t0ken", "/login", "/login"),
    ],
)
def test_evidence_hides_the_parts_of_a_secret_path(path, location, shown):
    assert describe_location(location, Check("http", 80, path)) == shown
