"""A pytest plug-in: lets coverage.py see the threads that the program starts with ``_thread``.

coverage.py follows new threads with ``threading.settrace``, which only ``threading.Thread`` obeys. Without this
plug-in, code that runs in a worker thread, such as most handlers of the API, would seem untested.
"""

import _thread
import sys
import threading
from collections.abc import Callable

import pytest

_start_new_thread = _thread.start_new_thread


def pytest_configure(config: pytest.Config) -> None:
    """Change how threads start only if a tool traces them, so that other runs test the real thing."""
    if threading.gettrace() is not None:
        patch = pytest.MonkeyPatch()
        patch.setattr(_thread, "start_new_thread", _start_traced_thread)
        config.add_cleanup(patch.undo)


def _start_traced_thread(function: Callable[..., object], arguments: tuple[object, ...]) -> int:
    def run() -> None:
        sys.settrace(threading.gettrace())
        function(*arguments)

    return _start_new_thread(run, ())
