"""Calls that may never return, such as a write to a disk that hangs or the lookup of a host name.

A pool of threads does not suit them. A few such calls fill it, and then a push waits behind a file that nobody needs.
Its threads also keep the process from ending.
"""

import _thread
import asyncio
import atexit
import contextlib
import contextvars
import errno
import socket
import threading
import time
import weakref
from collections import Counter
from collections.abc import Awaitable, Callable
from concurrent.futures import Future
from functools import partial
from itertools import groupby
from operator import itemgetter
from queue import SimpleQueue

from node.util.host_lookup import find_addresses

ABANDONED_MAX = 8
"""Maximum number of threads for one subject that still run although their callers have given up."""
STOP_WAIT_S = 3.0
"""Seconds for which a stopping node waits for a file that is not essential."""
QUEUE_BYTES_MAX = 1024 * 1024
EXIT_WAIT_S = 2.0
"""Seconds for which a process that ends waits for a ``WriteQueue``."""
_START_POLL_S = 0.01
_BATCH_BYTES = 64 * 1024
_PAUSE_S = 0.005
"""A ``WriteQueue`` pauses after a write, so that a busy node does not switch threads for each line."""

_abandoned: Counter[object] = Counter()
_abandoned_lock = threading.Lock()


def start_thread(work: Callable[[], object]) -> None:
    """Run ``work`` in a new daemon thread. Raises ``RuntimeError`` at a limit of threads or memory.

    ``threading.Thread.start`` never returns if the new thread has no memory for its first call. That would stop
    an event loop for good, even after a short lack of memory.
    """
    starting = threading.Lock()
    starting.acquire()
    call = partial(work)
    # Only the thread keeps ``call``, so the reference ends when the thread does.
    held_call = weakref.ref(call)
    _thread.start_new_thread(_begin, (starting, call))
    del call
    while not starting.acquire(timeout=_START_POLL_S):
        if held_call() is None and starting.locked():
            raise RuntimeError("can't start new thread")


def _begin(starting: _thread.LockType, call: Callable[[], object]) -> None:
    starting.release()
    call()


async def run_in_own_thread[T](
    subject: object, call: Callable[[], T], discard: Callable[[T], object] = lambda _: None
) -> T:
    """Return the result of a call that runs at once, in a new thread.

    ``subject`` is what the call may wait for, such as a path or a host name. Raises ``TimeoutError`` if
    ``ABANDONED_MAX`` earlier calls are still waiting for the same subject. If the caller was cancelled, the
    result is passed to ``discard``.
    """
    if _abandoned[subject] >= ABANDONED_MAX:
        raise TimeoutError(errno.ETIMEDOUT, "earlier attempts still hang")
    outcome: Future[T] = Future()
    outcome.set_running_or_notify_cancel()

    def run() -> None:
        try:
            outcome.set_result(call())
        except Exception as error:
            outcome.set_exception(error)

    def forget(_: object) -> None:
        _count_abandoned(subject, -1)
        if outcome.exception() is None:
            discard(outcome.result())

    work = partial(contextvars.copy_context().run, run)
    try:
        start_thread(work)
    except RuntimeError:  # at a limit of threads or memory, those of the pool still exist
        asyncio.get_running_loop().run_in_executor(None, work)
    try:
        return await asyncio.wrap_future(outcome)
    except asyncio.CancelledError:
        _count_abandoned(subject, 1)
        outcome.add_done_callback(forget)
        raise


