"""A pytest plug-in: a test that hangs fails, its fixtures clean up, and the other tests run.

pytest-timeout decides how long a test may take, but its own two ways of ending one do not suffice. An event loop logs
the exception of the method ``signal`` and continues, and the method ``thread`` exits without any clean-up. Neither
limits the clean-up of a test that has failed.
"""

import faulthandler
import os
import signal
import sys
import threading
import time
from collections.abc import Generator
from dataclasses import dataclass

import pytest
import pytest_timeout

CLEAN_UP_S = 60.0
"""Seconds for the clean-up after the limit. If that hangs, too, it is interrupted at this interval."""
_INTERRUPTIONS_MAX = 5


class TimeLimitExceeded(pytest.fail.Exception, SystemExit):
    """A failure of a test. It is also a ``SystemExit``, because event loops pass that on to their caller."""


@dataclass
class _Limit:
    duration_s: float
    deadline_s: float
    is_exceeded: bool = False


_LIMIT = pytest.StashKey[_Limit]()
_ANY_TEST_HUNG = pytest.StashKey[bool]()
_STDERR = pytest.StashKey[int]()


def has_exceeded_limit(item: pytest.Item) -> bool:
    return _LIMIT in item.stash and item.stash[_LIMIT].is_exceeded


def pytest_configure(config: pytest.Config) -> None:
    config.stash[_STDERR] = os.dup(2)  # during a test, pytest captures the original


def _exit_after(config: pytest.Config, delay_s: float) -> None:
    """Set the last resort, for a hang that no exception ends, as in C code: print all stacks and exit with 1."""
    if not pytest_timeout.is_debugging():
        faulthandler.dump_traceback_later(delay_s, exit=True, file=config.stash[_STDERR])


def pytest_timeout_set_timer(item: pytest.Item, settings: pytest_timeout.Settings) -> bool:
    item.stash[_LIMIT] = _Limit(settings.timeout, deadline_s=time.monotonic() + settings.timeout)
    return True  # pytest-timeout starts no timer of its own


@pytest.hookimpl(wrapper=True)
def _limit_phase(item: pytest.Item) -> Generator[None]:
    """Run the timer during the setup, call or teardown of a test. Between them, an exception would end pytest."""
    limit = item.stash.get(_LIMIT, None)
    if limit is None:
        return (yield)
    message = f"the test exceeded its time limit of {limit.duration_s:g} seconds"
    was_interrupted = False

    def interrupt(_signal: int, _frame: object) -> None:
        nonlocal was_interrupted
        if pytest_timeout.is_debugging():
            return
        was_interrupted = True
        limit.is_exceeded = True
        item.config.stash[_ANY_TEST_HUNG] = True
        pytest_timeout.dump_stacks(item.config.get_terminal_writer())
        raise TimeLimitExceeded(message)

    remaining_s = limit.deadline_s - time.monotonic()
    if remaining_s <= 0:
        remaining_s = CLEAN_UP_S
    signal.signal(signal.SIGALRM, interrupt)
    signal.setitimer(signal.ITIMER_REAL, remaining_s, CLEAN_UP_S)
    _exit_after(item.config, remaining_s + _INTERRUPTIONS_MAX * CLEAN_UP_S)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        faulthandler.cancel_dump_traceback_later()
    if was_interrupted:  # the code under test has caught the exception, as the main function of qdns does
        raise TimeLimitExceeded(message)


pytest_runtest_setup = _limit_phase
pytest_runtest_call = _limit_phase
pytest_runtest_teardown = _limit_phase


@pytest.hookimpl(trylast=True)
def pytest_unconfigure(config: pytest.Config) -> None:
    """At its exit, Python waits for the threads that tests have left, which may never end."""
    if config.stash.get(_ANY_TEST_HUNG, False):  # its threads could even start further nodes
        sys.stdout.flush()
        os._exit(pytest.ExitCode.TESTS_FAILED)
    threading._register_atexit(_exit_after, config, CLEAN_UP_S)  # the module atexit runs only after that wait
