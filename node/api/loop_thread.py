"""The thread with the event loop of the API. No request runs in the main loop, which probes, votes and pushes need."""

import asyncio
import contextlib
import time
from collections.abc import Coroutine
from concurrent.futures import Future
from typing import Any

from node.util.processor_time import charge_all_work
from node.util.tasks import log_loop_error, reporting_failure
from node.util.threads import STOP_WAIT_S, start_thread
from raft.event_loop import EventLoop


class LoopThread:
    """An event loop in a new thread.

    Use this object in the main loop. Creating it raises ``RuntimeError`` if no more threads can be started.
    """

    def __init__(self) -> None:
        self._loop = EventLoop()
        self._loop.set_exception_handler(log_loop_error)
        charge_all_work(self._loop)
        self._ended: Future[None] = Future()
        self._asked_s: float | None = None
        """When ``silent_s`` gave the loop a call that it has not run yet."""
        start_thread(self._run_loop)

    def silent_s(self) -> float:
        """Return for how long the loop has not reacted to an earlier call of this method; 0 if it has."""
        if (asked_s := self._asked_s) is not None:
            return time.monotonic() - asked_s
        self._asked_s = time.monotonic()
        with contextlib.suppress(RuntimeError):  # the loop has ended after an error
            self._loop.call_soon_threadsafe(setattr, self, "_asked_s", None)
        return 0.0

    async def run[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Return the result of a coroutine that runs in the thread."""
        return await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(work, self._loop))

    async def stop(self) -> None:
        """Cancel the remaining tasks, and end the thread."""
        self._loop.call_soon_threadsafe(self._loop.stop)
        await asyncio.wait([asyncio.wrap_future(self._ended)], timeout=STOP_WAIT_S)

    def _run_loop(self) -> None:
        with reporting_failure("serves the API"), asyncio.Runner(loop_factory=lambda: self._loop):
            self._loop.run_forever()
        self._ended.set_result(None)
