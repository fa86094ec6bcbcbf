"""Serves the API on a real socket."""

import asyncio
from collections.abc import Awaitable, Callable
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

import httpx

from node.api.http.sockets import ApiSettings
from node.api.server import ApiServer
from tests.support.api.fake_cluster import FakeCluster

SETTINGS = ApiSettings(listen=("127.0.0.1:0",), body_bytes_max=10_000, stop_s=1)


def serve(
    cluster: FakeCluster,
    work: Callable[[ApiServer, httpx.AsyncClient], Awaitable[Any]],
    settings: ApiSettings = SETTINGS,
    limit_s: float = 20,
    **fields: Any,
) -> Any:
    """Start an API server, run ``work`` against it for at most ``limit_s``, and stop it."""

    async def go() -> Any:
        server = ApiServer(settings, cluster.context(**fields))
        await server.start()
        try:
            async with (
                asyncio.timeout(limit_s),
                # Without ``verify=False`` it would load the system's certificates, although it uses no TLS.
                httpx.AsyncClient(base_url=f"http://{server.addresses[0]}", verify=False) as client,
            ):
                return await work(server, client)
        finally:
            await stop_without_pauses(server)

    return asyncio.run(go())


async def stop_without_pauses(server: ApiServer) -> None:
    """Stop a server whose clients are done. It would pause twice for 0.1 s, for requests that are on their way."""
    uvicorn_asyncio = SimpleNamespace(**vars(asyncio) | {"sleep": lambda delay_s: asyncio.sleep(delay_s / 50)})
    with patch("node.api.server._LAST_REQUESTS_S", 0), patch("uvicorn.server.asyncio", uvicorn_asyncio):
        await server.stop()


async def until(is_so: Callable[[], bool]) -> None:
    """Wait up to 20 s for a condition to hold."""
    async with asyncio.timeout(20):
        while not is_so():  # noqa: ASYNC110
            await asyncio.sleep(0.005)


def connections(server: ApiServer) -> int:
    """Return how many connections are open."""
    return 0 if server._server is None else len(server._server.server_state.connections)
