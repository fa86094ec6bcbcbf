"""Background work whose failure must not go unnoticed.

asyncio keeps the exception of a task until somebody awaits it. Nobody awaits a task that runs as long as the
node, so its exception would stay hidden.
"""

import asyncio
import contextlib
import os
from collections.abc import Coroutine, Iterator
from typing import Any, NoReturn, TypeGuard

import structlog

from node.util.faults import Fault, faults
from node.util.log_output import log_queue
from raft.errors import EXIT_TRY_AGAIN

logger = structlog.get_logger()


def exit_at_once() -> NoReturn:
    """End the process with ``EXIT_TRY_AGAIN``, from any thread.

    An orderly shutdown needs memory, and could hang. To the UDP workers, the immediate exit looks like a crash,
    so they keep answering queries.
    """
    try:
        log_queue.flush()
    finally:
        os._exit(EXIT_TRY_AGAIN)


@contextlib.contextmanager
def exiting_without_memory(event: str) -> Iterator[None]:
    """If the block lacks memory, log ``event`` and end the process. Any other exception passes."""
    try:
        yield
    except Exception as error:
        _exit_if_out_of_memory(event, error)
        raise


def _exit_if_out_of_memory(event: str, error: BaseException | None) -> None:
    # A thread needs memory for its stack.
    lacks_thread = isinstance(error, RuntimeError) and "start new thread" in str(error)
    if isinstance(error, MemoryError) or lacks_thread:
        with contextlib.suppress(Exception):  # logging needs memory
            logger.error(event, detail="out of memory", exc_info=error)
        exit_at_once()


@contextlib.contextmanager
def reporting_failure(purpose: str) -> Iterator[None]:
    """Turn an exception that ends a task or thread into a critical problem, which lasts until a restart.

    ``purpose`` completes "the task that ...", for example "renews signatures".
    """
    try:
        yield
    except Exception as error:
        _exit_if_out_of_memory("task.failed", error)
        logger.exception("task.failed", purpose=purpose)
        text = f"the task that {purpose} has stopped after an internal error; see the log and restart the node"
        faults.begin(Fault("task_failed", "critical", text), purpose)


def start_task(work: Coroutine[Any, Any, None], purpose: str) -> "asyncio.Task[None]":
    """Start a task that runs within ``reporting_failure``; awaiting it raises nothing but ``CancelledError``."""

    async def run() -> None:
        with reporting_failure(purpose):
            await work

    task = asyncio.get_running_loop().create_task(run(), name=purpose)
    task.add_done_callback(lambda _: work.close())  # a task that is cancelled at once never awaits it
    return task


def is_pending(task: "asyncio.Future[Any] | None") -> TypeGuard["asyncio.Future[Any]"]:
    """Return whether a task has been created and has not ended yet."""
    return task is not None and not task.done()


def log_loop_error(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    """Exception handler of the event loop: log the errors of callbacks and short tasks as internal errors."""
    error = context.get("exception")
    _exit_if_out_of_memory("callback.failed", error)
    if error is None or isinstance(error, OSError):  # clients cause these, for example by a reset
        loop.default_exception_handler(context)
    else:
        logger.error("callback.failed", detail=context.get("message", ""), exc_info=error)
