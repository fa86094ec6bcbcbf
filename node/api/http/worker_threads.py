"""Runs the work of requests in threads, so that the event loop of the API serves others meanwhile.

A job that waits uses no thread, and leaves the queue when its client disconnects.
"""

import asyncio
import contextlib
import threading
import weakref
from collections import Counter, deque
from collections.abc import Awaitable, Callable, Hashable
from contextvars import copy_context
from functools import partial
from queue import SimpleQueue
from typing import Any, NamedTuple

from node.api.http.problem_details import Problem
from node.util.cancellation import WORK_S_MAX, RequestCancelled, TimeLimitExceeded, start_work
from node.util.processor_time import TimeAccount, call_charged
from node.util.text import format_seconds
from node.util.threads import start_thread

QUICK_S = 0.003
"""Maximum seconds that the event loop blocks while waiting for a job.

Most jobs finish within this time, and blocking costs far less than waking the loop later.
"""
_ACCOUNT_POLL_S = 0.05


async def wait_forever() -> None:
    """Wait until cancelled."""
    await asyncio.get_running_loop().create_future()


class JobQueue(NamedTuple):
    """Names jobs that start in the order of their arrival, such as the reads of one client."""

    key: Hashable
    threads_max: int
    account: TimeAccount | None = None
    """No job starts while this account has exceeded its processor time."""


class _Job:
    """A running or waiting call."""

    def __init__(self, work: Callable[[], Any], queue: JobQueue, cancelled: threading.Event | None) -> None:
        self.queue = queue
        self.cancelled = cancelled
        self.has_started = False
        self.running = threading.Lock()
        """Locked until the work has ended."""
        self.running.acquire()
        self.on_end: Callable[[], object] | None = None
        self.ended: asyncio.Future[None] | None = None
        """Set only for a job that did not finish quickly."""
        self._work = work
        self._context = copy_context()
        self._result: Any = None
        self._error: BaseException | None = None

    def run(self) -> None:
        start_work(self.cancelled)
        try:
            self._result = self._context.run(call_charged, self._work)
        except BaseException as error:
            self._error = error
        self.running.release()
        if (on_end := self.on_end) is not None:
            on_end()

    def result(self) -> Any:
        # The traceback refers to this job. In such a cycle, a large body would stay until a garbage collection.
        error = self._error
        self._error = None
        try:
            if error is not None:
                raise error
            return self._result
        except RequestCancelled:
            raise stopping_problem() from None
        except TimeLimitExceeded:
            detail = f"this takes more than {format_seconds(round(WORK_S_MAX))} of processor time, which is the limit"
            raise Problem("too_large", detail, "split the request") from None
        finally:
            del error


class _Threads:
    """Threads that are started when needed. ``ThreadPoolExecutor`` costs several locks for each job."""

    def __init__(self) -> None:
        self._jobs: SimpleQueue[_Job | None] = SimpleQueue()
        self._count = 0
        self.close = weakref.finalize(self, self._jobs.put, None)
        """Ends the threads after their jobs."""

    def submit(self, job: _Job, running_count: int) -> None:
        """Run a job beside ``running_count`` others. Raises ``RuntimeError`` at a limit of threads."""
        if self._count <= running_count:
            start_thread(partial(_run_jobs, self._jobs))
            self._count += 1
        self._jobs.put(job)


def _run_jobs(jobs: "SimpleQueue[_Job | None]") -> None:
    while (job := jobs.get()) is not None:
        job.run()
        del job  # its result must not stay in memory until the next one
    jobs.put(None)  # for the next thread


