"""``/v1/backup``: the State as a file, for administrators, without holding anybody up."""

import asyncio
import hashlib
import io
from collections.abc import Awaitable, Callable
from typing import Any

import pytest

from node.api.app import ApiApp
from node.api.http.sockets import ApiSettings
from node.monitoring.context import Token
from node.state import snapshot
from node.state.backup import BackupReader
from raft.proposal import NotCommitted
from tests.support.api.fake_cluster import SEED, Api, FakeCluster


def test_download(api: Api) -> None:
    """What comes is a whole backup of the State, and its headers say of which index."""
    response = api.get("/v1/backup")
    assert response.status_code == 200
    assert response.headers["content-type"] == "application/octet-stream"
    reader = BackupReader(io.BytesIO(response.content))
    loaded = snapshot.load(reader.pieces())
    assert snapshot.digest(loaded) == snapshot.digest(api.cluster.state)
    assert [len(zone.history) for zone in loaded.zones.values()] == [0]
    assert reader.header.cluster == "prod"
    assert reader.header.node == "ns1"
    assert reader.header.version == "1.0.0"
    assert str(reader.header.index) == response.headers["qdns-index"]
    assert response.headers["content-disposition"] == 'attachment; filename="quorumdns-20231114T221320Z.qdns"'


@pytest.mark.parametrize("path", ["/v1/backup", "/v1/events"])
def test_head(api: Api, path: str) -> None:
    """HEAD tells of a file or a stream without making it, and ends."""
    response = api.call("HEAD", path, headers={"Accept": "text/event-stream"})
    assert response.status_code == 200
    assert response.content == b""
    assert "content-length" not in response.headers


def test_requires_admin() -> None:
    """Who may read may not take everything at once."""
    cluster = FakeCluster()
    cluster.do(SEED)
    tokens = tuple(
        Token(scope, hashlib.sha256(scope.encode()).hexdigest(), (scope,))
        for scope in ("read", "write", "admin")
    )
    api = Api(cluster, tokens=tokens, trusted_loopback=False)
    for scope, status in (("read", 403), ("write", 403), ("admin", 200)):
        response = api.get("/v1/backup", headers={"Authorization": f"Bearer {scope}"})
        assert response.status_code == status
    assert api.get("/v1/backup").status_code == 401


def test_without_quorum(api: Api) -> None:
    """Who asks for what the leader knows is refused without one; this node's own copy can be had."""
    api.cluster.refusal = NotCommitted("no-quorum", "1 of 3 nodes")
    refused = api.get("/v1/backup?consistency=leader")
    assert refused.status_code == 503
    assert refused.json()["code"] == "no_quorum"
    assert api.get("/v1/backup").status_code == 200


def test_one_token_gets_a_share_of_the_slots() -> None:
    """One token holds at most half of the places for downloads; when a reader has gone, its place is free."""
    cluster = FakeCluster()
    cluster.do(SEED)
    tokens = tuple(
        Token(scope, hashlib.sha256(scope.encode()).hexdigest(), (scope,)) for scope in ("read", "admin")
    )
    api = Api(cluster, tokens=tokens, trusted_loopback=False)

    async def run() -> list[int]:
        app = ApiApp(ApiSettings(), api.context)

        async def download(token: str, send: Callable[[Any], Awaitable[None]]) -> None:
            messages = iter([{"type": "http.request", "body": b"", "more_body": False}])

            async def receive() -> dict[str, Any]:
                for message in messages:
                    return message
                await asyncio.Event().wait()
                raise AssertionError

            scope = {
                "type": "http",
                "method": "GET",
                "path": "/v1/zones/example.org/file",
                "query_string": b"",
                "headers": [(b"authorization", b"Bearer " + token.encode())],
                "client": ("127.0.0.1", 1),
                "http_version": "1.1",
                "scheme": "http",
                "server": ("127.0.0.1", 80),
            }
            await app(scope, receive, send)

        started = asyncio.Semaphore(0)

        async def take_nothing(_message: Any) -> None:
            started.release()
            await asyncio.Event().wait()

        statuses: list[int] = []

        async def send(message: dict[str, Any]) -> None:
            statuses.extend([message["status"]] if "status" in message else [])

        slow = [asyncio.create_task(download("read", take_nothing)) for _ in range(2)]
        for _ in slow:
            await started.acquire()
        await download("read", send)
        await download("admin", send)
        slow[0].cancel()
        await asyncio.wait(slow[:1])
        await download("read", send)
        slow[1].cancel()
        await asyncio.wait(slow)
        app.close()
        return statuses

    assert asyncio.run(run()) == [429, 200, 200]
