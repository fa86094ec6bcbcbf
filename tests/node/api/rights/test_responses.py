"""Tries each cell of ``responses.txt`` with the real handlers."""

import asyncio

import pytest

from node.api.dispatch import Dispatcher
from node.api.http.http_types import Download
from node.zone.name import from_text
from tests.support.api.fake_cluster import FakeCluster
from tests.support.api.rights import first_state, read_table, send

TABLE = read_table("responses.txt")
SERVICE = {"healthcheck": "tcp://{}:80", "endpoints": ["192.0.2.10"]}
BODIES = {
    "POST /v1/services/api.example.org/compare": SERVICE,
    "POST /v1/services/new.example.net/test": SERVICE | {"zone": "example.net"},
    "PUT /v1/zones/example.net/rrsets/a.example.net/A?dry_run=true": {"rdatas": ["192.0.2.1"]},
}


@pytest.mark.parametrize("title", TABLE)
def test_row(title: str) -> None:
    request, _, text = title.partition(" -> ")
    cluster = FakeCluster(first_state())
    (key,) = cluster.state.signing[from_text("signed.test")].keys
    request = request.replace("TAG", str(key.tag))

    async def mark_of(dispatcher: Dispatcher, client: str) -> str:
        response = await send(dispatcher, client, *request.split(), BODIES.get(request))
        if isinstance(response, Download):
            return "x"
        body = response.body.decode()
        if response.status_code == 200:
            return "x" if text in body else "."
        assert response.status_code in (403, 404), body
        assert not text or text not in body
        return "c" if "needs confirmation" in body else "."

    async def try_all() -> dict[str, str]:
        dispatcher = Dispatcher(cluster.context(prober__record_heartbeat=lambda *_: True, peer_urls={}))
        marks = {client: await mark_of(dispatcher, client) for client in TABLE[title]}
        dispatcher.close()
        return marks

    assert asyncio.run(try_all()) == TABLE[title]
    assert cluster.state is first_state()