class WorkerThreads:
    """Gives its threads to the queues in turn. Use it in one event loop."""

    def __init__(self, count: int, *, can_cancel: bool = True) -> None:
        """Without ``can_cancel``, a job that has started is never ended by ``raise_if_cancelled``."""
        self._count = count
        self._can_cancel = can_cancel
        self._threads = _Threads()
        self._running: set[_Job] = set()
        self._running_counts: Counter[Hashable] = Counter()
        self._waiting: dict[Hashable, deque[_Job]] = {}
        """By the key of their queue; the queue whose turn is next comes first."""
        self._timer: asyncio.TimerHandle | None = None
        self._closed = False

    async def run[T](
        self,
        work: Callable[[], T],
        queue: JobQueue,
        wait_disconnected: Callable[[], Awaitable[object]] = wait_forever,
    ) -> T:
        """Do the work in a thread when it is its turn. Raises ``Problem``, and what the work raises.

        When ``wait_disconnected`` returns, a waiting job is dropped, and a running one ends between two rows.
        """
        if self._closed:
            raise stopping_problem()
        job = _Job(work, queue, threading.Event() if self._can_cancel else None)
        if queue.key in self._waiting or not self._may_start(queue):
            self._waiting.setdefault(queue.key, deque()).append(job)
            self._poll_accounts()
            await self._wait(job, wait_disconnected)
        else:
            self._start(job)
            if job.running.acquire(timeout=QUICK_S):
                self._end(job)
            else:
                self._watch(job)
                await self._wait(job, wait_disconnected)
        result: T = job.result()
        return result

    def close(self) -> None:
        """Start no more jobs, and let running ones end between two rows."""
        self._closed = True
        for job in [*self._running, *(job for jobs in self._waiting.values() for job in jobs)]:
            self._cancel(job)
        self._threads.close()

    async def _wait(self, job: _Job, wait_disconnected: Callable[[], Awaitable[object]]) -> None:
        job.ended = asyncio.get_running_loop().create_future()
        disconnected = asyncio.ensure_future(wait_disconnected())
        try:
            await asyncio.wait((job.ended, disconnected), return_when=asyncio.FIRST_COMPLETED)
        finally:
            disconnected.cancel()
            if not job.ended.done():
                self._cancel(job)
        if not job.has_started or not job.ended.done():
            raise stopping_problem() if self._closed else Problem("stopped", "the client disconnected")

    def _cancel(self, job: _Job) -> None:
        """Drop a waiting job. A running one keeps its place until its thread is really free."""
        if job.cancelled is not None:
            job.cancelled.set()
        if not job.has_started:
            self._dequeue(job)
            assert job.ended is not None
            job.ended.set_result(None)

    def _dequeue(self, job: _Job) -> None:
        """Remove a job from its queue, and move that queue to the end of the rotation."""
        jobs = self._waiting.pop(job.queue.key)
        jobs.remove(job)
        if jobs:
            self._waiting[job.queue.key] = jobs

    def _may_start(self, queue: JobQueue) -> bool:
        if len(self._running) >= self._count or self._running_counts[queue.key] >= queue.threads_max:
            return False
        return queue.account is None or not queue.account.wait_s()

    def _start(self, job: _Job) -> None:
        self._threads.submit(job, len(self._running))
        job.has_started = True
        self._running.add(job)
        self._running_counts[job.queue.key] += 1

    def _watch(self, job: _Job) -> None:
        """Call ``_end`` in a later turn of the event loop when a running job has ended."""
        loop = asyncio.get_running_loop()

        def end_in_loop() -> None:
            with contextlib.suppress(RuntimeError):  # the event loop was closed meanwhile
                loop.call_soon_threadsafe(self._end, job)

        job.on_end = end_in_loop
        if not job.running.locked():  # it may have ended before it could see ``on_end``
            end_in_loop()

    def _end(self, job: _Job) -> None:
        if job not in self._running:
            return
        job.on_end = None
        self._running.remove(job)
        self._running_counts[job.queue.key] -= 1
        if not self._running_counts[job.queue.key]:
            del self._running_counts[job.queue.key]
        if job.ended is not None:
            job.ended.set_result(None)
        self._start_waiting()

    def _start_waiting(self) -> None:
        for jobs in list(self._waiting.values()):
            while jobs and self._may_start(jobs[0].queue):
                job = jobs[0]
                self._start(job)
                self._dequeue(job)
                self._watch(job)
        self._poll_accounts()

    def _poll_accounts(self) -> None:
        """Retry the waiting jobs soon, because an account does not signal when it has processor time again."""

        def poll() -> None:
            self._timer = None
            self._start_waiting()

        if self._waiting and self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(_ACCOUNT_POLL_S, poll)


def stopping_problem() -> Problem:
    """Return the problem of a request that this node does not serve any more."""
    return Problem("stopped", "this node is stopping", "ask another node")
