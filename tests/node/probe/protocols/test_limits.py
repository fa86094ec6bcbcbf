"""The timeout ``auto`` waits for a slow server, and no server can keep the event loop busy."""

import asyncio
import socket

import pytest

from node.health.check import Check, Part
from node.health.terms import EVIDENCE_CHARACTERS_MAX, RATE_LIMITED
from node.probe import checks
from node.probe.checks import ProbeResources, run
from node.probe.protocols import datagram, tcp
from node.probe.protocols.http_request import HttpRequest, advise_acceptance, follow_redirect
from node.probe.result import ProbeFailed, Progress
from tests.support.ports import free_port
from tests.support.probe.faulty_servers import (
    PATIENCE_S,
    full_backlog,
    listening,
    never_answers,
    read_head,
    responds,
    responds_and_stays_open,
    responds_slowly,
    server_tls,
)
from tests.support.probe.http_servers import FQDN, OK, moved, recording

LOCAL = "127.0.0.1"
TOO_MANY = b"HTTP/1.1 429 Slow down\r\nContent-Length: 100\r\n\r\n"


@pytest.fixture(autouse=True)
def _shorten_auto(monkeypatch):
    monkeypatch.setattr(checks, "AUTO_RESPONSE_S", 0.2)
    monkeypatch.setattr(checks, "AUTO_TIMEOUT_S", PATIENCE_S)


def probe(handler, timeout_s=PATIENCE_S, **options):
    async def main():
        async with listening(handler) as server:
            return await run(Check("http", server.port, **options), FQDN, LOCAL, timeout_s)

    return asyncio.run(main())


# --- auto -----------------------------------------------------------------------------------------


def test_auto_waits_for_a_page_longer_than_for_a_connection():
    result = probe(responds(b"HTTP/1.1 200 OK\r\n", b"\r\n", pause_s=0.5), None)
    assert result.up is True
    assert result.connected is True


def test_auto_ends_a_hanging_request(monkeypatch):
    monkeypatch.setattr(checks, "AUTO_TIMEOUT_S", 0.6)
    result = probe(never_answers, None)
    assert result.evidence == "no answer within 600 ms"
    assert result.connected is True


@pytest.mark.parametrize(("timeout_s", "limit"), [(None, "200 ms"), (0.5, "500 ms")])
def test_only_auto_has_a_limit_for_each_connection(timeout_s, limit):
    with full_backlog() as port:
        result = probe(recording([], moved(f"http://www.example.test:{port}/")), timeout_s)
    assert result.evidence.endswith(f"then no connection within {limit}")
    assert result.tried is True
    assert result.connected is False


def test_auto_does_not_wait_long_for_a_datagram():
    with socket.socket(type=socket.SOCK_DGRAM) as silent:
        silent.bind((LOCAL, 0))
        result = asyncio.run(run(Check("dns", silent.getsockname()[1]), FQDN, LOCAL, None))
    assert result.evidence == "no answer within 200 ms"
    assert result.connected is False


@pytest.mark.parametrize(("observe_only", "connected"), [(False, False), (True, True)])
def test_combined_check_needs_the_connections_of_the_parts_that_count(observe_only, connected):
    async def main():
        async with listening(responds(b"HTTP/1.1 503 Busy\r\n\r\n")) as server:
            parts = Part(Check("http", server.port)), Part(Check("tcp", free_port()), observe_only=observe_only)
            return await run(Check("composite", 0, parts=parts), FQDN, LOCAL, PATIENCE_S)

    result = asyncio.run(main())
    assert result.up is False
    assert result.connected == connected


# --- rate limits and advice -----------------------------------------------------------------------


@pytest.mark.parametrize(
    ("options", "up", "evidence"),
    [
        ({}, True, RATE_LIMITED),
        ({"expect_body": "healthy"}, True, RATE_LIMITED),
        ({"expect_status": ((200, 399),)}, False, "HTTP 429"),
        ({"expect_status": ((429, 429),)}, True, "HTTP 429"),
    ],
)
def test_status_429_passes_unless_a_status_is_given(options, up, evidence):
    result = probe(responds_and_stays_open(TOO_MANY), **options)
    assert result.up == up
    assert result.evidence == evidence


def probe_site(authority, locations, path="/"):
    """Probe a proxy that redirects to an HTTPS server; return the result and both ports.

    ``locations`` maps paths of the HTTPS server to further redirects.
    """

    async def main():
        async def application(reader, writer):
            location = locations.get((await read_head(reader)).split()[1].decode())
            writer.write(moved(location.format(plain=plain.port, secure=secure.port)) if location else OK)
            await reader.read()

        async def proxy(reader, writer):
            asked = (await read_head(reader)).split()[1].decode()
            writer.write(moved(f"https://www.example.test:{secure.port}{asked}"))
            await reader.read()

        tls = server_tls(authority.issue_cert("www.example.test", "example.test"))
        async with listening(application, tls=tls) as secure, listening(proxy) as plain:
            resources = ProbeResources(authority.path)
            return await run(Check("http", plain.port, path), FQDN, LOCAL, PATIENCE_S, resources), secure.port

    return asyncio.run(main())


