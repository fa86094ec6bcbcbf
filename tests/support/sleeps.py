"""Stand in for the pauses of code under test."""

import threading
import time
from collections.abc import Callable

import pytest


def replace_sleep(monkeypatch: pytest.MonkeyPatch, pause: Callable[[float], object]) -> None:
    """Make ``time.sleep`` call ``pause`` in this thread.

    All modules share ``time.sleep``. Other threads keep the real one: a thread of an earlier test must not get
    the KeyboardInterrupt that ends this test's loop.
    """
    test_thread = threading.current_thread()
    sleep = time.sleep

    def sleep_by_thread(seconds: float) -> None:
        # A module that is first imported during the test may keep this function, as in "pause=time.sleep".
        is_test_running = time.sleep is sleep_by_thread
        if is_test_running and threading.current_thread() is test_thread:
            pause(seconds)
        else:
            sleep(seconds)

    monkeypatch.setattr(time, "sleep", sleep_by_thread)
