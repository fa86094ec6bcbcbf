"""Every kind of check against peers that break the protocol."""

import asyncio
import os
import time

import pytest

from node.health.check import Check
from node.probe.checks import ProbeResources, run
from node.zone.name import from_text
from tests.support.ports import free_port
from tests.support.probe import faulty_servers
from tests.support.probe.faulty_servers import descriptors, eventually, listening, responds, server_tls

FQDN = from_text("www.example.test")
TIMEOUT_S = 0.4
LIMIT_S = 20
"""A busy machine may hold up a probe; one without a deadline would never end."""
OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"

KINDS = {
    "http": {},
    "http body": {"kind": "http", "expect_body": "^well$"},
    "https": {},
    "https body": {"kind": "https", "expect_body": "^well$"},
    "tcp": {"send": "PING\r\n", "expect": "PONG"},
    "tls": {},
    "grpc": {},
}
OVER_TLS = ("https", "https body")


async def half_open(reader, writer):
    """Close the sending side, and keep reading."""
    writer.write_eof() if writer.can_write_eof() else writer.close()
    while await reader.read(1_000):
        pass


async def sends_slowly(reader, writer):
    while True:
        writer.write(b"H")
        await writer.drain()
        await asyncio.sleep(0.03)


async def sends_endlessly(reader, writer):
    while True:
        writer.write(b"x" * 65_536)
        await writer.drain()
        await asyncio.sleep(0)


HOSTILE = {
    "never answers": faulty_servers.never_answers,
    "hangs up": faulty_servers.closes_at_once,
    "resets": faulty_servers.resets_at_once,
    "half open": half_open,
    "drips": sends_slowly,
    "pours": sends_endlessly,
}


def check_of(kind: str, port: int) -> Check:
    options = {"kind": kind, **KINDS[kind]}
    return Check(port=port, **options)


@pytest.mark.parametrize("hostile", HOSTILE)
@pytest.mark.parametrize("kind", KINDS)
def test_hostile_peer_is_down_within_deadline(authority, kind, hostile):
    """No connection stays open."""

    async def main():
        resources = ProbeResources(ca_file=authority.path)
        tls = server_tls(authority.issue_cert("www.example.test")) if kind in OVER_TLS else None
        async with listening(HOSTILE[hostile], tls=tls) as server:
            before = descriptors()
            started_s = time.monotonic()
            result = await run(check_of(kind, server.port), FQDN, "127.0.0.1", TIMEOUT_S, resources)
            took_s = time.monotonic() - started_s
            await eventually(lambda: server.open == 0 and descriptors() <= before)
        await resources.close()
        return result, took_s

    result, took_s = asyncio.run(main())
    assert not result.up
    assert result.tried
    assert result.evidence
    assert took_s < LIMIT_S
    assert result.evidence.isprintable()


@pytest.mark.parametrize("kind", KINDS)
def test_full_backlog_is_a_timeout(kind):
    """The network gave no response, so ``answered`` is false."""
    with faulty_servers.full_backlog() as port:
        result = asyncio.run(run(check_of(kind, port), FQDN, "127.0.0.1", TIMEOUT_S))
    assert result.up is False
    assert result.evidence == "no connection within 400 ms"
    assert result.answered is False


@pytest.mark.parametrize("kind", ["http", "https", "tcp", "tls"])
def test_closed_listener_is_down(authority, kind):
    """Although the server still serves its open connections."""
    connections = []

    async def keeps_serving(reader, writer):
        connections.append(writer)
        while await reader.read(1_000):
            writer.write(b"PONG" if kind == "tcp" else OK)

    async def main():
        resources = ProbeResources(ca_file=authority.path)
        tls = server_tls(authority.issue_cert("www.example.test")) if kind in ("https", "tls") else None
        server = await asyncio.start_server(keeps_serving, "127.0.0.1", 0, ssl=tls)
        port = server.sockets[0].getsockname()[1]
        before = await run(check_of(kind, port), FQDN, "127.0.0.1", 2.0, resources)
        server.close()
        after = await run(check_of(kind, port), FQDN, "127.0.0.1", 2.0, resources)
        await resources.close()
        return before, after

    before, after = asyncio.run(main())
    assert before.up, before.evidence
    assert len(connections) == 1
    assert after.up is False
    assert after.evidence == "connection refused"


def test_redirects_proxies_and_netrc_are_ignored(authority, monkeypatch, tmp_path):
    host = "www.example.test"
    netrc = tmp_path / "netrc"
    netrc.write_text(f"default login me password secret\nmachine {host} login me password secret\n")
    netrc.chmod(0o600)
    monkeypatch.setenv("NETRC", str(netrc))
    monkeypatch.setenv("HOME", str(tmp_path))
    (tmp_path / ".netrc").write_text(netrc.read_text())

    async def main():
        requests = []

        async def record(reader, writer):
            requests.append(await reader.read(100))

        async with listening(record) as other_server:
            url = f"http://127.0.0.1:{other_server.port}/"
            for name in ("http_proxy", "https_proxy", "all_proxy", "HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY"):
                monkeypatch.setenv(name, url)
            heads = []

            async def redirects(reader, writer):
                heads.append(await faulty_servers.read_head(reader))
                await responds(
                    f"HTTP/1.1 301 Moved\r\nLocation: {url}\r\nRefresh: 0; url={url}\r\n\r\n".encode()
                )(AlreadyRead(), writer)

            results = []
            resources = ProbeResources(ca_file=authority.path)
            for kind in ("http", "https"):
                tls = server_tls(authority.issue_cert(host)) if kind == "https" else None
                async with listening(redirects, tls=tls) as server:
                    check = Check(kind, server.port, follow_redirects=False)
                    results.append(await run(check, FQDN, "127.0.0.1", 2.0, resources))
            await resources.close()
            return requests, heads, results

    requests, heads, results = asyncio.run(main())
    assert requests == []
    assert [result.evidence.partition(" to ")[0] for result in results] == ["HTTP 301", "HTTP 301"]
    assert not any(b"authorization" in head.lower() or b"secret" in head for head in heads)
    assert os.environ["NETRC"]


class AlreadyRead:
    """A stream reader that has nothing left, because the request was already read."""

    async def readuntil(self, _):
        return b""

    async def read(self):
        return b""


@pytest.mark.parametrize("kind", ["udp", "dns"])
def test_flood_of_wrong_datagrams_is_down_within_deadline(kind):
    async def main():
        loop = asyncio.get_running_loop()
        port = free_port()

        class Flood(asyncio.DatagramProtocol):
            def connection_made(self, transport):
                self.transport = transport

            def datagram_received(self, data, address):
                for number in range(2_000):
                    self.transport.sendto(bytes((number % 256,)) * 40, address)

        transport, _ = await loop.create_datagram_endpoint(Flood, local_addr=("127.0.0.1", port))
        started_s = time.monotonic()
        check = Check(kind, port, send="hello", expect="" if kind == "dns" else "welcome")
        result = await run(check, FQDN, "127.0.0.1", TIMEOUT_S)
        transport.close()
        return result, time.monotonic() - started_s

    result, took_s = asyncio.run(main())
    assert not result.up
    assert took_s < LIMIT_S