def test_redirect_through_http_and_back(authority):
    result, _ = probe_site(authority, {"/": "http://www.example.test:{plain}/en/"})
    assert result.evidence == "HTTP 200 after 3 redirects"


@pytest.mark.parametrize(
    ("path", "locations", "advice"),
    [
        ("/", {"/": "https://login.test:{secure}/"}, "/ with expect_status 307"),
        ("/", {"/": "/en/", "/en/": "http://login.test/"}, "/en/ with expect_status 307"),
        ("/", {"/": "https://" + "long." * 48 + "test:{secure}/" + "x" * 99}, "/ with expect_status 307"),
        (
            "/",
            {"/": "https://example.test:{secure}/a", "/a": "http://login.test/"},
            "/a with host example.test and expect_status 307",
        ),
        ("/", {"/": "http://www.example.test:{plain}/"}, "/ with expect_status 307"),
        ("/t0ken", {"/t0ken": "http://login.test/"}, "/(hidden) with expect_status 307"),
        ("/?key=t0ken", {"/?key=t0ken": "http://login.test/"}, "/?(hidden) with expect_status 307"),
    ],
    ids=["login", "later", "long", "other name", "loop", "secret path", "secret query"],
)
def test_advice_names_the_url_of_the_application_and_no_secret(authority, path, locations, advice):
    result, port = probe_site(authority, locations, path)
    assert result.evidence.endswith(f", check https://{{}}:{port}{advice}")
    assert len(result.evidence) <= EVIDENCE_CHARACTERS_MAX
    assert "t0ken" not in result.evidence


def test_advice_does_not_show_a_host_header():
    first = HttpRequest(Check("http", 80, headers=(("Host", "S3cret.internal"),)), "www.example.test")
    sender = follow_redirect(first, 302, "https://192.0.2.1:8443/", "192.0.2.1")
    assert advise_acceptance(first, sender, 302) == "check https://{}:8443/ with expect_status 302"


# --- hostile servers ------------------------------------------------------------------------------


@pytest.mark.parametrize(("location", "count"), [("a/" * 30_000, 1), ("a/" * 1_500, 2), ("é" * 1_000, 1)])
def test_long_urls_are_not_followed(location, count):
    requests = []
    result = probe(recording(requests, moved(location)))
    assert "its URL is longer than 4 KiB" in result.evidence
    assert len(requests) == count


def test_long_redirect_to_a_login_can_be_accepted():
    assert probe(
        recording([], moved("https://login.test/?saml=" + "a" * 9_000)), expect_status=((307, 307),)
    ).up


@pytest.mark.parametrize(("count", "evidence"), [(7, "HTTP 200"), (8, "more than 8 responses to one request")])
def test_interim_responses_are_limited(count, evidence):
    assert probe(responds(b"HTTP/1.1 103 Hints\r\n\r\n" * count + OK)).evidence == evidence


@pytest.mark.parametrize(
    ("header_end", "pattern", "evidence"),
    [
        (b"A: ", "a", "answer comes in more than 60 pieces"),
        (b"\r\n", "^a+$", "HTTP 200"),
        (b"\r\n", "b", "body does not match in its first 0 KiB"),
    ],
)
def test_tiny_pieces_are_limited(monkeypatch, header_end, pattern, evidence):
    monkeypatch.setattr(tcp, "PIECES_MAX", 60)
    response = b"HTTP/1.1 200 OK\r\n" + header_end + b"a" * 60_000
    assert probe(responds_slowly(response, pause_s=0.001), expect_body=pattern).evidence == evidence


def test_flood_of_session_tickets_is_limited(authority):
    async def main():
        tls = server_tls(authority.issue_cert("www.example.test"))
        tls.num_tickets = 2_000
        async with listening(responds(OK), tls=tls) as server:
            return await run(
                Check("https", server.port), FQDN, LOCAL, PATIENCE_S, ProbeResources(authority.path)
            )

    assert asyncio.run(main()).evidence == "more than 256 KiB of TLS messages without data"


@pytest.mark.parametrize("verify", [False, True])
def test_server_cannot_choose_expensive_cryptography(authority, tmp_path, verify):
    path = tmp_path / "client.pem"
    authority.issue_cert("probe.test").private_key_and_cert_chain_pem.write_to_path(path)
    context = checks.make_context(verify=verify, ca_file=authority.path)
    checks.load_client_certificate(context, path, path)
    assert not context.post_handshake_auth
    assert "OP_NO_RENEGOTIATION" in context.options.name
    assert {cipher["kea"] for cipher in context.get_ciphers()} >= {"kx-ecdhe"}
    assert "kx-dhe" not in {cipher["kea"] for cipher in context.get_ciphers()}


def test_stream_of_stray_datagrams_ends():
    """The event loop has no turn while a datagram is waiting, so no deadline could end this."""
    ours, theirs = socket.socketpair(type=socket.SOCK_DGRAM)
    ours.setblocking(False)
    left = iter(range(5 * datagram.STRAY_DATAGRAMS_MAX))

    def parse(_datagram):
        theirs.send(b"stray")
        return None if next(left, None) is not None else "never ended"

    theirs.send(b"stray")
    with theirs, pytest.raises(ProbeFailed, match="more than 1,000 datagrams"):
        asyncio.run(datagram.exchange(ours, b"query", parse, Progress()))
