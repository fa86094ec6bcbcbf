"""Repeat a command when events arrive."""

import shutil
import threading
import time
from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from node.cli.errors import ExitCode, Failure
from node.cli.output import Printer
from node.cli.times import clock, utc_now

if TYPE_CHECKING:
    from node.cli.client import Client

RECONNECT_S = 2.0
SETTLE_S = 0.1
"""Seconds to wait after an event, so that a burst of events causes one refresh."""
_ID = b"id: "


class EventFollower:
    """Follows ``/v1/events`` of any node in a daemon thread."""

    def __init__(self, client: "Client") -> None:
        self._client = client
        self._changed = threading.Event()
        self._closed = threading.Event()
        self._last = ""
        self.is_connected = False
        threading.Thread(target=self._follow, name="events", daemon=True).start()

    def wait(self, seconds: float) -> None:
        """Return after the next event or the given time."""
        if self._changed.wait(seconds):
            time.sleep(SETTLE_S)
            self._changed.clear()

    def close(self) -> None:
        """Let the thread end with its present connection."""
        self._closed.set()

    def _follow(self) -> None:
        while not self._closed.is_set():
            try:
                for line in self._client.lines("/v1/events", self._last):
                    self.is_connected = True
                    self._note_event(line)
            except Failure:
                pass
            self.is_connected = False
            self._closed.wait(RECONNECT_S)

    def _note_event(self, line: bytes) -> None:
        if line.startswith(_ID):
            self._last = line.removeprefix(_ID).decode("ascii", "ignore")
            self._changed.set()


_HOME = "\x1b[H"
_CLEAR = "\x1b[2J"
_CLEAR_BELOW = "\x1b[J"
_CLEAR_REST = "\x1b[K"


def watch[T](
    out: Printer,
    interval_s: float,
    fetch: Callable[[], T],
    show: Callable[[T, Printer], None],
    parts: Callable[[T], Mapping[str, str]],
    events: "EventFollower | None" = None,
) -> None:
    """Show a value every ``interval_s`` and after each event, until interrupted. Unreachable nodes are retried."""
    is_redrawn = out.terminal.is_terminal and out.is_for_people
    before: dict[str, str] = {}
    if is_redrawn:
        out.write(_CLEAR)
    while True:
        value, failure = _try_fetch(fetch)
        if is_redrawn:
            _redraw(out, value, failure, show)
        else:
            before = _print_changes(out, value, failure, parts, before)
        out.flush()
        if events is not None and events.is_connected:
            events.wait(interval_s)
        else:
            time.sleep(interval_s)


def _try_fetch(fetch: Callable[[], Any]) -> tuple[Any, Failure | None]:
    try:
        return fetch(), None
    except Failure as failure:
        if failure.code not in (ExitCode.UNREACHABLE, ExitCode.NO_QUORUM):
            raise
        return None, failure


def _redraw(out: Printer, value: Any, failure: Failure | None, show: Callable[[Any, Printer], None]) -> None:
    """Replace the previous screen without flicker."""
    lines: list[str] = []
    page = replace(out, write=lambda text: lines.extend(text.split("\n")))
    if failure is not None:
        for line in failure.render().split("\n"):
            page.line(line)
    else:
        show(value, page)
    # More lines than the screen has would scroll it, and the next drawing would start in the wrong place.
    rows = shutil.get_terminal_size().lines - 1
    if len(lines) > rows:
        lines[rows - 1 :] = [f"({len(lines) - rows + 1} more lines)"]
    out.write(_HOME + "\n".join(line + _CLEAR_REST for line in lines) + _CLEAR_BELOW)


def _print_changes(
    out: Printer,
    value: Any,
    failure: Failure | None,
    parts: Callable[[Any], Mapping[str, str]],
    before: dict[str, str],
) -> dict[str, str]:
    """Print the parts that changed; return the current ones."""
    moment = utc_now()
    # After a failure the other parts are kept, or an outage would report all of them as gone.
    current = dict(parts(value)) if failure is None else before | {"cluster": failure.message}
    for key in dict.fromkeys((*before, *current)):
        if before.get(key) == current.get(key):
            continue
        if out.is_for_people:
            out.line(f"{clock(moment)}  {key}  {current.get(key, 'gone')}")
        else:
            out.item({"at": moment, "about": key, "is": current.get(key)})
    return current
