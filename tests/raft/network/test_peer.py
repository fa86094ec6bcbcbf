"""Dialling a peer."""

import asyncio
from typing import Any
from unittest.mock import Mock

import pytest

import raft.network.peer
from raft.identity import peer_node
from raft.network.peer import Peer
from raft.network.resolver import PeerResolver
from raft.settings import system_lookup


def peer_with(dial: Any) -> Peer:
    resolver = PeerResolver(asyncio.get_running_loop(), system_lookup, {}, None)
    return Peer(peer_node("b", "127.0.0.1:1"), resolver, dial, lambda *_: None, decides=True)


@pytest.mark.parametrize("turns", range(8))
def test_stop_during_a_dial_ends_the_task(turns: int) -> None:
    async def run() -> None:
        connected: asyncio.Future[Any] = asyncio.get_running_loop().create_future()

        is_dialling = asyncio.Event()

        async def dial(*_address: object) -> Any:
            is_dialling.set()
            return await connected

        peer = peer_with(dial)
        peer.task = asyncio.create_task(peer.keep())
        await is_dialling.wait()

        class Failed:
            closed = True

        connected.set_result(Failed())
        for _ in range(turns):
            await asyncio.sleep(0)
        peer.stop()
        done, _ = await asyncio.wait([peer.task], timeout=20)
        assert done == {peer.task}

    asyncio.run(run())


def test_dial_without_answer_is_retried(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("DIAL_MAX_S", "RETRY_MIN_S"):
        monkeypatch.setattr(raft.network.peer, name, 0.02)

    async def run() -> int:
        dials = 0
        enough = asyncio.Event()

        async def dial(*_address: object) -> Any:
            nonlocal dials
            dials += 1
            if dials == 3:
                enough.set()
            await asyncio.Event().wait()

        peer = peer_with(dial)
        peer.task = asyncio.create_task(peer.keep())
        await asyncio.wait_for(enough.wait(), 20)
        peer.stop()
        return dials

    assert asyncio.run(run()) == 3


@pytest.mark.parametrize(("instance", "is_same_process"), [(b"first", True), (b"second", False)])
def test_second_connection_is_judged_by_its_process(instance: bytes, is_same_process: bool) -> None:
    """A process that dials twice must not lock itself out, and a restarted one must not be taken for it."""

    async def run() -> None:
        peer = peer_with(None)
        peer.use(Mock(hello=Mock(instance=b"first")))
        second = Mock(hello=Mock(instance=instance), begun_at=0.0)
        assert peer.is_redundant(second) == is_same_process
        peer.use(second)
        assert peer.is_superseded(b"first") != is_same_process

    asyncio.run(run())
