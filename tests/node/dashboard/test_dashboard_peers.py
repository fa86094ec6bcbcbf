"""A service's page shows what each node measured, asked from that node; a strange answer is left out."""

import asyncio
from typing import Any

import httpx
import pytest

from node.api.server import ApiServer
from node.probe.history import LATENCY_SPANS, Cell
from tests.support.api.fake_cluster import FakeCluster
from tests.support.api.pages import text
from tests.support.api.peers import extend_peer_deadline
from tests.support.api.server import SETTINGS

SERVICE = "/services/www.example.org"


@pytest.fixture(autouse=True)
def _long_deadline(monkeypatch: pytest.MonkeyPatch) -> None:
    extend_peer_deadline(monkeypatch)


def measured(mean_ms: int) -> Any:
    """Return a node's own series: one period with this latency."""

    def series(_fqdn: bytes, address: str, span: str) -> list[Cell | None]:
        count = LATENCY_SPANS[span].slots
        last = Cell(10, 10, mean_ms, mean_ms) if address == "192.0.2.10" else None
        return [None] * (count - 1) + [last]

    return series


def page_with(cluster: FakeCluster, other: Any, path: str = SERVICE) -> str:
    """Serve ns2 with that series, and return the page of ns1, whose own probes took 7 ms."""

    async def go() -> str:
        second = ApiServer(SETTINGS, cluster.context(node="ns2", prober__history__cells=other))
        await second.start()
        urls = {"ns2": f"http://{second.addresses[0]}"}
        first = ApiServer(SETTINGS, cluster.context(prober__history__cells=measured(7), peer_urls=urls))
        await first.start()
        try:
            async with httpx.AsyncClient(base_url=f"http://{first.addresses[0]}") as client:
                return (await client.get(path)).text
        finally:
            await first.stop()
            await second.stop()

    return asyncio.run(go())


@pytest.mark.parametrize("span", LATENCY_SPANS)
def test_latency_is_the_mean_of_the_nodes_that_answer(cluster: FakeCluster, span: str) -> None:
    page = page_with(cluster, measured(21), f"{SERVICE}?range={span}")
    assert "Measured by ns1, ns2" in text(page)
    assert "now 14 ms" in page


def test_unexpected_answer_of_peer(cluster: FakeCluster) -> None:
    """A node of another version that tells another number of cells spoils nothing."""

    def short(_fqdn: bytes, _address: str, _span: str) -> list[Cell | None]:
        return [Cell(10, 4, 99, 99)]

    page = page_with(cluster, short)
    assert "ns2" not in text(page).partition("Measured by")[2][:10]
    assert "now 7 ms" in page
