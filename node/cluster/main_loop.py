"""Calls from the API's threads into the main event loop, to which the components belong."""

import asyncio
import threading
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from contextvars import copy_context
from functools import partial
from typing import Any

from node.cluster.proposal_batch import ProposalBatch
from node.util.processor_time import call_charged

_CALL_S_MAX = 60.0
"""A thread must not wait for ever for a loop that has stopped: the process could not end."""


class MainLoop:
    """Lets other threads run work in the main event loop.

    Create it in the thread of ``loop``. Without a loop, as for an API that has no thread, calls are direct.

    Probes wait while the main loop works. So pass only work that is short whatever the client has sent.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop | None = None) -> None:
        self._loop = loop
        self._thread_id = threading.get_ident()
        self._batch = ProposalBatch(target=loop)
        self._replies: dict[asyncio.AbstractEventLoop, ProposalBatch] = {}
        """By the event loop of the caller."""

    async def run[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Return the result of a coroutine that runs in the main loop. Cancelling the caller cancels it, too.

        Await this in the event loop of any thread. It raises whatever the coroutine raises.
        """
        if self._loop is None or threading.get_ident() == self._thread_id:
            return await work
        callers_loop = asyncio.get_running_loop()
        if callers_loop not in self._replies:
            self._replies[callers_loop] = ProposalBatch(quiet_turns=0, target=callers_loop)
        call = _Call(work, self._replies[callers_loop])
        # Proposals that arrive together must reach the main loop together, or each would get a turn of Raft.
        self._batch.add(call.start)
        try:
            result: T = await call.outcome
        except asyncio.CancelledError:
            self._batch.add(call.cancel)
            raise
        return result

    async def run_call[**P, T](self, work: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
        """Like ``call``, but awaitable, so that the caller's event loop is not blocked."""

        async def run() -> T:
            return work(*args, **kwargs)

        return await self.run(run())

    def call[**P, T](self, work: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
        """Return the result of a function that runs in the main loop. It blocks; any thread may call it."""
        if self._loop is None or threading.get_ident() == self._thread_id:
            return work(*args, **kwargs)
        outcome: Future[T] = Future()

        def run() -> None:
            try:
                outcome.set_result(call_charged(work, *args, **kwargs))
            except Exception as error:
                outcome.set_exception(error)

        self._loop.call_soon_threadsafe(run)
        return outcome.result(_CALL_S_MAX)


class _Call:
    """A coroutine in the main loop, and the future of its caller in another loop."""

    def __init__(self, work: Coroutine[Any, Any, Any], replies: ProposalBatch) -> None:
        self._work = work
        self._replies = replies
        self._context = copy_context()
        self._task: asyncio.Task[Any] | None = None
        self.outcome: asyncio.Future[Any] = asyncio.get_running_loop().create_future()

    def start(self) -> None:
        """Call it in the main loop, like ``cancel``."""
        self._task = asyncio.create_task(self._work, context=self._context)
        self._task.add_done_callback(self._send_back)

    def cancel(self) -> None:
        if self._task is not None:
            self._task.cancel()

    def _send_back(self, task: "asyncio.Task[Any]") -> None:
        self._task = None
        self._replies.add(partial(self._finish, task))

    def _finish(self, task: "asyncio.Task[Any]") -> None:
        error = None if task.cancelled() else task.exception()
        if self.outcome.done():  # the caller was cancelled
            return
        if task.cancelled():
            self.outcome.cancel()
        elif error is not None:
            self.outcome.set_exception(error)
        else:
            self.outcome.set_result(task.result())
