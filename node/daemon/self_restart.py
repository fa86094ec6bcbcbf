"""Replaces a main process that lacks memory or has lost its Raft thread, while its UDP workers keep answering.

There is no orderly shutdown, because that needs memory, and could hang. To the workers it looks like a crash,
and the next process applies every entry from its beginning. Only the log gets a limited time to write lost
files.
"""

import asyncio
import contextlib
import os
import signal
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import NoReturn

import structlog

from node.dns.server.component import WORKERS_DIRECTORY
from node.dns.worker.process import kill_workers
from node.util.faults import INTERNAL_ERROR_S, Fault, faults
from node.util.log_output import log_queue
from raft.errors import EXIT_TRY_AGAIN

logger = structlog.get_logger()

MARK_NAME = "restarted"
"""An empty file in the data directory, which tells the next process why it was started."""
PAUSE_S = 10.0
"""Minimum seconds that a failing process lives, so that repeated restarts do not occupy a processor."""
SAVING_S = 10.0
"""Maximum wait for the log to write lost files: memory may have the only copy of the data."""
_POLL_S = 0.1
_REAP_INTERVAL_S = 5.0
_STOP_SIGNALS = (signal.SIGTERM, signal.SIGINT)


class SelfRestart:
    """Create it before this process starts any other.

    With ``runs_again`` the process runs its own command again, as a container would end with its first process. Without
    it, the process exits and leaves the start to systemd, which holds its listening sockets.
    """

    def __init__(self, data_dir: Path | None, *, runs_again: bool) -> None:
        self._data_dir = data_dir
        self._mark = None if data_dir is None else data_dir / MARK_NAME
        self._runs_again = runs_again
        self._started_s = time.monotonic()
        self._once = threading.Lock()
        self._follows_failure = self._mark is not None and os.path.exists(self._mark)  # noqa: PTH110 - it never raises
        self._former_children = _children() if self._follows_failure else []
        self._has_stop_signal = False
        self.is_stopping = False
        """Set when the node has begun to stop: a failure then only ends it."""
        self.save_files: Callable[[float], None] = lambda _timeout_s: None
        """Set once the log runs."""

    def handle_stop_signals(self, stop: Callable[[], None]) -> None:
        """Call ``stop`` in the running event loop after SIGTERM or SIGINT, also for one sent during the restart."""

        def note_signal(*_: object) -> None:
            self._has_stop_signal = True

        for number in _STOP_SIGNALS:
            asyncio.get_running_loop().add_signal_handler(number, stop)
            # The loop learns of signals from a pipe. This handler runs even while ``restart`` holds the loop up.
            signal.signal(number, note_signal)
            signal.siginterrupt(number, False)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, _STOP_SIGNALS)

    def restart(self) -> NoReturn:
        """Restart the process, from any thread. The process ends even if every step fails for lack of memory."""
        self._once.acquire()
        try:
            with contextlib.suppress(Exception):
                if self._mark is not None:
                    self._mark.touch(0o600)
            with contextlib.suppress(Exception):
                logger.error("node.restarting", detail="out of memory, or an internal error in the Raft thread")
            while time.monotonic() < self._started_s + PAUSE_S and not self._must_end():
                time.sleep(_POLL_S)
            with contextlib.suppress(Exception):
                self.save_files(SAVING_S)
            with contextlib.suppress(Exception):
                log_queue.flush()
            if self._runs_again and not self._must_end():
                # The mask outlasts exec. Without it, a stop would kill the new process and leave the workers running.
                signal.pthread_sigmask(signal.SIG_BLOCK, _STOP_SIGNALS)
                os.execv(sys.executable, [sys.executable, *sys.orig_argv[1:]])  # noqa: S606 - our own command
            if self._has_stop_signal and self._data_dir is not None:
                kill_workers(self._data_dir / WORKERS_DIRECTORY)
        finally:
            os._exit(EXIT_TRY_AGAIN)

    def _must_end(self) -> bool:
        return self.is_stopping or self._has_stop_signal

    async def follow_up(self) -> None:
        """Report the restart that led to this process, and collect the children of the former one as they end."""
        if self._mark is None or not self._follows_failure:
            return
        text = (
            "it has restarted after a lack of memory or an internal error; "
            'see the lines before "node.restarting" in its log, and check its memory limit'
        )
        faults.begin(Fault("node_restarted", "warning", text), for_s=INTERNAL_ERROR_S)
        with contextlib.suppress(OSError):
            await asyncio.to_thread(self._mark.unlink)
        while self._former_children:
            self._former_children = [pid for pid in self._former_children if not _collect(pid)]
            await asyncio.sleep(_REAP_INTERVAL_S)


def _children() -> list[int]:
    try:
        return [int(pid) for pid in Path(f"/proc/self/task/{os.getpid()}/children").read_text().split()]
    except OSError:
        return []


def _collect(pid: int) -> bool:
    """Return whether a child has ended."""
    try:
        return os.waitpid(pid, os.WNOHANG)[0] != 0
    except ChildProcessError:
        return True
