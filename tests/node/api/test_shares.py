"""No client takes all streams, waiting requests, memory or pending writes of a node."""

import asyncio
import hashlib
from collections.abc import AsyncIterator
from dataclasses import replace
from typing import Any

import httpx
import pytest

from node.api import dispatch
from node.api.http.body_budget import FREE_BYTES
from node.api.server import ApiServer
from node.monitoring.context import Token
from tests.support.api.fake_cluster import FakeCluster
from tests.support.api.server import SETTINGS, serve, until

SCOPES = dict.fromkeys(("ann/one", "ann/two", "bob", "cyd", "dan"), "write zone=example.org") | {"ops": "admin"}
TOKENS = tuple(
    Token(name, hashlib.sha256(f"qdns_{name}".encode()).hexdigest(), (scope,)) for name, scope in SCOPES.items()
)
UNIT_BYTES = 100_000
FOUR_OF_EACH = replace(SETTINGS, streams_max=4, waiting_max=4, bodies_bytes_max=4 * UNIT_BYTES)
"""Each client can have one, all clients three, and one is for administrators."""
FILE = "/v1/zones/example.org/file"
RRSET = "/v1/zones/example.org/rrsets/a.example.org/A"


async def unfinished_body() -> AsyncIterator[bytes]:
    yield b";" * (FREE_BYTES + UNIT_BYTES)
    await asyncio.Future()


def send(client: httpx.AsyncClient, kind: str, name: str) -> "asyncio.Task[httpx.Response]":
    """Start a request that holds one unit until it is cancelled."""
    headers = {"X-API-Key": f"qdns_{name}"}
    match kind:
        case "stream":
            request = client.get("/v1/events", headers=headers | {"Accept": "text/event-stream"})
        case "query":
            request = client.get("/v1/zones?index=999999999&wait=10m", headers=headers)
        case "watch":
            request = client.get("/v2/keys/helix/org/example?wait=true", headers=headers)
        case "body":
            request = client.put(FILE, content=unfinished_body(), headers=headers)
        case _:
            request = client.put(RRSET, json={"rdatas": ["192.0.2.1"]}, headers=headers)
    return asyncio.create_task(request)


@pytest.mark.parametrize("kind", ["stream", "query", "watch", "body", "write"])
def test_share_and_reserve(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch, kind: str) -> None:
    monkeypatch.setattr(dispatch, "PROPOSALS_MAX", 4)
    can_commit = asyncio.Event()
    propose = cluster.propose

    async def propose_later(*arguments: Any, **options: Any) -> Any:
        await can_commit.wait()
        return await propose(*arguments, **options)

    monkeypatch.setattr(cluster, "propose", propose_later)

    async def work(server: ApiServer, client: httpx.AsyncClient) -> None:
        app = server._app
        assert app is not None
        capacities = {"stream": app._streams, "body": app._bodies, "write": app._dispatcher._proposals}
        capacity = capacities.get(kind, app._waiting)
        unit = UNIT_BYTES if kind == "body" else 1
        running = []

        async def occupy(name: str) -> None:
            running.append(send(client, kind, name))
            await until(lambda: capacity.used == unit * len(running))

        async def refuse(name: str) -> httpx.Response:
            if kind != "body":
                return await send(client, kind, name)
            return await client.put(
                FILE, content=b";" * (FREE_BYTES + UNIT_BYTES), headers={"X-API-Key": f"qdns_{name}"}
            )

        await occupy("ann/one")
        own = await refuse("ann/two")
        assert own.status_code == 429
        assert own.headers["Retry-After"] == "1"
        assert "ann/* has reached its limit" in own.text
        await occupy("bob")
        await occupy("cyd")
        full = await refuse("dan")
        assert full.status_code == 503
        assert full.headers["Retry-After"] == "1"
        assert "the rest is for administrators" in full.text
        await occupy("ops")
        assert not any(task.done() for task in running)
        can_commit.set()
        for task in running:
            task.cancel()
        await until(lambda: not capacity.used)

    serve(cluster, work, FOUR_OF_EACH, tokens=TOKENS)


def test_write_that_cannot_wait_changes_nothing(cluster: FakeCluster) -> None:
    async def work(server: ApiServer, client: httpx.AsyncClient) -> None:
        waiting = send(client, "query", "bob")
        index = cluster.state.index
        await until(lambda: server._app is not None and server._app._waiting.used == 1)
        body = {"rdatas": ["192.0.2.1"]}
        headers = {"X-API-Key": "qdns_bob"}
        refused = await client.put(f"{RRSET}?wait=all", json=body, headers=headers)
        assert refused.status_code == 429
        assert refused.json()["code"] == "too_many_at_once"
        assert cluster.state.index == index
        waiting.cancel()

    serve(cluster, work, FOUR_OF_EACH, tokens=TOKENS)


def test_strangers_take_no_place_of_waiting_requests(cluster: FakeCluster) -> None:
    """Else a few addresses could take all of them, with login forms that never end."""

    async def work(server: ApiServer, _client: httpx.AsyncClient) -> None:
        host, _, port = server.addresses[0].rpartition(":")
        reader, writer = await asyncio.open_connection(host, int(port))
        writer.write(
            b"POST /login?wait=1 HTTP/1.1\r\nHost: x\r\nContent-Length: 99\r\nExpect: 100-continue\r\n\r\n"
        )
        assert b" 100 " in await reader.readline()  # the node waits for the body
        assert server._app is not None
        assert server._app._waiting.used == 0
        writer.close()

    serve(cluster, work, FOUR_OF_EACH, tokens=TOKENS)
