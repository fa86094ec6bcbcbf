"""Kept connections to web servers, over real sockets."""

import asyncio
import contextlib
import ssl
from ipaddress import ip_network

import pytest

from node.config.schema import ChecksTable
from node.health.check import Check
from node.health.flap_damping import Failback
from node.probe import checks, kept_connections
from node.probe.endpoint_probe import EndpointProbe, config_of
from node.probe.prober import Prober
from node.probe.protocols.http import REST_BYTES_MAX
from node.util.egress import EgressPolicy
from tests.support.probe.faulty_servers import descriptors, eventually, listening, read_head
from tests.support.probe.http_servers import OK
from tests.support.probe.virtual_time import World, service

A = "127.0.0.1"
B = "127.0.0.2"
HOUR_MS = 3_600_000
CHUNKED = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"


@pytest.fixture(autouse=True)
def _allow_for_a_busy_machine(monkeypatch):
    monkeypatch.setattr(kept_connections, "spare_descriptors", lambda: 100)
    monkeypatch.setattr(kept_connections, "_PATIENCE_S_MAX", 5.0)
    monkeypatch.setattr(kept_connections, "_PATIENCE_S", 1.5)
    monkeypatch.setattr("node.probe.prober._START_SPREAD_MAX_S", 0.01)


class WebServer:
    """Sends these parts to each request, and leaves the connection open if the request allows that."""

    def __init__(self, *parts, idle_s=None):
        self.parts = parts or (OK,)
        self.idle_s = idle_s
        self.requests = []
        self.idle = set()

    async def __call__(self, reader, writer):
        request = await read_head(reader)
        self.requests.append(request)
        for part in self.parts:
            writer.write(part)
            await asyncio.sleep(0.01)
        if b"connection: close" in request.lower():
            return
        self.idle.add(writer)
        try:
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(reader.read(), self.idle_s)
        finally:
            self.idle.discard(writer)

    def close_idle(self):
        for writer in self.idle:
            writer.transport.abort()


@contextlib.asynccontextmanager
async def watching(handler, *, sites=1, tls=None, table=None, is_limited=False, check=None, **fields):
    """Yield the world and the prober of one node, once all sites are up on this server and on a second one."""
    async with contextlib.AsyncExitStack() as stack:
        first = await stack.enter_async_context(listening(handler, A, tls))
        await stack.enter_async_context(listening(WebServer(), B, tls, first.port))
        world = World(nodes=("ns1",))
        fields = {"interval_ms": HOUR_MS, "recheck_ms": 50} | fields
        for number in range(sites):
            definition = Check("https" if tls else "http", first.port, **(check or {}))
            world.put(service(f"s{number}", A, B, check=definition, **fields), is_limited=is_limited)
        egress = EgressPolicy(map(ip_network, (A, B)))
        prober = Prober("ns1", lambda: world.state, world.propose, table or ChecksTable(), egress=egress)
        world.probers["ns1"] = prober
        await prober.start()
        stack.push_async_callback(prober.stop)
        await eventually(lambda: all(world.votes(f"s{number}").get(A) for number in range(sites)))
        await eventually(lambda: all(world.votes(f"s{number}").get(B) for number in range(sites)))
        yield world, prober


async def settled(prober):
    """Wait until no probe runs, and no proof."""
    await eventually(lambda: not prober.summary().running)


async def has_kept(prober, server):
    await settled(prober)
    await eventually(lambda: len(server.idle) == 1)


async def probe_again(prober, times=1):
    for _ in range(times):
        probes_before = prober.summary().probes
        for probe in prober._probed.endpoints():
            prober._probe_now(probe, prober._clock_s())
        prober._wake.set()
        await eventually(lambda: prober.summary().probes >= probes_before + len(prober._probed))  # noqa: B023
        await settled(prober)


