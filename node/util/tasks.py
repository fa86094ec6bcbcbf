"""Background work whose failure must not go unnoticed.

asyncio keeps the exception of a task until somebody awaits it. For a task that runs as long as the node, that is never.
"""

import asyncio
import contextlib
from collections.abc import Callable, Coroutine, Iterator
from typing import Any

import structlog

from node.util.faults import Fault, faults

logger = structlog.get_logger()

out_of_memory_handlers: list[Callable[[], object]] = []
"""Called in any thread when a task or callback has ended for lack of memory. The node restarts then."""


def is_out_of_memory(error: BaseException | None) -> bool:
    """Return whether an error comes from a lack of memory; a thread needs some for its stack."""
    return isinstance(error, MemoryError) or (
        isinstance(error, RuntimeError) and "start new thread" in str(error)
    )


def _notify_if_out_of_memory(error: BaseException | None) -> None:
    if is_out_of_memory(error):
        for handler in out_of_memory_handlers:
            handler()


@contextlib.contextmanager
def reporting_failure(purpose: str) -> Iterator[None]:
    """Turn an exception that ends a task or thread into a critical problem, which lasts until a restart.

    ``purpose`` completes "the task that ...", for example "renews signatures".
    """
    try:
        yield
    except Exception as error:
        _notify_if_out_of_memory(error)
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


def log_loop_error(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    """Exception handler of the event loop: log the errors of callbacks and short tasks as internal errors."""
    error = context.get("exception")
    _notify_if_out_of_memory(error)
    if error is None or isinstance(error, OSError):  # clients cause these, for example by a reset
        loop.default_exception_handler(context)
    else:
        logger.error("callback.failed", detail=context.get("message", ""), exc_info=error)
