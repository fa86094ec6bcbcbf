"""A silent node delays a page by one deadline only."""

import asyncio

import pytest

from node.cluster.peers import PeerAnswer, Peers
from tests.support.api.fake_cluster import Api


@pytest.mark.parametrize("path", ["/", "/nodes"])
def test_page_sends_its_requests_together(api: Api, monkeypatch: pytest.MonkeyPatch, path: str) -> None:
    steps = []

    async def ask(*_: object, **__: object) -> dict[str, PeerAnswer]:
        steps.append("request")
        for _turn in range(20):
            await asyncio.sleep(0)
        steps.append("timeout")
        return {}

    monkeypatch.setattr(Peers, "ask", ask)
    api.get(path).raise_for_status()
    assert "request" not in steps[steps.index("timeout") :]
