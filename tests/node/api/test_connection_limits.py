"""Connections of unauthenticated clients are closed first when there are too many."""

import asyncio
import contextlib
import gc
import hashlib
import socket
import ssl
from dataclasses import replace
from typing import Any

import httpx
import pytest

from node.api.http.problem_details import Problem
from node.api.server import ApiServer, Connections, LimitedProtocol
from node.monitoring.context import Token
from node.util.addresses import client_network
from node.util.capacity import Holder
from tests.support.api.fake_cluster import FakeCluster
from tests.support.api.server import SETTINGS, connections, serve, until

OPERATOR = Token("ops", hashlib.sha256(b"qdns_right").hexdigest(), ("admin",))
SHOWN = {"Authorization": "Bearer qdns_right"}
HALF_SENT = (
    b"POST /login HTTP/1.1\r\nHost: x\r\nContent-Length: 99\r\n\r\ntoken=",
    b"GET /healthz HTTP/1.1\r\nHost: x\r\nContent-Length: 99\r\n\r\nhalf",
    b"PUT /v1/zones/a.org HTTP/1.1\r\nHost: x\r\nContent-Length: 99\r\n\r\n{",
    b"GET /openapi.json HTTP/1.1\r\nHos",
    b"",
)


class Held:
    """A connection that remembers why it was closed."""

    def __init__(self, network: str, *, is_served: bool = False) -> None:
        self.network = network
        self.is_served = is_served
        self.problem = ""
        self.is_idle = not is_served

    def close_for(self, problem: Problem) -> None:
        """Record the problem's code instead of closing anything."""
        self.problem = problem.code


def test_order_of_closing() -> None:
    """First the oldest unauthenticated one of the address with most, then an authenticated one that is not served."""
    open_ = Connections(4, per_address_max=3)
    crowd = [Held("192.0.2.1") for _ in range(4)]
    assert all(open_.add(each) for each in crowd)
    assert [each.problem for each in crowd] == ["too_many", "", "", ""]
    served = Held("192.0.2.1", is_served=True)
    idle = Held("192.0.2.2")
    for each in (idle, served):
        assert open_.add(each)
        open_.authenticated(each, Holder(str(id(each)), is_admin=True))
    assert [each.problem for each in crowd] == ["too_many", "too_many", "", ""]
    others = [Held("192.0.2.3", is_served=True) for _ in range(3)]
    for each in others:
        assert open_.add(each)
        open_.authenticated(each, Holder(str(id(each)), is_admin=True))
    assert crowd[3].problem == "busy"
    assert idle.problem == "busy"
    assert served.problem == ""
    assert not open_.add(Held("192.0.2.4"))
    open_.remove(served)
    assert open_.add(Held("192.0.2.4"))


def test_networks() -> None:
    """Limits by address count an IPv4 address or a /64 network of IPv6."""
    assert {client_network(each) for each in ("192.0.2.1", "::ffff:192.0.2.1")} == {"192.0.2.1"}
    assert {client_network(each) for each in ("2001:db8::1", "2001:db8::ffff:0:0:2%eth0")} == {"2001:db8::/64"}


@pytest.mark.parametrize("sent", HALF_SENT)
def test_half_sent_requests(cluster: FakeCluster, sent: bytes) -> None:
    """Clients without a token cannot lock out a client with one, not even from its own address."""

    async def work(server: ApiServer, client: httpx.AsyncClient) -> None:
        host, _, port = server.addresses[0].rpartition(":")
        watch = asyncio.create_task(client.get("/v1/zones?index=999&wait=20s", headers=SHOWN))
        await until(lambda: server._app is not None and server._app._waiting.used == 1)
        crowd = []
        for number in range(12):
            local = (f"127.0.0.{1 + number % 2}", 0)
            crowd.append(await asyncio.open_connection(host, int(port), local_addr=local))
            crowd[-1][1].write(sent)
        for _ in range(3):
            async with httpx.AsyncClient(base_url=client.base_url) as operator:
                assert (await operator.get("/v1/zones", headers=SHOWN)).status_code == 200
        assert not watch.done()
        assert connections(server) <= 6
        watch.cancel()
        for _, writer in crowd:
            writer.close()

    settings = replace(SETTINGS, connections_max=6, connections_per_address_max=4)
    serve(cluster, work, settings, tokens=(OPERATOR,))


