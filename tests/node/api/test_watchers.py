"""A change wakes only the requests that wait for it, and those of one client within a budget."""

import asyncio
import hashlib
from collections import Counter
from collections.abc import Callable
from typing import Any

import httpx
import pytest

from node.api.dispatch import Dispatcher
from node.api.http import watchers as watchers_module
from node.api.http.watchers import StateWatch, Watchers
from node.api.server import ApiServer
from node.monitoring.context import Token
from node.state import draft
from node.state.apply.catalogs import CATALOG
from node.state.apply.classes import CLASS
from node.state.apply.secondary_zones import SECONDARY_ZONE
from node.state.model.class_types import ClientClass
from node.state.model.command import ChangeZone, Command, PutZone
from node.state.model.command_types import PutRRset
from node.state.model.secondary_types import FinishRefresh, RequestRefresh, SecondaryZone
from node.util.capacity import Holder
from node.zone.catalog import Catalog
from node.zone.name import Name, from_text
from node.zone.rrset import A, make_rrset
from tests.support.api.fake_cluster import SETTINGS, ZONE, FakeCluster
from tests.support.api.server import serve, until

OTHER = from_text("example.net")
TOKENS = tuple(
    Token(name, hashlib.sha256(f"qdns_{name}".encode()).hexdigest(), (scope,))
    for name, scope in (("shop", "read zone=example.org"), ("ops", "admin"))
)
STREAM = {"X-API-Key": "qdns_shop", "Accept": "text/event-stream"}


def change(cluster: FakeCluster, zone: Name = ZONE, label: str = "a") -> None:
    rrset = make_rrset(from_text(label, zone), A, 60, [cluster.state.index.to_bytes(4, "big")])
    assert cluster.do(ChangeZone(zone, (PutRRset(rrset),))).changed


def count_calls(monkeypatch: pytest.MonkeyPatch, *methods: tuple[type, str]) -> Counter[str]:
    calls: Counter[str] = Counter()

    def counted(name: str, method: Callable[..., Any]) -> Callable[..., Any]:
        def call(*arguments: Any) -> Any:
            calls[name] += 1
            return method(*arguments)

        return call

    for owner, name in methods:
        monkeypatch.setattr(owner, name, counted(name, getattr(owner, name)))
    return calls


@pytest.mark.parametrize(
    ("name", "path"),
    [
        ("shop", "/v1/zones?index={index}&wait=10m"),
        ("shop", "/v1/events?index={index}&wait=10m"),
        ("ops", "/v1/zones/example.org/rrsets?index={index}&wait=10m"),
        ("ops", "/v1/zones/example.org/rrsets/a.example.org/A?index={index}&wait=10m"),
        ("ops", "/v1/services/www.example.org?index={index}&wait=10m"),
        ("shop", "/v2/keys/helix?wait=true&recursive=true"),
        ("ops", "/v2/keys/helix/org?wait=true&recursive=true"),
        ("ops", "/v2/keys/helix/org/example/a/A?wait=true"),
    ],
)
def test_other_zones_wake_nobody(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch, name: str, path: str
) -> None:
    cluster.do(PutZone(OTHER, SETTINGS))
    change(cluster)
    calls = count_calls(monkeypatch, (StateWatch, "wait"), (StateWatch, "mark"))

    async def work(_server: ApiServer, client: httpx.AsyncClient) -> None:
        url = path.format(index=cluster.state.index)
        waiting = asyncio.create_task(client.get(url, headers={"X-API-Key": f"qdns_{name}"}))
        await until(lambda: calls["wait"] == 1)
        change(cluster, OTHER)
        assert calls["mark"] == 0
        change(cluster)
        response = await waiting
        assert response.status_code == 200
        assert str(cluster.state.index) == response.headers.get(
            "Qdns-Index", response.headers.get("X-Etcd-Index")
        )

    serve(cluster, work, tokens=TOKENS)