async def run_in_own_loop[T](subject: object, call: Callable[[], Awaitable[T]]) -> T:
    """Run a coroutine in its own thread and event loop, and return its result.

    This is for coroutines that compute for a long time between their awaits. If the caller is cancelled, the
    coroutine is cancelled at its next await. See ``run_in_own_thread`` for ``subject``.
    """
    cancellation: Future[None] = Future()

    async def run() -> T:
        task = asyncio.ensure_future(call())

        def cancel(_: object) -> None:
            with contextlib.suppress(RuntimeError):  # the loop may be closed already
                task.get_loop().call_soon_threadsafe(task.cancel)

        cancellation.add_done_callback(cancel)
        try:
            return await task
        except asyncio.CancelledError:
            raise TimeoutError from None  # the thread must end with a result

    try:
        return await run_in_own_thread(subject, lambda: asyncio.run(run()))
    except asyncio.CancelledError:
        cancellation.set_result(None)
        raise


def _count_abandoned(subject: object, change: int) -> None:
    with _abandoned_lock:
        _abandoned[subject] += change
        if not _abandoned[subject]:
            del _abandoned[subject]


async def look_up_host(host: str, kind: socket.SocketKind) -> list[tuple[socket.AddressFamily, str]]:
    """Return the addresses of a host name from the machine's resolver. Raises ``OSError`` and ``UnicodeError``.

    The event loop's own ``getaddrinfo`` has two threads for the whole process.
    """
    rows = await run_in_own_thread(host, partial(find_addresses, host, None, kind))
    return [(family, str(address[0])) for family, _, _, _, address in rows]


Write = Callable[[list[bytes]], int]
"""A function that writes messages, waits as long as that takes, and returns how many it could not write."""


class WriteQueue:
    """Writes messages in order, in a thread. Any thread may add one, and never waits."""

    def __init__(self) -> None:
        self.dropped = 0
        """Number of messages that did not fit into the queue, or could not be written."""
        self._messages: SimpleQueue[tuple[Write, bytes]] = SimpleQueue()
        self._bytes = 0
        """Size of the messages that wait or are being written."""
        self._writing_since_s: float | None = None
        self._lock = threading.RLock()  # the garbage collector may log a warning while this thread has it
        self._has_thread = False
        atexit.register(self.flush)

    def add(self, write: Write, message: bytes) -> None:
        """Queue a message, or drop it if ``QUEUE_BYTES_MAX`` are waiting.

        Consecutive messages with the same ``write`` are written in one call.
        """
        with self._lock:
            if self._bytes >= QUEUE_BYTES_MAX:
                self.dropped += 1
                return
            self._bytes += len(message)
            self._messages.put((write, message))
            if not self._has_thread:
                self._has_thread = True  # first, in case the garbage collector logs meanwhile
                try:
                    start_thread(self._run)
                except RuntimeError, MemoryError:  # the next message tries again
                    self._has_thread = False

    def blocked_s(self) -> float:
        """Return the seconds that the running write has taken; 0 if there is none."""
        since_s = self._writing_since_s
        return 0.0 if since_s is None else time.monotonic() - since_s

    def flush(self) -> None:
        """Wait until all is written, for at most ``EXIT_WAIT_S``. This happens by itself when the interpreter ends."""
        with self._lock:
            # The last lines may say that no thread is available. Then the caller has to write, however long that takes.
            while not self._has_thread and not self._messages.empty():
                self._write_batch()
        until_s = time.monotonic() + EXIT_WAIT_S
        while self._bytes and time.monotonic() < until_s:
            time.sleep(_PAUSE_S)

    def _run(self) -> None:
        while True:
            with contextlib.suppress(MemoryError):
                self._write_batch()
            if self._bytes < _BATCH_BYTES:
                time.sleep(_PAUSE_S)

    def _write_batch(self) -> None:
        batch = [self._messages.get()]
        size = len(batch[0][1])
        written = 0
        try:
            while size < _BATCH_BYTES and not self._messages.empty():
                batch.append(self._messages.get())
                size += len(batch[-1][1])
            self._writing_since_s = time.monotonic()
            for write, neighbours in groupby(batch, key=itemgetter(0)):
                messages = [message for _, message in neighbours]
                written += len(messages) - write(messages)
        finally:
            self._writing_since_s = None
            with self._lock:
                self._bytes -= size
                self.dropped += len(batch) - written