def test_handshakes_are_counted(cluster: FakeCluster) -> None:
    """A client that does not finish its TLS handshake has a connection that others can replace."""

    async def work(server: ApiServer, _: Any) -> None:
        host, _, port = server.addresses[0].rpartition(":")
        silent = [await asyncio.open_connection(host, int(port)) for _ in range(4)]
        async with asyncio.timeout(30):  # less than a handshake may take
            assert await silent[0][0].read() == b""
            assert await silent[1][0].read() == b""
        for _, writer in silent:
            writer.close()

    settings = replace(
        SETTINGS, tls=ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), handshake_s=60, connections_per_address_max=2
    )
    serve(cluster, work, settings)


def test_many_headers(cluster: FakeCluster) -> None:
    """The number of headers is limited, as short ones need much memory."""

    async def work(server: ApiServer, client: httpx.AsyncClient) -> None:
        many = await client.get("/healthz", headers=[(f"x-{each}", "") for each in range(200)])
        assert many.status_code == 431
        assert many.json()["code"] == "long_headers"

    serve(cluster, work)


@pytest.mark.parametrize(
    "sent", [b"", b"GET /healthz HTTP/1.1\r\n\r\n", b"PUT /v2/keys/a HTTP/1.1\r\nContent-Length: 9\r\n\r\na"]
)
def test_closed_connection_is_freed(cluster: FakeCluster, sent: bytes) -> None:
    """It is freed at once: on a node with many records the garbage collector comes much later."""

    async def work(server: ApiServer, _client: httpx.AsyncClient) -> None:
        host, _, port = server.addresses[0].rpartition(":")
        _, writer = await asyncio.open_connection(host, int(port))
        writer.write(sent)
        await until(lambda: any(left()))
        writer.close()
        await until(lambda: not any(left()))

    def left() -> list[bool]:
        return [isinstance(each, LimitedProtocol) for each in gc.get_objects()]

    gc.collect()
    gc.disable()
    try:
        serve(cluster, work)
    finally:
        gc.enable()


def test_connections_of_one_client() -> None:
    """A client has a share, from whatever addresses; its idle connections give way, and the reserve stays free."""
    open_ = Connections(8, per_address_max=8)

    def connect(holder: Holder, *, is_served: bool = True) -> Held:
        connection = Held(f"192.0.2.{len(open_)}", is_served=is_served)
        assert open_.add(connection)
        open_.authenticated(connection, holder)
        return connection

    idle_of_admin = connect(Holder("ops", is_admin=True), is_served=False)
    idle_of_other = connect(Holder("b"), is_served=False)
    idle = connect(Holder("a"), is_served=False)
    served = [connect(Holder("a")) for _ in range(2)]
    assert idle.problem == "too_many_at_once"
    assert idle_of_other.problem == ""
    with pytest.raises(Problem, match="a has reached its limit of 2 connections"):
        connect(Holder("a"))
    served += [connect(Holder(name)) for name in "ccdd"]
    assert idle_of_other.problem == "busy"
    assert idle_of_admin.problem == ""
    with pytest.raises(Problem, match="the rest is for administrators"):
        connect(Holder("e"))
    served += [connect(Holder("ops", is_admin=True)) for _ in range(2)]
    assert {connection.problem for connection in served} == {""}


def test_pipelined_requests(cluster: FakeCluster) -> None:
    """All are answered, however many arrive at once, and few of them are held as requests meanwhile."""
    count = 2_500
    ask = b"GET /healthz HTTP/1.1\r\nHost: x\r\n\r\n"
    held: list[int] = []

    async def work(server: ApiServer, _client: httpx.AsyncClient) -> None:
        host, _, port = server.addresses[0].rpartition(":")
        reader, writer = await asyncio.open_connection(host, int(port))
        writer.write(ask * count + ask[:9])
        for _ in range(count):
            assert await reader.readline() == b"HTTP/1.1 200 OK\r\n"
            await reader.readuntil(b"dns ok\n")
            held.extend(len(each.pipeline) for each in protocols(server))
        writer.write(ask[9:])
        assert await reader.readline() == b"HTTP/1.1 200 OK\r\n"
        writer.close()

    serve(cluster, work)
    assert max(held) < 200


