"""End the main process if its event loop hangs.

Raft has its own thread, so such a node stays connected, and the leader does not tell its UDP workers that they are
behind. They would give old answers for good. systemd and Kubernetes restart the node, but Docker only calls it
unhealthy, and a node in the background has no supervisor at all.
"""

import sys
import threading
import time
import traceback

import structlog

from node.util.tasks import exit_at_once
from node.util.text import format_seconds
from node.util.threads import start_thread
from node.util.timers import next_period

logger = structlog.get_logger()

ROUND_S = 5.0
SILENT_ROUNDS_MAX = 6
"""Together 30 seconds, like the watchdog of systemd."""


class HangWatch:
    """Counts rounds, not seconds: a process that was frozen as a whole, as with a paused machine, does not hang."""

    def __init__(self) -> None:
        self._silent_rounds = 0
        self._has_ended = threading.Event()

    async def run(self) -> None:
        """Watch the running event loop, until cancelled."""
        loop_thread = threading.get_ident()
        start_thread(lambda: self._watch(loop_thread))
        try:
            while True:
                self._silent_rounds = 0
                await next_period(ROUND_S)
        finally:
            self._has_ended.set()

    def _watch(self, loop_thread: int) -> None:
        while not self._has_ended.is_set():
            if self._silent_rounds > SILENT_ROUNDS_MAX:
                _exit_with_stack(loop_thread)
            time.sleep(ROUND_S)  # with an old C library, ``Event.wait`` lasts longer if the clock is set back
            self._silent_rounds += 1


def _exit_with_stack(loop_thread: int) -> None:
    try:
        frame = sys._current_frames()[loop_thread]  # noqa: SLF001  # documented, in spite of its name
        # The source files are not read, because their disk may be what hangs.
        calls = [f"{call.f_code.co_qualname}:{line}" for call, line in traceback.walk_stack(frame)]
        silent = format_seconds(SILENT_ROUNDS_MAX * ROUND_S)
        detail = f"the main loop has hung for {silent}, so the node exits; please report this bug"
        logger.error("node.hung", detail=detail, calls=calls)
    finally:
        exit_at_once()
