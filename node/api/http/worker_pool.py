"""Runs long requests in a few threads.

More threads would slow down the event loop. Waiting requests use no thread, and leave the queue when their client disconnects.
"""

import asyncio
import threading
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from typing import Any, TypeVar

from node.api.http.holding import take_or_refuse
from node.api.http.problem_details import Problem
from node.util.cancellation import WORK_S_MAX, RequestCancelled, TimeLimitExceeded, start_work
from node.util.capacity import Capacity, Holder

T = TypeVar("T")


async def wait_forever() -> None:
    """Wait until cancelled."""
    await asyncio.get_running_loop().create_future()


@dataclass(slots=True, eq=False)
class _Job:
    """A running or waiting request."""

    work: Callable[[], Any]
    holder: Holder
    cancelled: threading.Event = field(default_factory=threading.Event)
    has_started: bool = False

    def run(self) -> Any:
        """Do the work in this thread. Raises what the work raises, and ``RequestCancelled``."""
        start_work(self.cancelled)
        try:
            return self.work()
        finally:
            start_work(None)


class WorkerPool:
    """Runs jobs in the order of their arrival. Use it in one event loop."""

    def __init__(self, what: str, *, threads: int, jobs_max: int) -> None:
        """``what`` names the requests in refusals; ``jobs_max`` counts running and waiting ones."""
        self._capacity = Capacity(f"requests {what}", jobs_max)
        self._threads = ThreadPoolExecutor(threads, "api-jobs")
        self._free = asyncio.Semaphore(threads)
        self._tasks: dict[asyncio.Task[Any], _Job] = {}
        self._closed = False

    async def run(
        self,
        work: Callable[[], T],
        holder: Holder,
        wait_disconnected: Callable[[], Awaitable[object]] = wait_forever,
    ) -> T:
        """Wait for a free thread and do the work there. Raises ``Problem``, and what the work raises.

        When ``wait_disconnected`` returns, a waiting job is dropped, and a running one ends between two rows.
        """
        if self._closed:
            raise _stopping_problem()
        take_or_refuse(self._capacity, holder)
        job = _Job(work, holder)
        task = asyncio.create_task(self._run_job(job))
        self._tasks[task] = job
        task.add_done_callback(self._job_ended)
        disconnected = asyncio.ensure_future(wait_disconnected())
        try:
            await asyncio.wait((task, disconnected), return_when=asyncio.FIRST_COMPLETED)
        finally:
            disconnected.cancel()
            _cancel(task, job)
        result: T = self._result(task)
        return result

    def close(self) -> None:
        """Start no more jobs, and let running ones end between two rows."""
        self._closed = True
        for task, job in self._tasks.items():
            _cancel(task, job)
        self._threads.shutdown(wait=False)

    async def _run_job(self, job: _Job) -> Any:
        async with self._free:
            job.has_started = True
            return await asyncio.get_running_loop().run_in_executor(self._threads, job.run)

    def _job_ended(self, task: "asyncio.Task[Any]") -> None:
        job = self._tasks.pop(task)
        self._capacity.release(job.holder)
        if not task.cancelled():
            task.exception()  # retrieved, so that asyncio does not log it

    def _result(self, task: "asyncio.Task[Any]") -> Any:
        if self._closed and (not task.done() or task.cancelled()):
            raise _stopping_problem()
        if not task.done() or task.cancelled():
            raise Problem("stopped", "the client disconnected")
        try:
            return task.result()
        except RequestCancelled:
            raise _stopping_problem() from None
        except TimeLimitExceeded:
            detail = f"this takes more than {WORK_S_MAX:.0f} s of processor time, which is the limit"
            raise Problem("too_large", detail, "split the request") from None


def make_worker_pools() -> dict[str, WorkerPool]:
    """Return a pool for each kind of ``Compute``, so that none waits for another."""
    return {
        "rows": WorkerPool("that read a lot of data", threads=2, jobs_max=64),
        "past": WorkerPool("for history", threads=1, jobs_max=32),
        "bodies": WorkerPool("with a large body", threads=2, jobs_max=256),
        "metrics": WorkerPool("for metrics", threads=1, jobs_max=32),
        "oidc": WorkerPool("to log in", threads=4, jobs_max=16),
        "passwords": WorkerPool("to log in", threads=1, jobs_max=16),
    }


def _cancel(task: "asyncio.Task[Any]", job: _Job) -> None:
    """Drop a waiting job, or let a running one end."""
    job.cancelled.set()
    # The task of a running job is not cancelled: it must hold its place in the pool until its thread is really
    # free.
    if not job.has_started:
        task.cancel()


def _stopping_problem() -> Problem:
    return Problem("stopped", "this node is stopping", "ask another node")
