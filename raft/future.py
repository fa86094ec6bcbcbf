"""RaftFuture, and the requests in flight: limits and deadlines.

``RaftFuture`` is like a future of ``concurrent.futures``, but without a lock and a condition of its own:
there may be ten thousand a second.

Every future gets exactly one outcome: when its entry is applied, when the entry is removed from the log,
when the leader changes, or at its deadline.
"""

import asyncio
import heapq
import threading
from collections.abc import Callable
from dataclasses import dataclass, field
from itertools import count
from typing import Final

import structlog

from raft.proposal import Committed, NotCommitted, Outcome, Unknown

logger = structlog.get_logger()

_LOCK: Final = threading.Lock()
"""One for all futures: it is held for two assignments, never during a callback."""


class RaftFuture:
    """The future outcome of a request; thread-safe."""

    __slots__ = ("_callbacks", "_outcome")

    def __init__(self) -> None:
        self._outcome: Outcome | None = None
        self._callbacks: list[Callable[[RaftFuture], object]] = []

    def done(self) -> bool:
        return self._outcome is not None

    def set_result(self, outcome: Outcome) -> None:
        """Set the outcome unless there is one already. Callbacks run in this thread."""
        with _LOCK:
            if self._outcome is not None:
                return
            self._outcome = outcome
        for callback in self._callbacks:
            self._call(callback)
        self._callbacks.clear()

    def result(self, timeout_s: float | None = None) -> Outcome:
        """Wait for the outcome and return it. Raises ``TimeoutError``."""
        if self._outcome is None:
            settled = threading.Event()
            self.add_done_callback(lambda _: settled.set())
            settled.wait(timeout_s)
        if self._outcome is None:
            raise TimeoutError("no outcome yet")
        return self._outcome

    def add_done_callback(self, callback: "Callable[[RaftFuture], object]") -> None:
        """Call this function with the future once there is an outcome: at once, in this thread, if there is one."""
        with _LOCK:
            if self._outcome is None:
                self._callbacks.append(callback)
                return
        self._call(callback)

    def _call(self, callback: "Callable[[RaftFuture], object]") -> None:
        """An error in a callback must not end the Raft thread."""
        try:
            callback(self)
        except Exception:
            logger.exception("outcome.callback_failed")


class RequestLimit:
    """Limits the number and the total size of requests in flight; thread-safe."""

    def __init__(self, requests_max: int, bytes_max: int) -> None:
        self._requests_max = requests_max
        self._bytes_max = bytes_max
        self._lock = threading.Lock()
        self._requests = 0
        self._bytes = 0

    def enter(self, future: RaftFuture, size: int) -> NotCommitted | None:
        """Count a request until it has an outcome, or return why it is refused."""
        with self._lock:
            if self._requests >= self._requests_max:
                return NotCommitted("busy", f"{self._requests} requests are already waiting")
            if self._bytes + size > self._bytes_max and self._requests:
                return NotCommitted("busy", f"{self._bytes} bytes of changes are already waiting")
            self._requests += 1
            self._bytes += size
        future.add_done_callback(lambda _: self._leave(size))
        return None

    def _leave(self, size: int) -> None:
        with self._lock:
            self._requests -= 1
            self._bytes -= size


_CLEAN_UP_FROM = 1_000


class RequestDeadlines:
    """Resolves requests at their deadline or at shutdown, with one timer. Used in the Raft thread only."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._due: list[tuple[float, int, RaftFuture, Outcome, Outcome]] = []
        """A heap. The second field is unique, so that the fields after it are never compared."""
        self._numbers = count()
        self._clean_up_at = _CLEAN_UP_FROM
        self._timer: asyncio.TimerHandle | None = None

    def add(self, future: RaftFuture, timeout_s: float, at_deadline: Outcome, at_end: Outcome) -> None:
        """Resolve the future as ``at_deadline`` after the timeout, or as ``at_end`` if the node stops earlier."""
        at_s = self._loop.time() + timeout_s
        heapq.heappush(self._due, (at_s, next(self._numbers), future, at_deadline, at_end))
        if len(self._due) >= self._clean_up_at:
            self._clean_up()
        if self._timer is None or at_s < self._timer.when():
            self._set_timer()

    def end(self) -> None:
        """Resolve all open requests: the node stops."""
        due = self._due
        self._due = []
        for _, _, future, _, at_end in due:
            future.set_result(at_end)
        self._set_timer()

    def _clean_up(self) -> None:
        self._due = [due for due in self._due if not due[2].done()]
        heapq.heapify(self._due)
        # Most requests end long before their deadline. Doubling the limit keeps the cost per request constant.
        self._clean_up_at = max(_CLEAN_UP_FROM, 2 * len(self._due))

    def _set_timer(self) -> None:
        """Set the timer to the earliest deadline that is still open."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        while self._due and self._due[0][2].done():
            heapq.heappop(self._due)
        if self._due:
            self._timer = self._loop.call_at(self._due[0][0], self._on_timer)

    def _on_timer(self) -> None:
        self._timer = None
        now_s = self._loop.time()
        try:
            while self._due and self._due[0][0] <= now_s:
                _, _, future, at_deadline, _ = heapq.heappop(self._due)
                future.set_result(at_deadline)
        finally:
            self._set_timer()


@dataclass(slots=True)
class PendingEntries:
    """Requests that wait for a log entry to be applied."""

    by_index: dict[int, list[tuple[int, RaftFuture]]] = field(default_factory=dict)
    """Term of the expected entry, and the future. Term 0 means a read, which any entry satisfies."""

    def add(self, index: int, term: int, future: RaftFuture) -> None:
        self.by_index.setdefault(index, []).append((term, future))

    def applied(self, index: int, term: int, result: object) -> None:
        """Resolve the requests that wait for this index."""
        for expected_term, future in self.by_index.pop(index, ()):
            if expected_term == term:
                future.set_result(Committed(index, result))
            elif expected_term == 0:
                future.set_result(Committed(index, None))
            else:
                future.set_result(NotCommitted("no-leader", "a new leader discarded the change"))

    def snapshot_installed(self, index: int) -> None:
        """Resolve the requests whose entries a snapshot replaced."""
        for passed in [awaited for awaited in self.by_index if awaited <= index]:
            for expected_term, future in self.by_index.pop(passed):
                if expected_term == 0:
                    future.set_result(Committed(passed, None))
                else:
                    future.set_result(Unknown("this node loaded a snapshot before the change was confirmed"))

    def truncate_from(self, index: int) -> None:
        """Entries from this index on were removed here. Another node may still hold and commit them."""
        self._end(index, Unknown("the leader changed before the change was confirmed"))

    def fail_all(self, detail: str) -> None:
        """Resolve all writes as ``Unknown``."""
        self._end(0, Unknown(detail))

    def _end(self, index: int, outcome: Outcome) -> None:
        """Resolve writes; reads continue to wait under any leader."""
        for later in [awaited for awaited in self.by_index if awaited >= index]:
            waiting = self.by_index.pop(later)
            for expected_term, future in waiting:
                if expected_term != 0:
                    future.set_result(outcome)
            left = [(expected_term, future) for expected_term, future in waiting if not future.done()]
            if left:
                self.by_index[later] = left
