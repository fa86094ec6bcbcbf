"""Requests to other nodes: TLS, and answers that cannot be used."""

import asyncio
import socket
import ssl
from pathlib import Path

import pytest
import trustme

from node.cluster import peers
from node.cluster.peers import PeerAnswer
from tests.support.api.peers import extend_peer_deadline

ROW = b'HTTP/1.1 200 OK\r\n\r\n{"name": "ns2"}'


@pytest.fixture(autouse=True)
def _long_deadline(monkeypatch: pytest.MonkeyPatch) -> None:
    extend_peer_deadline(monkeypatch)


def ask(response: bytes, tls: ssl.SSLContext | None = None, ca: str | None = None) -> PeerAnswer:
    """Ask a server that sends this response if the request has the right path and token."""

    async def respond(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        request = await reader.readuntil(b"\r\n\r\n")
        if request.startswith(b"GET /v1/status?scope=local ") and b"Authorization: Bearer abc\r\n" in request:
            writer.write(response)
        writer.close()

    async def scenario() -> PeerAnswer:
        async with await asyncio.start_server(respond, "127.0.0.1", 0, ssl=tls) as server:
            url = f"{'https' if tls else 'http'}://127.0.0.1:{server.sockets[0].getsockname()[1]}/"
            return (await peers.Peers(lambda _: {"ns2": url}, lambda: {"ns2": "abc"}, ca).ask())["ns2"]

    return asyncio.run(scenario())


@pytest.mark.parametrize(
    ("response", "error"),
    [
        (b"", "the connection failed"),
        (b"SSH-2.0\r\n", "the response is not valid HTTP"),
        (b"HTTP/1.1 401 Unauthorized\r\n\r\n", "it refuses the token"),
        (b"HTTP/1.1 302 Found\r\nLocation: /\r\n\r\n", "it returned 302 Found"),
        (b"HTTP/1.1 200 OK\r\n\r\n[]", "its response is not a node status"),
        (ROW + b" " * peers.ROW_BYTES_MAX, "the response is larger than 256 KiB"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_unusable_answer(response: bytes, error: str) -> None:
    assert error in ask(response).error


@pytest.mark.parametrize(
    ("host", "has_ca", "is_accepted"),
    [("127.0.0.1", True, True), ("127.0.0.2", True, False), ("127.0.0.1", False, False)],
)
def test_certificate_is_verified(host: str, has_ca: bool, is_accepted: bool, tmp_path: Path) -> None:
    authority = trustme.CA()
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    authority.issue_cert(host).configure_cert(tls)
    authority.cert_pem.write_to_path(tmp_path / "ca.pem")
    answer = ask(ROW, tls, str(tmp_path / "ca.pem") if has_ca else None)
    assert answer.row == ({"name": "ns2"} if is_accepted else None)


def test_name_does_not_resolve(monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(*_arguments: object) -> None:
        raise socket.gaierror(socket.EAI_AGAIN, "Temporary failure")

    monkeypatch.setattr(socket, "getaddrinfo", fail)
    answers = asyncio.run(peers.Peers(lambda _: {"ns3": "http://ns3.a.test:7380"}, dict).ask())
    assert answers["ns3"].error == "the name ns3.a.test does not resolve (Temporary failure)"
