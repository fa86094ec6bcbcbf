"""Limits the number of requests of a kind that wait for a few threads, such as those that check passwords."""

from collections.abc import Awaitable, Callable

from node.api.http.holding import take_or_refuse
from node.api.http.worker_threads import JobQueue, WorkerThreads, wait_forever
from node.util.capacity import Capacity, Holder


class WorkerPool:
    """Runs jobs in the order of their arrival. Use it in one event loop."""

    def __init__(self, what: str, *, threads: int, jobs_max: int) -> None:
        """``what`` names the requests in refusals; ``jobs_max`` counts running and waiting ones."""
        self._capacity = Capacity(f"requests {what}", jobs_max)
        self._threads = WorkerThreads(threads)
        self._queue = JobQueue(what, threads)

    async def run[T](
        self,
        work: Callable[[], T],
        holder: Holder,
        wait_disconnected: Callable[[], Awaitable[object]] = wait_forever,
    ) -> T:
        """Wait for a free thread and do the work there. Raises ``Problem``, and what the work raises.

        When ``wait_disconnected`` returns, a waiting job is dropped, and a running one ends between two rows.
        """
        take_or_refuse(self._capacity, holder)
        try:
            return await self._threads.run(work, self._queue, wait_disconnected)
        finally:
            self._capacity.release(holder)

    def close(self) -> None:
        """Start no more jobs, and let running ones end between two rows."""
        self._threads.close()


def make_worker_pools() -> dict[str, WorkerPool]:
    """Return a pool for each kind of ``Compute``, so that none waits for another."""
    return {
        "past": WorkerPool("for history", threads=1, jobs_max=32),
        "metrics": WorkerPool("for metrics", threads=1, jobs_max=32),
        "oidc": WorkerPool("to log in", threads=4, jobs_max=16),
        "passwords": WorkerPool("to log in", threads=1, jobs_max=16),
    }