def test_stream_ends_with_connection(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """Also if another request waits behind it; the places for streams are few."""
    monkeypatch.setattr("node.api.app.HEARTBEAT_S", 0.05)
    ask = b"GET /v1/events HTTP/1.1\r\nHost: localhost\r\nAccept: text/event-stream\r\n\r\n"

    async def work(server: ApiServer, _client: httpx.AsyncClient) -> None:
        host, _, port = server.addresses[0].rpartition(":")
        reader, writer = await asyncio.open_connection(host, int(port))
        writer.write(ask + b"GET /healthz HTTP/1.1\r\nHost: x\r\n\r\n")
        await reader.readuntil(b"retry: 2000\n\n")
        app = server._app
        assert app is not None
        assert app._streams.used == 1
        writer.close()
        await until(lambda: not app._streams.used)

    serve(cluster, work)


def test_wait_ends_with_connection(cluster: FakeCluster) -> None:
    """Clients that have gone must not use up the number of waiting requests."""
    ask = b"GET /v1/zones?index=999&wait=10m HTTP/1.1\r\nHost: localhost\r\n\r\n"

    async def work(server: ApiServer, _client: httpx.AsyncClient) -> None:
        host, _, port = server.addresses[0].rpartition(":")
        app = server._app
        assert app is not None
        for behind in (b"", ask):
            _, writer = await asyncio.open_connection(host, int(port))
            writer.write(ask + behind)
            await until(lambda: app._waiting.used == 1)
            writer.close()
            await until(lambda: not app._waiting.used)

    serve(cluster, work)


def test_unread_responses_are_bounded(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """Clients that ask for much and read little cannot fill the memory; the first of them is disconnected."""
    monkeypatch.setattr("node.api.server.LimitedProtocol.unread_bytes_max", 100_000)

    async def work(server: ApiServer, _client: httpx.AsyncClient) -> None:
        host, _, port = server.addresses[0].rpartition(":")
        readers = []

        def ask() -> None:
            readers.append(socket.create_connection((host, int(port))))
            readers[-1].send(b"GET /openapi.json HTTP/1.1\r\nHost: x\r\n\r\n" * 100)

        ask()
        await until(lambda: any(each.flow.write_paused for each in protocols(server)))
        (first,) = protocols(server)
        ask()
        await until(lambda: first not in protocols(server))
        for each in readers:
            each.close()

    serve(cluster, work)


def test_unread_responses_of_others_stay(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """A client that reads nothing loses its own connections, and not the older one of somebody else."""
    monkeypatch.setattr("node.api.server.LimitedProtocol.unread_bytes_max", 100_000)

    async def work(server: ApiServer, _client: httpx.AsyncClient) -> None:
        host, _, port = server.addresses[0].rpartition(":")
        readers = []
        paused = []
        for source in ("127.0.0.2", "127.0.0.3", "127.0.0.3"):
            readers.append(socket.create_connection((host, int(port)), source_address=(source, 0)))
            readers[-1].send(b"GET /openapi.json HTTP/1.1\r\nHost: x\r\n\r\n" * 100)
            await until(lambda: any(new.flow.write_paused for new in set(protocols(server)) - set(paused)))
            paused.extend(set(protocols(server)) - set(paused))
        await until(lambda: paused[1] not in protocols(server))
        assert paused[0] in protocols(server)
        for reader in readers:
            reader.close()

    serve(cluster, work)


def test_chunked_bodies_end(cluster: FakeCluster) -> None:
    """What stands behind a chunked body is limited as headers are: strangers could fill the memory with it."""

    async def work(server: ApiServer, _client: httpx.AsyncClient) -> None:
        host, _, port = server.addresses[0].rpartition(":")
        for endless in (b"a: b\r\n", b"a"):
            reader, writer = await asyncio.open_connection(host, int(port))
            writer.write(b"POST /login HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n")
            writer.write(endless * (200_000 // len(endless)))
            with contextlib.suppress(ConnectionError):
                assert b"431" in (await reader.read())[:20]
            writer.close()

    serve(cluster, work)


def test_slow_reader_of_many_responses(cluster: FakeCluster) -> None:
    """A client that has read a long response late can take its time with the next one as well."""
    ask = b"GET /static/style.css HTTP/1.1\r\nHost: x\r\n\r\n"

    async def work(server: ApiServer, _client: httpx.AsyncClient) -> None:
        host, _, port = server.addresses[0].rpartition(":")
        client = socket.socket()
        client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 2048)
        client.connect((host, int(port)))
        await until(lambda: any(protocols(server)))
        (connection,) = protocols(server)
        connection.transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 2048)
        reader, writer = await asyncio.open_connection(sock=client)
        writer.transport.pause_reading()  # type: ignore[attr-defined]
        writer.write(ask)
        await until(lambda: connection._sending is not None)
        writer.transport.resume_reading()  # type: ignore[attr-defined]
        while connection.transport.get_write_buffer_size():
            await reader.read(100_000)
        writer.write(ask[:9])
        await until(lambda: connection._in_header)
        assert connection._sending is None
        writer.close()

    serve(cluster, work)


def protocols(server: ApiServer) -> list[LimitedProtocol]:
    """Return the open connections."""
    assert server._server is not None
    return list(server._server.server_state.connections)  # type: ignore[arg-type]
