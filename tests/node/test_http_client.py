"""Outgoing HTTP: limits for hostile servers, and what is never sent."""

import contextlib
import gzip
import socketserver
import ssl
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
import trustme

from node.util.http_client import ConnectionPool, HttpError, Limits, fetch, public_context

OK = b"HTTP/1.1 200 OK\r\n"
LIMITS = Limits(deadline_s=60, body_bytes=4096, connect_s=60)


@contextlib.contextmanager
def serving(
    response: bytes, endless: bytes = b"", tls: ssl.SSLContext | None = None
) -> Iterator[tuple[str, list[int]]]:
    """Yield a URL, and the client port of each request. ``endless`` is repeated after the response."""
    ports: list[int] = []

    class Handler(socketserver.StreamRequestHandler):
        def handle(self) -> None:
            with contextlib.suppress(OSError):
                for line in self.rfile:
                    if line == b"\r\n":
                        ports.append(self.client_address[1])
                        self.wfile.write(response)
                        while endless:
                            self.wfile.write(endless)
                            time.sleep(0.01)  # the server's slowness, not the test's waiting

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as server:
        if tls is not None:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            yield f"{'https' if tls else 'http'}://127.0.0.1:{server.server_address[1]}/hidden", ports
        finally:
            server.shutdown()


@pytest.mark.parametrize("start", [OK + b"A: ", OK + b"\r\n"], ids=["header", "body"])
def test_deadline_ends_a_dripping_response(start: bytes) -> None:
    with serving(start, b"x") as (url, _), pytest.raises(HttpError) as caught:
        fetch("GET", url, Limits(deadline_s=0.3, body_bytes=1_000_000))
    assert caught.value.kind == "timeout"


@pytest.mark.parametrize(
    ("start", "endless"),
    [
        (OK + b"\r\n", b"x" * 1024),
        (b"HTTP/1.1 302 Found\r\nLocation: /\r\n\r\n", b"x" * 1024),
        (OK + b"Content-Encoding: gzip\r\n\r\n", gzip.compress(bytes(10_000)) * 200),
    ],
    ids=["plain", "redirect", "compressed"],
)
def test_body_size_is_limited(start: bytes, endless: bytes) -> None:
    with serving(start, endless) as (url, _), pytest.raises(HttpError, match="larger than 4 KiB"):
        fetch("GET", url, LIMITS)


@pytest.mark.parametrize(("status", "content"), [(200, b""), (500, b"x" * 4096)], ids=["success", "error"])
def test_status_only_needs_no_end_of_the_body(status: int, content: bytes) -> None:
    with serving(b"HTTP/1.1 %d Text\r\n\r\n" % status, b"x" * 1024) as (url, _):
        response = fetch("GET", url, LIMITS, status_only=True)
    assert response.status_code == status
    assert response.content == content


@pytest.mark.parametrize(
    "content_type",
    [
        b'multipart/mixed; a="' + b";" * 60_000,
        b"\r\n Multipart/mixed; boundary*=a'b'c; boundary*0=d",
        b"message/rfc822" + b"\r\rContent-Type:message/rfc822" * 2000,
    ],
    ids=["semicolons", "boundary", "nested"],
)
def test_header_is_not_parsed_as_mail(content_type: bytes) -> None:
    with serving(OK + b"Content-Length: 2\r\nContent-Type: " + content_type + b"\r\n\r\nok") as (url, _):
        response = fetch("GET", url, LIMITS)
    assert response.content == b"ok"
    assert response.headers["Content-Type"].strip().startswith("x-")


@pytest.mark.parametrize(
    "head",
    [
        OK + (b"A: " + b"x" * 40_000 + b"\r\n") * 2,
        b"HTTP/1.1 100 Continue\r\n\r\n" * 3000 + OK,
        OK + b"Content-Length: 1\r\n",
    ],
    ids=["long", "interim", "two lengths"],
)
def test_bad_header_is_blamed_on_the_response(head: bytes) -> None:
    with serving(head + b"Content-Length: 2\r\n\r\nok") as (url, _), pytest.raises(HttpError) as caught:
        fetch("GET", url, LIMITS)
    assert caught.value.kind == "not-http"


def test_chunk_sizes_do_not_count_as_header() -> None:
    chunks = (b"1;" + b"e" * 1000 + b"\r\nx\r\n") * 100 + b"0\r\n\r\n"
    with serving(OK + b"Transfer-Encoding: chunked\r\n\r\n" + chunks) as (url, _):
        assert fetch("GET", url, LIMITS).content == b"x" * 100


def test_redirects_and_proxies_are_not_used(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("http_proxy", "http://127.0.0.1:1")
    monkeypatch.setenv("no_proxy", "")
    with serving(b"HTTP/1.1 302 Found\r\nLocation: /\r\nContent-Length: 0\r\n\r\n") as (url, ports):
        assert fetch("GET", url, LIMITS).status_code == 302
    assert len(ports) == 1


def test_connection_is_closed_while_the_response_is_kept() -> None:
    with serving(OK + b"Content-Length: 2\r\n\r\nok") as (url, _):  # its end waits for the connection to close
        response = fetch("GET", url, LIMITS)
    assert response.content == b"ok"


def test_pool_reuses_its_connection() -> None:
    with (
        serving(OK + b"Content-Length: 2\r\n\r\nok") as (url, ports),
        contextlib.closing(ConnectionPool()) as pool,
    ):
        assert [fetch("GET", url, LIMITS, pool=pool).content for _ in range(2)] == [b"ok", b"ok"]
    assert ports[0] == ports[1]


@pytest.mark.parametrize(
    ("url", "token", "reason"),
    [
        ("http://127.0.0.1:1/hidden", "a", "connection refused"),
        ("http://127.0.0.1:1/", "hidden\nb", "a header or token has invalid characters"),
        ("http://[hidden/", "a", "the URL is invalid"),
    ],
)
def test_errors_hold_no_secrets(url: str, token: str, reason: str) -> None:
    with pytest.raises(HttpError) as caught:
        fetch("GET", url, LIMITS, headers={"Authorization": token})
    assert str(caught.value) == reason


@pytest.mark.parametrize("variable", ["SSL_CERT_FILE", "REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE", "the system"])
def test_company_ca_is_added_to_the_public_ones(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, variable: str
) -> None:
    authority = trustme.CA()
    path = tmp_path / "ca.pem"
    server_tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    authority.issue_cert("127.0.0.1").configure_cert(server_tls)
    system = ssl.get_default_verify_paths()._replace(openssl_cafile=str(tmp_path / "none"), openssl_capath="")
    if variable == "the system":
        system = system._replace(openssl_cafile=str(path))
    else:
        monkeypatch.setenv(variable, str(path))
    monkeypatch.setattr(ssl, "get_default_verify_paths", lambda: system)

    with serving(OK + b"Content-Length: 0\r\n\r\n", tls=server_tls) as (url, _):
        with pytest.raises(HttpError, match="invalid certificate"):
            fetch("GET", url, LIMITS)
        authority.cert_pem.write_to_path(path)
        assert fetch("GET", url, LIMITS).status_code == 200
    assert public_context().cert_store_stats()["x509_ca"] > 100
