"""Divides the threads and the processor time of the API, so that one client cannot starve the others."""

import time
from collections.abc import Awaitable, Callable
from functools import partial
from math import ceil

from node.api.auth.authentication import OTHER_NODE
from node.api.http.http_types import Request
from node.api.http.problem_details import Problem
from node.api.http.routes import SHORT_BYTES_MAX
from node.api.http.worker_threads import JobQueue
from node.cluster.write_rates import BURST_S, processor_share
from node.state.shares import client_of, owner_of
from node.state.state import State
from node.util.cancellation import NeedsThread, run_briefly
from node.util.processor_time import TimeAccounts, current_account, start_charging
from node.util.shell import quote_word
from node.util.text import format_seconds

THREADS = 16
"""Only one thread runs Python at a time. There are more so that a short request need not wait for the long ones."""
THREADS_PER_CLIENT = 4
"""Threads that a client gets for reads, and again for writes.

A client that may not write everything gets one each.
"""
WAIT_S_MAX = 5.0
"""Maximum seconds that a request waits for its client's processor quota. If it needs longer, it is refused."""
QUICK_STEP_S = 0.01
"""Processor time of a step that may stay in the event loop. After twice as much, it starts again in a thread."""


class ClientTime:
    """The accounts of the clients that have a quota. Use it in one event loop."""

    def __init__(self) -> None:
        self._accounts = TimeAccounts(BURST_S)

    def admit(self, state: State, request: Request) -> None:
        """Charge the rest of the running task to the client of an authenticated request. Raises ``Problem``.

        Heartbeats and the requests of other nodes are free: without them, endpoints and nodes would seem to be down.
        """
        identity = request.identity
        if request.route.scope in (None, "heartbeat") or not identity.is_limited or identity == OTHER_NODE:
            return
        share = processor_share(state, identity.name)
        account = self._accounts.get(owner_of(identity.name), share)
        wait_s = account.wait_s()
        if wait_s > WAIT_S_MAX:
            client = client_of(identity.name)
            raise Problem(
                "too_many",
                f"{client} has exceeded its quota of {share:.0%} of a processor: "
                f"try again in {format_seconds(ceil(wait_s))}, or ask an administrator to raise it",
                f"qdns quota set --client {quote_word(client)} --writes-per-s NUMBER",
                headers={"Retry-After": str(ceil(wait_s))},
            )
        start_charging(account)


class QuickSteps:
    """Runs a step of a route in the API's event loop as long as it is measured to be quick.

    Switching threads costs as much as a small request. This shortcut is only for clients that may write
    everything, because others could make a route look quick and then block the loop on purpose.
    """

    def __init__(self) -> None:
        self._is_quick: dict[tuple[str, str, str], bool] = {}

    async def run[T](
        self,
        request: Request,
        step: str,
        work: Callable[[], T],
        in_thread: Callable[[Request, Callable[[], T]], Awaitable[T]],
    ) -> T:
        """Return the result of work that may be started twice. Raises what ``work`` and ``in_thread`` raise."""
        route = request.route
        account = current_account.get()
        is_trusted = route.scope is not None and not request.identity.has_small_budget
        # Forms show previews, which apply a command without any pause.
        if not is_trusted or route.is_form or len(request.body) > SHORT_BYTES_MAX:
            return await in_thread(request, work)
        key = route.method, route.pattern, step
        if self._is_quick.get(key) and (account is None or not account.wait_s()):
            warning_count = len(request.warnings)
            began_s = time.perf_counter()
            try:
                return run_briefly(work, 2 * QUICK_STEP_S)
            except NeedsThread:
                del request.warnings[warning_count:]
            finally:
                # Elapsed time is cheaper to read. If it is too long, the next run measures the processor time.
                self._is_quick[key] = time.perf_counter() - began_s < QUICK_STEP_S
        return await in_thread(request, partial(self._measure, key, work))

    def _measure[T](self, key: tuple[str, str, str], work: Callable[[], T]) -> T:
        began_s = time.thread_time()
        try:
            return work()
        finally:
            self._is_quick[key] = time.thread_time() - began_s < QUICK_STEP_S


def queue_of(request: Request) -> JobQueue:
    """Return the queue for the work of an admitted request. Writes and heartbeats never wait behind reads."""
    if request.route.scope is None:
        return JobQueue(request.holder, 1)
    identity = request.identity
    kind = "heartbeat" if request.route.scope == "heartbeat" else "write" if request.is_write else "read"
    threads = 1 if identity.has_small_budget and identity != OTHER_NODE else THREADS_PER_CLIENT
    return JobQueue((request.holder, kind), threads, current_account.get())
