"""Gives DNS messages a fixed share of an event loop's time, and divides it fairly.

Messages wait in a queue for each flow (``node.dns.worker.backlog``). Each kind of message gets the same time, and so
does each flow of a kind. So during a flood, a message of another flow is the next one to be answered.
"""

import asyncio
import heapq
import time
from collections import Counter, deque
from collections.abc import Callable

from node.dns.worker.backlog import kind_of
from node.util.token_bucket import TokenBucket

SHARE = 0.25
"""The part of the main process's time for the messages that workers do not answer."""
BURST_S = 0.25
"""Maximum seconds of unused budget that accumulate while there is little traffic."""
TURN_S = 0.002
"""After this time, the event loop does its other work."""
WAIVED_S = 0.005
"""An ordinary dynamic update is planned within this time. The most expensive one takes 20 times as long."""
_LONG_JOB_S = 0.02
_CHARGE_S_MAX = 0.05
"""Maximum charge for one message, so that a garbage collection or a paused machine does not block the rest."""

Clock = Callable[[], float]
Job = Callable[[], None]


class TimeBudget:
    """Seconds of work that grow back at the rate ``share``, up to ``BURST_S``."""

    def __init__(self, share: float, clock_s: Clock = time.monotonic) -> None:
        self._bucket = TokenBucket(share, BURST_S)
        self._clock_s = clock_s

    def charge(self, spent_s: float) -> None:
        """Count work that has just ended."""
        spent_s = min(spent_s, _CHARGE_S_MAX)
        now_s = self._clock_s()
        self._bucket.spend(spent_s, now_s - spent_s)  # the bucket has gained tokens during the work
        # Some work cannot wait for the budget, such as reading from the workers. Its debt must not outlast a flood.
        self._bucket.limit_debt(_CHARGE_S_MAX, now_s)

    def is_low(self) -> bool:
        """Say whether more than half of the saved time is spent."""
        return self._bucket.left(self._clock_s()) < BURST_S / 2

    def wait_s(self) -> float:
        """Return the seconds until more work may start; 0 if it may start now."""
        return self._bucket.wait_s(self._clock_s())


class TimeShare:
    """Runs jobs in the event loop, within a ``TimeBudget`` (start-time fair queueing).

    It counts elapsed time, not processor time: that is how long probes and writes wait.
    """

    def __init__(self, share: float = SHARE, clock_s: Clock = time.monotonic) -> None:
        self.clock_s = clock_s
        self.budget = TimeBudget(share, clock_s)
        self.waiting = 0
        """Number of jobs in all queues."""
        self.shed = 0
        """Number of messages that the callers did not answer for lack of time."""
        self.is_working = False
        """Jobs will run in the next turn of the event loop; they do not wait for the budget."""
        self._queues: dict[int, deque[Job]] = {}
        self._waiting_by_kind: Counter[int] = Counter()
        self._order: list[tuple[float, int]] = []
        """A heap of the flows in ``_queues``, by the time that they have used."""
        self._used_s = 0.0
        """The time that the flow of the latest job had used; new flows start there."""
        self._flows_by_kind: Counter[int] = Counter()
        self._extra_s = 0.0
        self._is_scheduled = False

    def submit(self, flow: int, job: Job) -> None:
        """Run a job in a later turn of the event loop. The caller limits the number of its jobs."""
        if flow not in self._queues:
            self._queues[flow] = deque()
            self._flows_by_kind[kind_of(flow)] += 1
            heapq.heappush(self._order, (self._used_s, flow))
        self._queues[flow].append(job)
        self.waiting += 1
        self._waiting_by_kind[kind_of(flow)] += 1
        if not self._is_scheduled:
            self._schedule()

    def has_place(self, flow: int, places: int) -> bool:
        """Say whether a flow has fewer jobs than its kind has ``places`` left, as in ``Backlog.admit``."""
        waiting = len(self._queues.get(flow, ()))
        return not waiting or waiting + self._waiting_by_kind[kind_of(flow)] < places

    def add_cost(self, seconds: float) -> None:
        """Charge the running job for work that it causes later or elsewhere."""
        self._extra_s += seconds

    def waive_cost(self) -> None:
        """Charge the running job only for its time beyond ``WAIVED_S``."""
        self._extra_s = -WAIVED_S

    def _schedule(self, rest_s: float = 0.0) -> None:
        self._is_scheduled = True
        loop = asyncio.get_running_loop()
        if wait_s := max(rest_s, self.budget.wait_s()):
            loop.call_later(max(wait_s, TURN_S), self._run_turn)
        else:
            self.is_working = True
            loop.call_soon(self._run_turn)

    def _run_turn(self) -> None:
        ends_at_s = self.clock_s() + TURN_S
        try:
            while self.waiting and self.clock_s() < ends_at_s and not self.budget.wait_s():
                self._run_next()
        finally:
            self._is_scheduled = self.is_working = False
            if self.waiting:
                # A probe and its vote take about ten turns of the loop. They must not meet a long job in each.
                overrun_s = min(self.clock_s() - ends_at_s, _CHARGE_S_MAX)
                self._schedule(overrun_s if overrun_s > _LONG_JOB_S else 0.0)

    def _run_next(self) -> None:
        # An empty flow stays until its turn comes. Else a client that sends one expensive query after the other
        # would be new each time, and always be first.
        self._used_s, flow = heapq.heappop(self._order)
        queue = self._queues[flow]
        kind = kind_of(flow)
        if not queue:
            del self._queues[flow]
            self._flows_by_kind[kind] -= 1
            return
        self.waiting -= 1
        self._waiting_by_kind[kind] -= 1
        began_s = self.clock_s()
        self._extra_s = 0.0
        try:
            queue.popleft()()
        finally:
            elapsed_s = min(self.clock_s() - began_s, _CHARGE_S_MAX)
            self.budget.charge(max(0.0, elapsed_s + self._extra_s))
            # With 100 flows of one kind, the time of each counts 100 times: together they get as much as one.
            used_s = (elapsed_s + max(0.0, self._extra_s)) * self._flows_by_kind[kind]
            heapq.heappush(self._order, (self._used_s + used_s, flow))
