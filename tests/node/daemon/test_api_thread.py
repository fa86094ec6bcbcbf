"""A node probes, votes and commits whatever its API is doing."""

import asyncio
import contextlib
import threading
from collections.abc import Awaitable, Callable
from typing import Any

import httpx
import pytest
from starlette.responses import Response

from node.api.context import ApiContext
from node.api.http.routes import find_route
from node.api.loop_thread import LoopThread
from node.daemon import api_component
from node.daemon.systemd import SystemdNotifier
from node.state.model.command import PutZone
from node.zone.name import from_text
from tests.support.api.fake_cluster import SETTINGS
from tests.support.api.server import until
from tests.support.running_node import running_node

Act = Callable[[ApiContext, httpx.AsyncClient], Awaitable[None]]


def with_node(monkeypatch: pytest.MonkeyPatch, act: Act) -> None:
    async def run() -> None:
        async with contextlib.AsyncExitStack() as stack:
            api = await stack.enter_async_context(running_node(monkeypatch))
            client = await stack.enter_async_context(
                httpx.AsyncClient(base_url=api.url, timeout=60, verify=False)
            )
            await act(api._context, client)

    asyncio.run(run())


def test_entries_are_committed_while_a_coroutine_blocks(monkeypatch: pytest.MonkeyPatch) -> None:
    blocks = threading.Event()
    has_committed = threading.Event()

    async def block(*_: Any) -> Response:
        blocks.set()
        return Response(status_code=200 if has_committed.wait(30) else 500)

    async def act(context: ApiContext, client: httpx.AsyncClient) -> None:
        asking = asyncio.create_task(client.get("/v1/nodes"))
        await until(blocks.is_set)
        await context.cluster.propose(PutZone(from_text("new.test"), SETTINGS), timeout_s=60)
        has_committed.set()
        assert (await asking).status_code == 200

    monkeypatch.setattr(find_route("GET", "/v1/nodes")[0], "handler", block)
    with_node(monkeypatch, act)


def test_a_blocked_api_fails_the_watchdog_and_lets_the_node_stop(monkeypatch: pytest.MonkeyPatch) -> None:
    blocks = threading.Event()
    may_end = threading.Event()
    finders = []

    async def block(*_: Any) -> Response:
        blocks.set()
        may_end.wait(120)
        return Response()

    async def watch(_: SystemdNotifier, find_problem: Callable[[], Awaitable[str]]) -> None:
        finders.append(find_problem)

    async def run() -> None:
        async with asyncio.timeout(60), httpx.AsyncClient(timeout=60, verify=False) as client:
            async with running_node(monkeypatch) as api:
                await until(lambda: bool(finders))
                assert "API" not in await finders[0]()
                asking = asyncio.create_task(client.get(f"{api.url}/v1/nodes"))
                await until(blocks.is_set)
                monkeypatch.setattr(api_component, "SILENT_S_MAX", 0.2)
                while "the API has been blocked" not in await finders[0]():  # noqa: ASYNC110 - another thread
                    await asyncio.sleep(0.05)
                monkeypatch.setattr(api_component, "STOP_S_MAX", 0.1)
                monkeypatch.setattr(LoopThread, "stop", lambda _: asyncio.sleep(0))  # it is needed once more
            assert not asking.done()
            may_end.set()
            monkeypatch.undo()
            await api.stop()
            await asyncio.gather(asking, return_exceptions=True)

    monkeypatch.setattr(find_route("GET", "/v1/nodes")[0], "handler", block)
    monkeypatch.setattr(SystemdNotifier, "watch", watch)
    try:
        asyncio.run(run())
    finally:
        may_end.set()


def test_waiting_requests_are_woken_in_their_own_thread(monkeypatch: pytest.MonkeyPatch) -> None:
    """In debug mode, a loop raises an exception if another thread wakes one of its tasks."""
    monkeypatch.setenv("PYTHONASYNCIODEBUG", "1")

    async def act(context: ApiContext, client: httpx.AsyncClient) -> None:
        for number in range(3):
            waiting = asyncio.create_task(client.get(f"/v1/zones?index={context.state().index}&wait=50s"))
            await client.get("/v1/zones")
            assert (
                await client.put(f"/v1/zones/z{number}.test", json={"nameservers": ["ns.example."]})
            ).is_success
            assert f"z{number}.test" in (await waiting).text
        assert not context.cluster._failed_listeners

    with_node(monkeypatch, act)
