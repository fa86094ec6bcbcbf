"""Time limits of probes that do not blame an endpoint for a busy node."""

import asyncio
from types import TracebackType

_TICK_S = 0.025
_LAG_SHARE_MIN = 0.1
"""Share of the timeout by which the event loop may lag without an extension."""
_LAG_SHARE_MAX = 0.8
"""Share of the time for which the event loop may be blocked before the node counts as too busy to check."""


class DeadlineExpired(TimeoutError):
    """A ``Deadline`` of ``timeout_s`` seconds has passed."""

    def __init__(self, timeout_s: float) -> None:
        super().__init__()
        self.timeout_s = timeout_s


class NodeTooBusy(TimeoutError):
    """The event loop was blocked most of the time, so the timeout does not count."""


class LoopLag:
    """Measures with a timer how long the event loop was blocked while probes run."""

    def __init__(self) -> None:
        self._users = 0
        self._lost_s = 0.0
        self._due_s = 0.0
        self._timer: asyncio.TimerHandle | None = None

    def begin(self) -> None:
        """Measure until ``end`` has been called as often as ``begin``."""
        self._users += 1
        if self._users == 1:
            self._arm()

    def end(self) -> None:
        self._users -= 1
        if self._users == 0 and self._timer is not None:
            self._timer.cancel()

    def lost_s(self) -> float:
        """Return the total blocked time in seconds; only differences are meaningful."""
        return self._lost_s + max(0.0, asyncio.get_running_loop().time() - self._due_s)

    def _tick(self) -> None:
        self._lost_s = self.lost_s()
        self._arm()

    def _arm(self) -> None:
        loop = asyncio.get_running_loop()
        self._due_s = loop.time() + _TICK_S
        self._timer = loop.call_at(self._due_s, self._tick)


class Deadline:
    """Ends the task's block with ``DeadlineExpired`` after ``timeout_s``.

    While the event loop is blocked, responses wait in the sockets. So the deadline is extended once by the time
    for which the loop was blocked, but by at most ``timeout_s``. If the loop is blocked for most of the
    extension too, the block ends with ``NodeTooBusy``.
    """

    def __init__(self, timeout_s: float, lag: LoopLag | None = None) -> None:
        self._timeout_s = timeout_s
        self._lag = lag or LoopLag()
        self._loop = asyncio.get_running_loop()
        self._task: asyncio.Task[object] | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._since_s = 0.0
        self._lost_before_s = 0.0
        self._was_extended = False
        self._has_expired = False
        self._is_starved = False

    async def __aenter__(self) -> None:
        self._task = asyncio.current_task()
        self._lag.begin()
        self._arm(self._timeout_s)

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        assert self._task is not None
        self.lift()
        self._lag.end()
        # As in asyncio.timeout: if somebody else has cancelled the task, too, their cancellation goes on.
        if self._has_expired and self._task.uncancel() == 0 and kind is asyncio.CancelledError:
            raise (NodeTooBusy() if self._is_starved else DeadlineExpired(self._timeout_s)) from error

    def lift(self) -> None:
        """Let the rest of the block run without this limit."""
        assert self._timer is not None
        self._timer.cancel()

    def _arm(self, seconds: float) -> None:
        self._since_s, self._lost_before_s = self._loop.time(), self._lag.lost_s()
        self._timer = self._loop.call_at(self._since_s + seconds, self._expire)

    def _expire(self) -> None:
        assert self._task is not None
        lost_s = self._lag.lost_s() - self._lost_before_s
        if not self._was_extended and lost_s > _LAG_SHARE_MIN * self._timeout_s:
            self._was_extended = True
            self._arm(min(lost_s, self._timeout_s))
            return
        self._has_expired = True
        self._is_starved = lost_s > _LAG_SHARE_MAX * (self._loop.time() - self._since_s)
        self._task.cancel()
