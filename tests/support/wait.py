import threading
import time
from collections.abc import Callable
from typing import Any

_LONG_PAUSE_S = 0.15


def wait_until(
    condition: Callable[[], Any], what: str, timeout_s: float = 60.0, every_s: float = 0.02
) -> float:
    """Wait until the condition holds; return the seconds. Fails with ``what``.

    The pauses grow during a long wait: 50 requests for a status in each second would take a quarter of a processor.
    """
    start_s = time.monotonic()
    event = threading.Event()
    while not (value := condition()):
        waited_s = time.monotonic() - start_s
        assert waited_s < timeout_s, f"after {timeout_s} s still not: {what} (last value: {value!r})"
        event.wait(max(every_s, min(waited_s / 10, _LONG_PAUSE_S)))
    return time.monotonic() - start_s
