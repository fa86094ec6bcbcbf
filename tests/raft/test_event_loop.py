"""Timers of the event loop that nodes use."""

import asyncio
import time

from raft.event_loop import EventLoop, RaftLoop
from raft.future import RaftFuture, RequestDeadlines
from raft.proposal import Unknown


def test_sleeping_until_a_near_deadline_does_not_spin() -> None:
    async def count_sleeps() -> int:
        sleeps = 0
        due_s = time.monotonic() + 0.0004
        while (left_s := due_s - time.monotonic()) > 0:
            await asyncio.sleep(left_s)
            sleeps += 1
        return sleeps

    with asyncio.Runner(loop_factory=EventLoop) as runner:
        assert max(runner.run(count_sleeps()) for _ in range(20)) <= 2


def test_request_is_added_while_a_deadline_is_due() -> None:
    async def add_two() -> None:
        deadlines = RequestDeadlines(asyncio.get_running_loop())
        late = Unknown("late")
        resolved = asyncio.Event()
        second = RaftFuture()
        second.add_done_callback(lambda _: resolved.set())
        deadlines.add(RaftFuture(), 0.0, late, late)
        deadlines.add(second, 0.002, late, late)
        await asyncio.wait_for(resolved.wait(), 30)

    with asyncio.Runner(loop_factory=EventLoop) as runner:
        runner.run(add_two())


def test_timers_of_raft_are_never_early() -> None:
    """Every millisecond of the loop's clock gets a turn, as when messages arrive."""

    async def sleep_often() -> None:
        for _ in range(20):
            due_s = time.monotonic() + 0.0029
            sleeping = asyncio.get_running_loop().create_future()
            asyncio.get_running_loop().call_later(0.0029, sleeping.set_result, None)
            while not sleeping.done():  # noqa: ASYNC110 - it keeps the loop busy
                await asyncio.sleep(0)
            assert time.monotonic() >= due_s

    with asyncio.Runner(loop_factory=RaftLoop) as runner:
        runner.run(sleep_often())
