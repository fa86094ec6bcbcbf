"""Writes a line to the node's log for each committed change."""

import asyncio
from collections.abc import Iterable

import structlog

from node.state.state import Event
from node.state.texts.events import event_text
from node.util import logs

logger = structlog.get_logger()

_DEBUG_EVENTS = frozenset({"vote.cast", "vote.withdrawn"})
_WARNING_EVENTS = frozenset(
    {
        "service.down",
        "service.fail_open_started",
        "push.failed",
        "push.partially_failed",
        "node.votes_cleared",
    }
)


LOG_PAUSE_S = 0.1
"""After a line in the log, changes of zones are gathered for this long: a line for each write costs too much."""


def are_zone_changes(events: Iterable[Event]) -> bool:
    """Return whether these events say nothing but that records have changed."""
    return all(event.kind == "zone.changed" for event in events)


class EventLog:
    """Logs committed changes in their order. Use it in the main loop."""

    def __init__(self) -> None:
        self._waiting: list[Event] = []
        self._is_paused = False

    def add(self, events: tuple[Event, ...]) -> None:
        """Log the events now, or at the end of the pause if they are only about changed zones."""
        self._waiting += events
        if not self._is_paused:
            self._flush_and_pause()
        elif not are_zone_changes(events):
            self.flush()

    def flush(self) -> None:
        """Log the events that wait."""
        events = self._waiting
        self._waiting = []
        _log_events(events)

    def _flush_and_pause(self) -> None:
        self._is_paused = bool(self._waiting)
        if self._is_paused:
            asyncio.get_running_loop().call_later(LOG_PAUSE_S, self._flush_and_pause)
            self.flush()


def _log_events(events: list[Event]) -> None:
    """Log one line for each event. Of several changes to a zone, log only the last."""
    last = {event.subject: event for event in events if event.kind == "zone.changed"}
    for event in events:
        if event.kind == "zone.changed" and event is not last[event.subject]:
            continue
        if event.kind in _DEBUG_EVENTS and logs.level() != "debug":  # the texts of thousands of votes take long
            continue
        details = {key: value for key, value in event.data.items() if key != "service"}
        write = logger.info
        if event.kind in _DEBUG_EVENTS:
            write = logger.debug
        elif event.kind in _WARNING_EVENTS:
            write = logger.warning
        write(
            event.kind,
            component="cluster",
            subject=event.subject,
            text=event_text(event),
            index=event.index,
            **details,
        )