KEPT = {
    "empty body": (OK,),
    "body after the header": (b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\n", b"go", b"od"),
    "chunks": (CHUNKED, b"2\r\nok\r\n", b"0\r\n\r\n"),
    "no content": (b"HTTP/1.1 204 No Content\r\n\r\n",),
    "early hints": (b"HTTP/1.1 103 Early Hints\r\n\r\n", OK),
}


@pytest.mark.parametrize("parts", KEPT.values(), ids=KEPT)
def test_end_of_a_kept_connection_finds_a_failure(parts):
    async def main():
        server = WebServer(*parts)
        async with watching(server) as (world, prober):
            await has_kept(prober, server)
            server.parts = (b"HTTP/1.1 503 Stopping\r\nContent-Length: 0\r\n\r\n",)
            server.close_idle()
            await eventually(lambda: world.votes("s0") == {A: False, B: True})

    asyncio.run(main())


def test_connection_is_kept_with_tls_and_a_searched_body(authority):
    async def main():
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        authority.issue_cert("s0.example.test").configure_cert(tls)
        server = WebServer(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok")
        table = ChecksTable(ca_file=authority.path)
        async with watching(server, tls=tls, table=table, check={"expect_body": "ok|^$"}) as (world, prober):
            await has_kept(prober, server)
            server.parts = (b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nno",)
            for writer in server.idle:
                writer.close()  # this waits for the client's alert
            await eventually(lambda: world.votes("s0") == {A: False, B: True})

    asyncio.run(main())


def test_only_the_connection_after_a_redirect_is_kept():
    async def main():
        target = WebServer()
        redirect = WebServer(b"HTTP/1.1 307 Moved\r\nLocation: /app\r\nContent-Length: 0\r\n\r\n")

        async def handler(reader, writer):
            requests = len(redirect.requests) + len(target.requests)
            await (target if requests % 2 else redirect)(reader, writer)

        async with watching(handler) as (_, prober):
            await has_kept(prober, target)
            return redirect.requests

    assert all(b"Connection: close" in request for request in asyncio.run(main()))


NOT_KEPT = {
    "server closes": (b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: Close\r\n\r\n",),
    "large body": (
        b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n" % (2 * REST_BYTES_MAX),
        bytes(2 * REST_BYTES_MAX),
    ),
    "stream": (CHUNKED, b"2\r\nok\r\n"),
}


@pytest.mark.parametrize("parts", NOT_KEPT.values(), ids=NOT_KEPT)
def test_costly_connection_is_closed_and_soon_no_longer_asked_for(parts):
    async def main():
        server = WebServer(*parts)
        async with watching(server) as (_, prober):
            await probe_again(prober, 3)
            await eventually(lambda: not server.idle)
            return server.requests

    assert b"Connection: close" in asyncio.run(main())[-1]


NEVER_ASKED = {
    "turned off": ((OK,), {"keep_connection": False}, {}),
    "own header": ((OK,), {"headers": (("connection", "close"),)}, {}),
    "HTTP/1.0": ((b"HTTP/1.0 200 OK\r\nContent-Length: 0\r\n\r\n",), {}, {}),
    "body without a length": ((b"HTTP/1.1 200 OK\r\n\r\nok",), {}, {}),
    "manual failback": ((OK,), {}, {"failback": Failback("manual")}),
}


@pytest.mark.parametrize(("parts", "check", "fields"), NEVER_ASKED.values(), ids=NEVER_ASKED)
def test_server_is_told_to_close(parts, check, fields):
    async def main():
        server = WebServer(*parts)
        async with watching(server, check=check, **fields) as (_, prober):
            await probe_again(prober)
            return server.requests

    requests = asyncio.run(main())
    assert len(requests) == 3
    assert all(b"connection: close" in request.lower() for request in requests)


def test_server_with_one_connection_at_a_time_gets_none():
    async def main():
        server = WebServer()
        only_one = asyncio.Lock()

        async def handler(reader, writer):
            async with only_one:
                await server(reader, writer)

        async with watching(handler, fall=1) as (world, prober):
            await probe_again(prober, 3)
            assert not server.idle
            assert b"Connection: close" in server.requests[-1]
            return world

    assert all(vote.up for command in asyncio.run(main()).proposed for vote in command.votes)


def test_server_that_fails_only_with_keep_alive_stays_up():
    async def main():
        requests = []

        async def handler(reader, writer):
            requests.append(await read_head(reader))
            if b"Connection: close" in requests[-1]:
                writer.write(OK)

        async with watching(handler) as (world, prober):
            await probe_again(prober, 4)
            return world.votes("s0")[A], requests

    is_up, requests = asyncio.run(main())
    assert is_up
    assert sum(b"Connection: close" not in request for request in requests) == 2


@pytest.mark.parametrize(("sent", "is_refused"), [(b"", True), (b"HTTP/1.1 2", False)])
def test_connection_that_ends_before_any_byte_counts_as_refused(sent, is_refused):
    async def handler(reader, writer):
        await read_head(reader)
        writer.write(sent)

    async def main():
        async with listening(handler) as server:
            return await checks.run(Check("http", server.port), b"\0", A, 30.0)

    assert asyncio.run(main()).is_refused is is_refused


def test_bad_certificate_is_no_refusal(authority):
    async def main():
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        authority.issue_cert("other.example.test").configure_cert(tls)
        async with listening(WebServer(), tls=tls) as server:
            return await checks.run(Check("https", server.port, host="www.example.test"), b"\0", A, 30.0)

    result = asyncio.run(main())
    assert "certificate" in result.evidence
    assert not result.is_refused


def test_slow_probe_frees_the_server():
    async def main():
        server = WebServer()
        is_single = False

        async def handler(reader, writer):
            if is_single:
                await eventually(lambda: not server.idle)
            await server(reader, writer)

        async with watching(handler, fall=1) as (world, prober):
            await has_kept(prober, server)
            is_single = True
            await probe_again(prober, 2)
            assert not server.idle
            return world

    assert all(vote.up for command in asyncio.run(main()).proposed for vote in command.votes)


def test_many_sites_share_one_connection():
    async def main():
        server = WebServer()
        async with watching(server, sites=8) as (_, prober):
            await probe_again(prober)
            server.requests.clear()
            await probe_again(prober)
            await eventually(lambda: len(server.idle) == 1)
            return [request for request in server.requests if b"Connection: close" not in request]

    (request,) = asyncio.run(main())
    assert b"Host: s0.example.test" in request


def test_short_keep_alive_time_is_learned():
    async def main():
        server = WebServer()
        async with watching(server) as (_, prober):
            await has_kept(prober, server)
            server.idle_s = 0.3
            server.requests.clear()
            server.close_idle()
            await eventually(lambda: len(server.requests) >= 2)
            await eventually(lambda: not server.idle and not prober.summary().running)
            await asyncio.sleep(1.0)  # nothing may happen
            return len(server.requests)

    assert asyncio.run(main()) <= 3


def test_reload_teaches_nothing():
    async def main():
        server = WebServer()
        async with watching(server) as (_, prober):
            await has_kept(prober, server)
            server.requests.clear()
            server.close_idle()
            await eventually(lambda: server.requests)
            await settled(prober)
            await asyncio.sleep(0.5)  # longer than the closed connection has lived
            return len(server.idle), len(server.requests)

    assert asyncio.run(main()) == (1, 1)


@pytest.mark.parametrize(("spare", "zone_max", "is_limited"), [(1, 50, False), (100, 1, True), (2, 50, True)])
def test_connections_are_limited(monkeypatch, spare, zone_max, is_limited):
    monkeypatch.setattr(kept_connections, "spare_descriptors", lambda: spare)
    monkeypatch.setattr(kept_connections, "ZONE_CONNECTIONS_MAX", zone_max)

    async def main():
        async with watching(WebServer(), is_limited=is_limited) as (_, prober):
            await probe_again(prober, 2)
            return len(prober._kept._open)

    assert asyncio.run(main()) == 1


def test_connection_ends_with_its_service_and_leaves_no_descriptor():
    async def main():
        async with listening(WebServer()):  # the loop keeps a spare descriptor from its first server on
            pass
        before = descriptors()
        server = WebServer()
        async with watching(server) as (world, prober):
            await has_kept(prober, server)
            world.put(service("s0", B, check=Check("tcp", 1)))
            await eventually(lambda: not server.idle)
        await eventually(lambda: descriptors() <= before)

    asyncio.run(main())


@pytest.mark.parametrize("node_count", [1, 3, 5])
def test_one_node_has_the_turn_and_two_for_a_moment(monkeypatch, node_count):
    monkeypatch.setattr(kept_connections, "_PATIENCE_S", 0.25)
    config = config_of(service("www", A, interval_ms=30_000), node_count)
    probes = [
        EndpointProbe(b"", A, A, config, next_regular_s=1_000.0 + 30 * turn) for turn in range(node_count)
    ]

    def holders(now_s):
        return sum(kept_connections._end_of_turn_s(probe, now_s) > now_s for probe in probes)

    assert {holders(1_000.5 + second) for second in range(300)} == {1}
    assert holders(1_030.1) == min(2, node_count)
