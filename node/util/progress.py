"""A line on standard error that shows the progress of long work."""

import itertools
import os
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager

import click

from node.util.text import one_line

DELAY_S = 1.0
"""Seconds before the progress line appears."""
REFRESH_S = 0.1
_SPINNER = "-\\|/"
_ERASE_LINE = "\r\x1b[K"
_USUAL_COLUMNS = 80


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
    progress = WorkProgress(activity)
    ended = threading.Event()
    if not sys.stderr.isatty() or os.environ.get("TERM") == "dumb":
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

    for frame in itertools.cycle(_SPINNER):
        detail = f": {progress.detail}" if progress.detail else ""
        elapsed_s = int(time.monotonic() - started_s)
        # A line that wraps could not be erased.
        width = (os.get_terminal_size(sys.stderr.fileno()).columns or _USUAL_COLUMNS) - 1
        line = one_line(f"{frame} {progress.activity}{detail} ({elapsed_s} s)", width)
        click.echo(_ERASE_LINE + line, err=True, nl=False)
        if ended.wait(REFRESH_S):
            break
    click.echo(_ERASE_LINE, err=True, nl=False)
