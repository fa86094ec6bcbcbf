"""Runs long requests in a few threads.

More threads would slow down the event loop. Waiting requests use no thread, and leave the queue when their client disconnects.
"""

import asyncio
import threading
from collections import Counter
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from typing import Any, TypeVar

from node.api.http.problem_details import Problem
from node.util.cancellation import WORK_S_MAX, RequestCancelled, TimeLimitExceeded, start_work

# These limits count running and waiting requests; further ones get status 503.
ROW_JOBS_MAX = 64
PAST_JOBS_MAX = 16
T = TypeVar("T")


async def wait_forever() -> None:
    """Wait until cancelled."""
    await asyncio.get_running_loop().create_future()


@dataclass(slots=True, eq=False)
class _Job:
    """A running or waiting request."""

    work: Callable[[], Any]
    client: str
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

    def __init__(self, what: str, *, threads: int, jobs_max: int, jobs_per_client_max: int) -> None:
        """``what`` names the requests in refusals; at most ``jobs_per_client_max`` of them are of one client's address."""
        self._what = what
        self._jobs_max, self._jobs_per_client_max = jobs_max, jobs_per_client_max
        self._threads = ThreadPoolExecutor(threads, "api-jobs")
        self._free = asyncio.Semaphore(threads)
        self._job_counts: Counter[str] = Counter()
        self._tasks: dict[asyncio.Task[Any], _Job] = {}
        self._closed = False

    async def run(
        self,
        work: Callable[[], T],
        client: str = "",
        wait_disconnected: Callable[[], Awaitable[object]] = wait_forever,
    ) -> T:
        """Wait for a free thread and do the work there. Raises ``Problem``, and what the work raises.

        When ``wait_disconnected`` returns, a waiting job is dropped, and a running one ends between two rows.
        """
        self._require_capacity(client)
        job = _Job(work, client)
        self._job_counts[client] += 1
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

    def _require_capacity(self, client: str) -> None:
        if self._closed:
            raise _stopping_problem()
        if self._job_counts.total() >= self._jobs_max:
            detail = f"{self._jobs_max} requests {self._what} are already running, which is the limit"
            raise Problem("busy", detail, "try again, or ask another node")
        if self._job_counts[client] >= self._jobs_per_client_max:
            detail = f"{self._jobs_per_client_max} requests {self._what} are already running for {client}, "
            raise Problem(
                "busy", f"{detail}which is the limit for one address", "wait until they have finished"
            )

    async def _run_job(self, job: _Job) -> Any:
        async with self._free:
            job.has_started = True
            return await asyncio.get_running_loop().run_in_executor(self._threads, job.run)

    def _job_ended(self, task: "asyncio.Task[Any]") -> None:
        job = self._tasks.pop(task)
        self._job_counts[job.client] -= 1
        if not self._job_counts[job.client]:
            del self._job_counts[job.client]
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
        "rows": WorkerPool("that read a lot of data", threads=2, jobs_max=ROW_JOBS_MAX, jobs_per_client_max=16),
        "past": WorkerPool("for history", threads=1, jobs_max=PAST_JOBS_MAX, jobs_per_client_max=8),
        "bodies": WorkerPool("with a large body", threads=2, jobs_max=256, jobs_per_client_max=128),
        "metrics": WorkerPool("for metrics", threads=1, jobs_max=16, jobs_per_client_max=8),
        "oidc": WorkerPool("to log in", threads=4, jobs_max=16, jobs_per_client_max=4),
        "passwords": WorkerPool("to log in", threads=1, jobs_max=16, jobs_per_client_max=4),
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
