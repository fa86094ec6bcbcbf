"""Shows on standard error how far a benchmark is. Its results go to standard output."""

import contextlib
import sys
import threading
import time
from collections.abc import Iterable, Iterator

PERIOD_S = 10.0
_steps: dict[object, str] = {}
"""The present step of each running loop, the outermost first."""


def counted[T](items: Iterable[T], noun: str) -> Iterator[T]:
    """Yield the items, while the progress says ``round 2 of 5``, or ``row updates (2 of 5)`` for texts."""
    listed = list(items)
    key = object()
    try:
        for number, item in enumerate(listed, 1):
            position = f"{number} of {len(listed)}"
            _steps[key] = f"{noun} {item} ({position})" if isinstance(item, str) else f"{noun} {position}"
            yield item
    finally:
        _steps.pop(key, None)


@contextlib.contextmanager
def reporting(benchmark: str) -> Iterator[None]:
    """Print the time and the present steps every ``PERIOD_S`` seconds, which is too rare to disturb a measurement."""
    began_s = time.monotonic()
    ended = threading.Event()

    def report() -> None:
        while not ended.wait(PERIOD_S):
            parts = [f"{time.monotonic() - began_s:.0f} s", *_steps.copy().values()]
            print(f"bench {benchmark}: {', '.join(parts)}", file=sys.stderr, flush=True)

    thread = threading.Thread(target=report, name="progress", daemon=True)
    thread.start()
    try:
        yield
    finally:
        ended.set()
        thread.join()
