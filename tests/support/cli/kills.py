"""Commands that are killed in the middle."""

import itertools
import os
from collections.abc import Callable

_KILLED = 137


def run_until_killed(command: Callable[[], int], syncs: int) -> bool:
    """Run a command in a child that ends, without any cleanup, after so many syncs; return False if it made fewer."""
    pid = os.fork()
    if pid == 0:
        try:
            counter = itertools.count()
            os.fsync = lambda _descriptor: os._exit(_KILLED) if next(counter) == syncs else None
            command()
        finally:
            os._exit(0)
    return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]) == _KILLED
