"""The event loop of a node's threads."""

import asyncio
from collections.abc import Callable
from contextvars import Context
from typing import Any

import uvloop

_TIMER_STEP_S = 0.001


class EventLoop(uvloop.Loop):
    """uvloop, with timers that round up as asyncio's do.

    uvloop rounds a delay to the nearest millisecond. Code that sleeps until a deadline 0.4 ms away would be called
    at once, again and again, and would get a handle without ``when``.
    """

    _margin_s = _TIMER_STEP_S / 2

    def call_later(  # type: ignore[override]
        self, delay: float, callback: Callable[..., object], *args: Any, context: Context | None = None
    ) -> asyncio.TimerHandle:
        if delay > 0:
            delay = max(delay + self._margin_s, _TIMER_STEP_S)
        return super().call_later(delay, callback, *args, context=context)

    def call_at(  # type: ignore[override]
        self, when: float, callback: Callable[..., object], *args: Any, context: Context | None = None
    ) -> asyncio.TimerHandle:
        delay_s = max(when - self.time(), _TIMER_STEP_S)
        return self.call_later(delay_s, callback, *args, context=context)


class RaftLoop(EventLoop):
    """The event loop of the Raft thread. Its timers are never early.

    The clock of uvloop counts whole milliseconds, so a timer can fire up to one too soon. A leader would then run a
    whole tick only to find that its heartbeat is not due yet.
    """

    _margin_s = 1.5 * _TIMER_STEP_S
