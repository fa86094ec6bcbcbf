"""What has to look at very many rows: meanwhile others are answered."""

import asyncio
import threading
from collections.abc import AsyncIterator, Iterator
from typing import Any

import httpx
import pytest
from starlette.responses import Response

from node.api import app
from node.api.http.http_types import Request
from node.api.http.problem_details import Problem
from node.api.http.routes import ROUTES
from node.api.http.worker_pool import WorkerPool
from node.api.name_order import LARGE_ZONE_RRSETS
from node.state.model.command import ChangeZone
from node.state.model.command_types import PutRRset
from node.util import cancellation
from node.util.capacity import Holder
from node.util.text import Glob
from node.zone.name import from_text
from node.zone.rrset import A, make_rrset
from tests.support.api.fake_cluster import SEED, ZONE, Api, FakeCluster

PATIENCE_S = 20


class Gate:
    """A stand-in for pattern matching that blocks until the test sets ``opened``."""

    def __init__(self) -> None:
        self.reached = threading.Event()
        self.opened = threading.Event()

    def fits(self, *_: object) -> bool:
        """Set ``reached``, block until the gate opens or times out, and report no match."""
        self.reached.set()
        if not self.opened.wait(PATIENCE_S):
            self.opened.set()  # once is long enough
        return False


@pytest.fixture(name="large", scope="module")
def _large() -> Api:
    cluster = FakeCluster()
    cluster.do(SEED)
    rrsets = [
        make_rrset(from_text(f"n{each}.example.org"), A, 5, [bytes(4)]) for each in range(LARGE_ZONE_RRSETS)
    ]
    cluster.do(ChangeZone(ZONE, tuple(map(PutRRset, rrsets))))
    return Api(cluster)


@pytest.fixture(name="gate")
def _gate(monkeypatch: pytest.MonkeyPatch) -> Iterator[Gate]:
    gate = Gate()
    monkeypatch.setattr(Glob, "matches", lambda *_: gate.fits())
    yield gate
    gate.opened.set()


@pytest.mark.parametrize(
    "path",
    [
        "/v1/zones/example.org/rrsets?name=*x*",
        "/api/v1/servers/localhost/search-data?q=*x*",
    ],
)
def test_search_does_not_block(large: Api, gate: Gate, path: str) -> None:
    """A pattern over the names of a large zone is looked for beside the event loop."""

    async def work(client: httpx.AsyncClient) -> Any:
        searching = asyncio.create_task(client.get(path))
        assert await asyncio.to_thread(gate.reached.wait, PATIENCE_S)
        other = await client.get("/v1/zones/example.org")
        assert not searching.done()
        gate.opened.set()
        return other, await searching

    other, found = large.run(work)
    assert other.status_code == 200
    assert found.status_code == 200


def test_handlers_run_in_threads(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    """No route is taken for cheap until it is measured: a short request can name much data."""
    monkeypatch.setattr("node.api.client_time.QUICK_STEP_S", 0)  # a write without a proposal runs twice
    threads: list[int] = []

    def handler(_context: Any, _request: Request) -> Response:
        threads.append(threading.get_ident())
        return Response()

    for route in ROUTES:
        monkeypatch.setattr(route, "handler", handler)
        monkeypatch.setattr(route, "before_body", None)
    asked = [route for route in ROUTES if not route.is_form and not route.is_get_write]

    async def ask_all(client: httpx.AsyncClient) -> list[int]:
        return [(await client.request(route.method, route.pattern)).status_code for route in asked]

    assert set(api.run(ask_all)) == {200}
    assert len(threads) >= len(asked) > 100
    assert threading.get_ident() not in threads


def test_long_bodies_are_joined_in_threads(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    """To copy a zone file of 256 MiB takes long; it arrives as it was sent."""
    joined = app._join_blocks
    threads = []

    def join(blocks: list[bytes]) -> bytes:
        threads.append(threading.get_ident())
        return joined(blocks)

    monkeypatch.setattr(app, "_BLOCK_BYTES", 10)
    monkeypatch.setattr(app, "_join_blocks", join)

    async def send_pieces(client: httpx.AsyncClient) -> httpx.Response:
        async def pieces() -> AsyncIterator[bytes]:
            for piece in (b'{"rdatas": ["192', b".0.2.", b"7", b'"], "ttl": 60', b"}"):
                yield piece

        return await client.put("/v1/zones/example.org/rrsets/joined.example.org/A", content=pieces())

    assert api.run(send_pieces).json()["rdatas"] == ["192.0.2.7"]
    assert threads
    assert threading.get_ident() not in threads


def test_work_has_a_time_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    """Work that never ends is given up, and the client is told."""
    monkeypatch.setattr(cancellation, "WORK_S_MAX", 0.01)

    def endless() -> None:
        while True:
            cancellation.raise_if_cancelled()

    async def run() -> None:
        turns = WorkerPool("of this test", threads=1, jobs_max=1)
        try:
            await turns.run(endless, Holder("a"))
        finally:
            turns.close()

    with pytest.raises(Problem, match="processor time"):
        asyncio.run(run())
