"""Imports the modules of a part of the node when it is configured, instead of at its first use.

An update of the system replaces Python's library under the running node. A module that is imported only for the first
alert, months later, may not fit those that are loaded.
"""

import contextlib
import importlib
import sys
from functools import partial

from node.util.threads import start_thread


def preload(*modules: str) -> None:
    """Begin to import the modules in a thread, because a large library would stop the event loop."""
    missing = [name for name in modules if name not in sys.modules]
    if missing:
        with contextlib.suppress(RuntimeError):  # without a thread, the first use imports them
            start_thread(partial(_import_all, missing))


def _import_all(modules: list[str]) -> None:
    for name in modules:
        with contextlib.suppress(Exception):  # the first use fails too, and reports it
            importlib.import_module(name)
