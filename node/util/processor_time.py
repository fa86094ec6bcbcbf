"""Charges processor time to the account of the client for whom it is used.

The account is a context variable. So the tasks and threads that a request starts use the same one.
"""

import asyncio
import threading
import time
from collections.abc import Callable, Coroutine, Generator
from concurrent.futures import Future, ThreadPoolExecutor
from contextvars import ContextVar, copy_context
from typing import Any

from node.util.token_bucket import TokenBucket

_ACCOUNTS_MIN = 1_000


class TimeAccount:
    """An allowance of processor time that refills at the rate ``share``.

    Unused time accumulates for at most ``burst_s`` seconds. Any thread may use the account.
    """

    def __init__(self, share: float, burst_s: float) -> None:
        self._burst_s = burst_s
        self._bucket = TokenBucket(share, burst_s * share)
        self._lock = threading.Lock()

    def set_share(self, share: float) -> None:
        """Change the rate; a higher one shortens a wait at once."""
        self._bucket.rate, self._bucket.capacity = share, self._burst_s * share

    def charge(self, used_s: float, debt_s_max: float | None = None) -> None:
        """Count work that has ended. It may leave a debt."""
        with self._lock:
            now_s = time.monotonic()
            self._bucket.spend(used_s, now_s)
            if debt_s_max is not None:
                self._bucket.limit_debt(debt_s_max, now_s)

    def wait_s(self) -> float:
        """Return the seconds until it has no debt."""
        with self._lock:
            return self._bucket.wait_s(time.monotonic())

    def is_full(self) -> bool:
        """Return whether it is like a new account."""
        with self._lock:
            return self._bucket.is_full(time.monotonic())


class TimeAccounts:
    """An account for each client. Any thread may use it."""

    def __init__(self, burst_s: float) -> None:
        self._burst_s = burst_s
        self._accounts: dict[str, TimeAccount] = {}
        self._accounts_max = _ACCOUNTS_MIN
        self._lock = threading.Lock()

    def get(self, owner: str, share: float) -> TimeAccount:
        """Return the account of a client, with its present share."""
        with self._lock:
            if len(self._accounts) > self._accounts_max:
                # Forget the full accounts, such as those of revoked tokens.
                self._accounts = {name: kept for name, kept in self._accounts.items() if not kept.is_full()}
                self._accounts_max = _ACCOUNTS_MIN + 2 * len(self._accounts)
            if owner not in self._accounts:
                self._accounts[owner] = TimeAccount(share, self._burst_s)
            account = self._accounts[owner]
        account.set_share(share)
        return account


current_account: ContextVar[TimeAccount | None] = ContextVar("account", default=None)


class _RunningCall(threading.local):
    began_s = 0.0
    """The processor time of this thread from which ``call_charged`` counts."""


_call = _RunningCall()


def start_charging(account: TimeAccount) -> None:
    """Make an account the current one, from this moment of a task on."""
    current_account.set(account)
    _call.began_s = time.thread_time()


def call_charged[**P, T](work: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
    """Return the result of a call, and charge its time to the account that is current when it ends."""
    # Read this clock only when needed. It is a system call, in which a busy kernel often suspends the thread while it
    # has the interpreter lock.
    if current_account.get() is not None:
        _call.began_s = time.thread_time()
    try:
        return work(*args, **kwargs)
    finally:
        account = current_account.get()
        if account is not None:
            account.charge(time.thread_time() - _call.began_s)


def charge_all_work(loop: asyncio.AbstractEventLoop) -> None:
    """Charge each step of the future tasks of an event loop, and what they pass to ``asyncio.to_thread``."""
    loop.set_task_factory(_create_task)
    loop.set_default_executor(_ChargedThreads(thread_name_prefix="api-work"))


def _create_task(loop: asyncio.AbstractEventLoop, coroutine: Any, **options: Any) -> "asyncio.Task[Any]":
    return asyncio.Task(_ChargedCoroutine(coroutine), loop=loop, **options)


class _ChargedCoroutine(Coroutine[Any, Any, Any]):
    def __init__(self, coroutine: Coroutine[Any, Any, Any]) -> None:
        self._coroutine = coroutine

    def send(self, value: Any) -> Any:
        return call_charged(self._coroutine.send, value)

    def throw(self, *error: Any) -> Any:
        return call_charged(self._coroutine.throw, *error)

    def close(self) -> None:
        self._coroutine.close()

    def __await__(self) -> Generator[Any, None, Any]:
        return self._coroutine.__await__()

    def __getattr__(self, name: str) -> Any:
        # For example, anyio reads ``cr_frame`` to tell whether a task has started.
        return getattr(self._coroutine, name)


class _ChargedThreads(ThreadPoolExecutor):
    def submit[**P, T](self, work: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Future[T]:
        return super().submit(copy_context().run, lambda: call_charged(work, *args, **kwargs))
