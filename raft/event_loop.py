"""The event loop of a node's threads."""

import asyncio
from collections.abc import Callable
from contextvars import Context
from typing import Any

import uvloop

_TIMER_STEP_S = 0.001


class EventLoop(uvloop.Loop):
    """The event loop of the Raft thread and of the main thread: uvloop, with timers that round up as asyncio's do.

    uvloop rounds a delay to the nearest millisecond. Code that sleeps until a deadline 0.4 ms away would be called
    at once, again and again, and would get a handle without ``when``.
    """

    def call_later(  # type: ignore[override]
        self, delay: float, callback: Callable[..., object], *args: Any, context: Context | None = None
    ) -> asyncio.TimerHandle:
        if delay > 0:
            delay = max(delay + _TIMER_STEP_S / 2, _TIMER_STEP_S)
        return super().call_later(delay, callback, *args, context=context)

    def call_at(  # type: ignore[override]
        self, when: float, callback: Callable[..., object], *args: Any, context: Context | None = None
    ) -> asyncio.TimerHandle:
        delay_s = max(when - self.time(), _TIMER_STEP_S)
        return self.call_later(delay_s, callback, *args, context=context)
