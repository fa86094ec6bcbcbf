"""What takes long is answered in bounded lines of their own, for as long as somebody waits for it."""

import asyncio
import threading
from collections.abc import Awaitable, Callable
from typing import Any

import pytest
from starlette.responses import Response

from node.api import dispatch
from node.api.http.problem_details import Problem
from node.api.http.worker_pool import WorkerPool
from node.api.http.worker_threads import wait_forever
from node.api_types.builders.entry_details import entry_details
from node.compat.etcd import reads
from node.state.model.command import ChangeZone
from node.state.model.command_types import PutRRset
from node.util.cancellation import raise_if_cancelled
from node.util.capacity import Holder
from node.zone.name import from_text
from node.zone.rrset import A, make_rrset
from tests.support.api.fake_cluster import ZONE, Api
from tests.support.probe.faulty_servers import eventually


class Slow:
    """A job that runs until the test sets ``gate`` or the request is cancelled."""

    def __init__(self) -> None:
        self.gate = threading.Event()
        self.begun = threading.Event()
        self.ended = threading.Event()

    def work(self) -> Response:
        """Wait for the gate, checking for cancellation every 10 ms."""
        self.begun.set()
        try:
            while not self.gate.wait(0.01):
                raise_if_cancelled()
            return Response()
        finally:
            self.ended.set()


def with_turns(act: Callable[[WorkerPool, Slow], Awaitable[Any]]) -> Any:
    async def go() -> Any:
        turns = WorkerPool("of this test", threads=1, jobs_max=10)
        slow = Slow()
        try:
            return await act(turns, slow)
        finally:
            slow.gate.set()
            turns.close()

    return asyncio.run(go())


async def crowd(
    turns: WorkerPool, slow: Slow, wait_disconnected: Callable[[], Awaitable[object]] = wait_forever
) -> list[Any]:
    """Fill the pool except for its reserve, and return the tasks once a job has started."""
    asked = [
        asyncio.create_task(turns.run(slow.work, Holder(client), wait_disconnected)) for client in "aabbccdd"
    ]
    await eventually(slow.begun.is_set, 20)
    return asked


async def refusal(turns: WorkerPool, client: str) -> tuple[str, str]:
    with pytest.raises(Problem) as found:
        await turns.run(Response, Holder(client))
    return found.value.code, found.value.detail


def test_bounds() -> None:
    """One too many is told so, and so is one too many of one client; afterwards there is room again."""

    async def act(turns: WorkerPool, slow: Slow) -> None:
        first = asyncio.create_task(turns.run(slow.work, Holder("a")))
        second = asyncio.create_task(turns.run(slow.work, Holder("a")))
        await eventually(slow.begun.is_set, 20)
        code, detail = await refusal(turns, "a")
        assert code == "too_many_at_once"
        assert detail == "a has reached its limit of 2 requests of this test on this node"
        others = [asyncio.create_task(turns.run(slow.work, Holder(client))) for client in "bbccdd"]
        await asyncio.sleep(0)
        assert (await refusal(turns, "e"))[0] == "busy"
        slow.gate.set()
        await asyncio.gather(first, second, *others)
        await turns.run(Response, Holder("a"))

    with_turns(act)


def test_disconnected_client_frees_slot() -> None:
    """Turns that have not come are given back, and what is at work ends between two pieces."""

    async def act(turns: WorkerPool, slow: Slow) -> None:
        left = asyncio.Event()
        asked = await crowd(turns, slow, left.wait)
        assert (await refusal(turns, "e"))[0] == "busy"
        left.set()
        told = await asyncio.gather(*asked, return_exceptions=True)
        assert [each.code for each in told] == ["stopped"] * 8
        assert await asyncio.to_thread(slow.ended.wait, 20)
        assert not slow.gate.is_set()
        assert (await turns.run(Response, Holder("c"))).status_code == 200

    with_turns(act)


def test_close() -> None:
    """Who waits is told that the node stops, work ends between two pieces, and who comes later is told the same."""

    async def act(turns: WorkerPool, slow: Slow) -> None:
        asked = await crowd(turns, slow)
        turns.close()
        told = await asyncio.gather(*asked, return_exceptions=True)
        assert [each.code for each in told] == ["stopped"] * 8
        assert slow.ended.is_set()
        assert [(await refusal(turns, client))[0] for client in "ac"] == ["stopped"] * 2

    with_turns(act)


def test_pools_are_separate(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    """A slow request for the details of an event does not delay other kinds of requests.

    Requests of the same kind wait, and are refused if there are too many.
    """
    past = "/v1/events/1"
    begun = threading.Event()
    gate = threading.Event()
    asked = []

    def slowly(*words: Any) -> Any:
        begun.set()
        assert gate.wait(20)
        return entry_details(*words)

    async def never_the_default(*_: Any) -> None:
        raise AssertionError("the threads of the node's own work")

    real = WorkerPool.run
    monkeypatch.setattr(WorkerPool, "run", lambda self, *rest: (asked.append(rest), real(self, *rest))[1])
    monkeypatch.setattr(dispatch.asyncio, "to_thread", never_the_default)
    monkeypatch.setattr("node.api.v1.events.entry_details", slowly)

    async def ask(client: Any) -> None:
        first = [asyncio.create_task(client.get(past)) for _ in range(26)]
        await eventually(lambda: len(asked) == 26 and begun.is_set(), 20)
        for path in ("/v1/zones", "/v1/events", "/metrics", "/v1/explain?name=www.example.org"):
            assert (await client.get(path)).status_code == 200
        for path in (past, "/v1/audit/1/undo"):
            refused = await client.get(path)
            assert refused.status_code == 429
            assert refused.json()["code"] == "too_many_at_once"
            assert refused.headers["retry-after"] == "1"
        gate.set()
        assert [each.status_code for each in await asyncio.gather(*first)] == [200] * 26

    api.run(ask)


def test_etcd_key_limit(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    """A tree that is too large is refused before its keys are put together."""
    names = [from_text(f"n{each}.example.org") for each in range(20)]
    api.cluster.do(ChangeZone(ZONE, tuple(PutRRset(make_rrset(name, A, 5, [bytes(4)])) for name in names)))
    made: list[str] = []
    real = reads._leaf
    monkeypatch.setattr(reads, "_leaf", lambda key, *rest: (made.append(key), real(key, *rest))[1])
    monkeypatch.setattr(reads, "NODES_MAX", 15)
    assert api.get("/v2/keys/helix/org/example?recursive=true").status_code == 400
    assert not [each for each in made if "/n" in each]