@pytest.mark.parametrize(
    ("name", "path", "command"),
    [
        ("ops", "/v1/zones/example.net", RequestRefresh((OTHER,))),
        ("ops", "/v1/zones/example.org", CATALOG.put(Catalog(from_text("catalog.invalid"), ("*",)))),
        ("shop", "/v1/classes", CLASS.put(ClientClass("office", ("192.0.2.0/24",)))),
    ],
)
def test_change_without_an_event_of_the_zone_wakes(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch, name: str, path: str, command: Command
) -> None:
    cluster.do(SECONDARY_ZONE.put(SecondaryZone(OTHER, ("192.0.2.54:53",))))
    cluster.do(FinishRefresh(OTHER, since=cluster.state.index, if_serial=1, serial=None))
    calls = count_calls(monkeypatch, (StateWatch, "wait"), (StateWatch, "mark"))

    async def work(_server: ApiServer, client: httpx.AsyncClient) -> None:
        headers = {"X-API-Key": f"qdns_{name}"}
        before = await client.get(path, headers=headers)
        waiting = asyncio.create_task(
            client.get(f"{path}?index={cluster.state.index}&wait=10m", headers=headers)
        )
        await until(lambda: calls["wait"] == 1)
        cluster.do(command)
        assert calls["mark"] == 1
        after = await waiting
        assert after.status_code == 200
        assert before.json() != after.json()

    serve(cluster, work, tokens=TOKENS)


def test_future_index_wakes_nobody(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """The handler runs once at the start and once when the log has passed the index."""
    calls = count_calls(monkeypatch, (StateWatch, "wait"), (StateWatch, "mark"), (Dispatcher, "_handle"))

    async def work(_server: ApiServer, client: httpx.AsyncClient) -> None:
        index = cluster.state.index + 5
        waiting = asyncio.create_task(client.get(f"/v1/zones?index={index}&wait=10m"))
        await until(lambda: calls["wait"] == 1)
        for _ in range(5):
            change(cluster)
        assert calls["mark"] == 0
        change(cluster)
        assert (await waiting).headers["Qdns-Index"] == str(index + 1)
        assert calls["_handle"] == 2

    serve(cluster, work)


def test_sleeping_stream_has_no_gap(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """Other zones replace all kept events while the stream is not woken; it has missed none of its own."""
    monkeypatch.setattr(draft, "EVENTS_MAX", 10)
    cluster.do(PutZone(OTHER, SETTINGS))
    calls = count_calls(monkeypatch, (StateWatch, "wait"), (StateWatch, "mark"))

    async def work(_server: ApiServer, client: httpx.AsyncClient) -> None:
        async with client.stream("GET", "/v1/events", headers=STREAM) as stream:
            await until(lambda: calls["wait"] == 1)
            for _ in range(30):
                change(cluster, OTHER)
            assert calls["mark"] == 0
            change(cluster)
            kinds = (line async for line in stream.aiter_lines() if line.startswith("event:"))
            assert await anext(kinds) == "event: change"

    serve(cluster, work, tokens=TOKENS)


def test_change_before_the_wait_is_not_lost(cluster: FakeCluster) -> None:
    """It can happen while the handler runs in a thread."""

    async def run() -> bool:
        watchers = Watchers(cluster.context().cluster)
        with watchers.watch(Holder("shop"), [ZONE], after_index=cluster.state.index) as watch:
            change(cluster)
            return await watch.wait(30)

    assert asyncio.run(run())


def test_client_with_many_watches_delays_only_itself(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(watchers_module, "PROCESSOR_SHARE", 1e-9)
    monkeypatch.setattr(watchers_module, "BURST_S", 4.5 * watchers_module.WAKE_S)
    wakes: Counter[str] = Counter()

    async def run() -> None:
        watchers = Watchers(cluster.context().cluster)

        async def follow(name: str) -> None:
            with watchers.watch(Holder(name), [ZONE], after_index=0) as watch:
                while await watch.wait(60):
                    wakes[name] += 1

        tasks = [asyncio.create_task(follow(name)) for name in ["greedy"] * 100 + ["modest"]]
        await asyncio.sleep(0)
        for count in range(1, 5):
            change(cluster)
            await until(lambda count=count: wakes["modest"] == count and wakes["greedy"] >= 5)
        watchers.close()
        await asyncio.wait_for(asyncio.gather(*tasks), 30)

    asyncio.run(run())
    assert wakes == {"greedy": 5, "modest": 4}
