"""A line on standard error that shows the progress of long work."""

import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager

from node.util.text import one_line

DELAY_S = 1.0
"""Seconds before the progress line appears. Shorter work avoids the cost of importing rich."""
REFRESH_S = 0.1


class WorkProgress:
    """The state of the work. The worker changes it, and another thread draws it."""

    def __init__(self, activity: str) -> None:
        self.activity = activity
        self.detail = ""
        """How far the work is, such as ``3 of 20 zones``."""
        self._bytes = 0

    def add_bytes(self, count: int) -> None:
        """Count transferred bytes, and show their sum as the detail."""
        self._bytes += count
        self.detail = f"{self._bytes / 1e6:.1f} MB"


@contextmanager
def show_progress(activity: str) -> Iterator[WorkProgress]:
    """Show a spinner, the activity and the elapsed time while the block runs, if standard error is a terminal.

    The line is erased at the end. The block should print nothing.
    """
    progress, ended = WorkProgress(activity), threading.Event()
    if not sys.stderr.isatty():
        yield progress
        return
    thread = threading.Thread(target=_draw, args=(progress, ended), name="progress", daemon=True)
    thread.start()
    try:
        yield progress
    finally:
        ended.set()
        thread.join()


def _draw(progress: WorkProgress, ended: threading.Event) -> None:
    started_s = time.monotonic()
    if ended.wait(DELAY_S):
        return
    from rich.console import Console  # noqa: PLC0415
    from rich.live import Live  # noqa: PLC0415
    from rich.spinner import Spinner  # noqa: PLC0415
    from rich.text import Text  # noqa: PLC0415

    console = Console(stderr=True)
    spinner = Spinner("line" if console.options.ascii_only else "dots")
    # Standard output may carry a backup, so rich must not redirect it.
    with Live(
        spinner,
        console=console,
        transient=True,
        auto_refresh=False,
        redirect_stdout=False,
        redirect_stderr=False,
    ) as live:
        while not ended.is_set():
            detail = f": {progress.detail}" if progress.detail else ""
            elapsed_s = int(time.monotonic() - started_s)
            spinner.update(text=Text(one_line(f"{progress.activity}{detail} ({elapsed_s} s)")))
            live.refresh()
            ended.wait(REFRESH_S)
