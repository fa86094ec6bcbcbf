"""Stops long work when the client has disconnected, and makes it give way to urgent work.

Only one thread runs Python at a time, and no thread can be stopped from outside. So work on many rows calls
``raise_if_cancelled`` between them.
"""

import threading
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from math import inf

SLICE_S = 0.002
"""After working for this many seconds, a thread sleeps, so that the event loop and Raft can run."""
PAUSE_S = 0.0002
URGENT_PAUSES_MAX = 25
"""Maximum number of extra pauses while another thread has urgent work.

Each pause lasts ``SLICE_S``. Because of this limit, a request slows down but never stands still.
"""
_CHECK_INTERVAL_S = 0.0002
WORK_S_MAX = 30.0
"""Processor time that one request may use."""


class RequestCancelled(Exception):
    """The client has disconnected, or the node stops."""


class TimeLimitExceeded(Exception):
    """The work has used more processor time than one request may."""


class NeedsThread(BaseException):
    """Work in ``run_briefly`` takes long. It is no ``Exception``, so that handlers cannot mistake it for an error."""


class _ThreadState(threading.local):
    cancelled: threading.Event | None = None
    slice_began_s = 0.0
    pause_s = PAUSE_S
    gives_way = True
    ends_s = 0.0
    """The deadline, by ``time.perf_counter`` for brief work and otherwise by ``time.thread_time``."""
    is_brief = False


_thread = _ThreadState()
_NEVER = threading.Event()
_urgent_threads: set[int] = set()


@contextmanager
def urgent_work() -> Iterator[None]:
    """Let the work of requests pause during the block.

    Threads take equal turns. Beside four busy requests, a log entry would take five times as long to apply, and
    votes would have to wait for it.
    """
    thread_id = threading.get_ident()
    _urgent_threads.add(thread_id)
    try:
        yield
    finally:
        _urgent_threads.discard(thread_id)


def start_work(cancelled: threading.Event | None, pause_s: float = PAUSE_S) -> None:
    """Let ``raise_if_cancelled`` raise in this thread once the event is set. With None, it only pauses.

    The thread sleeps for ``pause_s`` seconds after each ``SLICE_S`` of work.
    """
    _thread.cancelled = cancelled or _NEVER
    _thread.pause_s = pause_s
    _thread.gives_way = True
    _thread.slice_began_s = time.perf_counter()
    _thread.ends_s = inf if cancelled is None else time.thread_time() + WORK_S_MAX


def lift_time_limit() -> None:
    """Let the running work of this thread take longer than ``WORK_S_MAX``."""
    _thread.ends_s = inf


def keep_pace() -> None:
    """Let the running work of this thread go on beside ``urgent_work``, as it is needed just then."""
    _thread.gives_way = False


def run_briefly[T](work: Callable[[], T], seconds: float) -> T:
    """Do work in an event loop. Raises ``NeedsThread`` between two rows once these seconds have elapsed."""
    _thread.cancelled = _NEVER
    _thread.is_brief = True
    _thread.slice_began_s = time.perf_counter()
    _thread.ends_s = _thread.slice_began_s + seconds
    try:
        return work()
    finally:
        _thread.cancelled = None
        _thread.is_brief = False


def require_thread() -> None:
    """Raise ``NeedsThread`` in ``run_briefly``. Call it before waiting for another thread's work."""
    if _thread.is_brief:
        raise NeedsThread


def raise_if_cancelled() -> None:
    """Let other threads run if this one has worked for some time; does nothing outside the work of a request.

    Raises ``RequestCancelled`` and ``TimeLimitExceeded``.
    """
    if _thread.cancelled is None:
        return
    if _thread.cancelled.is_set():
        raise RequestCancelled
    if time.perf_counter() - _thread.slice_began_s < SLICE_S:
        return
    if _thread.is_brief:
        if time.perf_counter() > _thread.ends_s:
            raise NeedsThread
        return
    if time.thread_time() > _thread.ends_s:
        raise TimeLimitExceeded
    if not _thread.gives_way:
        _thread.slice_began_s = time.perf_counter()
        return
    # Sleeping releases the GIL at once; a waiting thread would otherwise have to force a switch.
    time.sleep(_thread.pause_s)
    for _ in range(URGENT_PAUSES_MAX):
        if not _urgent_threads:
            break
        time.sleep(SLICE_S)
    _thread.slice_began_s = time.perf_counter()


def until_cancelled[T](rows: Iterable[T]) -> Iterator[T]:
    """Yield the rows, and call ``raise_if_cancelled`` between them."""
    check_at_s = 0.0
    for row in rows:
        # A check costs as much as the work on a simple row, so cheap rows share one.
        if time.perf_counter() >= check_at_s:
            raise_if_cancelled()
            check_at_s = time.perf_counter() + _CHECK_INTERVAL_S
        yield row
