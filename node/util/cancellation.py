"""Stops long work when the client has disconnected.

Only one thread runs Python at a time, and no thread can be stopped from outside. So work on many rows calls
``raise_if_cancelled`` between them.
"""

import threading
import time
from collections.abc import Callable, Iterable, Iterator
from typing import TypeVar

T = TypeVar("T")

SLICE_S = 0.002
"""After working for this many seconds, a thread sleeps, so that the event loop and Raft can run."""
PAUSE_S = 0.0002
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
    ends_s = 0.0
    is_brief = False


_thread = _ThreadState()
_NEVER = threading.Event()


def start_work(cancelled: threading.Event | None) -> None:
    """Let ``raise_if_cancelled`` raise in this thread once the event is set; None after the work."""
    _thread.cancelled = cancelled
    _thread.slice_began_s = time.perf_counter()
    _thread.ends_s = time.thread_time() + WORK_S_MAX


def run_briefly(work: Callable[[], T], limit_s: float) -> T:
    """Do work in an event loop. Raises ``NeedsThread`` between two rows after ``limit_s`` of processor time."""
    _thread.cancelled, _thread.is_brief = _NEVER, True
    _thread.slice_began_s, _thread.ends_s = time.perf_counter(), time.thread_time() + limit_s
    try:
        return work()
    finally:
        _thread.cancelled, _thread.is_brief = None, False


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
    if time.thread_time() > _thread.ends_s:
        raise NeedsThread if _thread.is_brief else TimeLimitExceeded
    # Sleeping releases the GIL at once; a waiting thread would otherwise have to force a switch.
    if not _thread.is_brief:
        time.sleep(PAUSE_S)
    _thread.slice_began_s = time.perf_counter()


def until_cancelled(rows: Iterable[T]) -> Iterator[T]:
    """Yield the rows, and call ``raise_if_cancelled`` between them."""
    check_at_s = 0.0
    for row in rows:
        # A check costs as much as the work on a simple row, so cheap rows share one.
        if time.perf_counter() >= check_at_s:
            raise_if_cancelled()
            check_at_s = time.perf_counter() + _CHECK_INTERVAL_S
        yield row
