"""Keeps the events that a receiver has yet to get, so that each is examined once, however long the backlog is.

Only the numbers are kept. So a node still knows which of the events that the State has dropped were for the receiver.
"""

import heapq
from bisect import bisect_left
from collections import deque
from collections.abc import Callable, Iterator
from itertools import islice, takewhile
from typing import NamedTuple

from node.notify.muting import find_event, first_number, list_numbers_since
from node.state.notification import event_severity, local_event
from node.state.state import Event, ReceiverProgress, State

type Numbered = tuple[int, Event]


class _Run(NamedTuple):
    """One event, or several that the State has dropped."""

    last: int
    """The number of the last event."""
    size: int = 1
    is_exact: bool = True
    """False if some were dropped before this node has read them, as after a restart. They may not have been wanted."""

    def join(self, later: _Run) -> _Run:
        return _Run(later.last, self.size + later.size, self.is_exact and later.is_exact)


def _order_key(event: Event) -> str:
    """Return what the events have in common that keep their order: the service, or else the subject."""
    return event.data.get("service") or event.subject


class PendingEvents:
    """The backlog of one receiver. Call ``update`` before the other methods."""

    def __init__(self) -> None:
        self._progress = ReceiverProgress(0, 0)
        self._read_until = 0
        self._runs: deque[_Run] = deque()
        self._critical: deque[tuple[int, str]] = deque()
        """The number and the ``_order_key`` of each critical event."""
        self._by_key: dict[str, deque[int]] = {}
        self._added = 0
        """The number of runs that were added since the last ``_clear``."""

    def __len__(self) -> int:
        """Return about how many events wait."""
        return len(self._runs)

    def update(self, state: State, progress: ReceiverProgress, is_wanted: Callable[[int, Event], bool]) -> None:
        """Read the new events, and forget those that are done."""
        if (
            self._read_until > state.events_next or progress.next < self._progress.next
        ):  # the State was replaced
            self._clear()
            self._read_until = 0
        self._progress = progress

        runs = self._runs
        while runs and self._is_run_done(runs[0]):
            runs.popleft()
        # The backlog of a receiver that fails for a day must not outgrow the State.
        if not runs or self._added > 4 * (len(state.events) + len(state.older_events)):
            self._clear()
            for run, event in self._iter_runs(state, runs):
                self._add(run, event)
        self._read(state, is_wanted)

        runs = self._runs
        while len(runs) > 1 and not (find_event(state, runs[0].last) or find_event(state, runs[1].last)):
            first = runs.popleft()
            runs[0] = first if self._is_run_done(runs[0]) else first.join(runs[0])

    def list_oldest(self, state: State, limit: int) -> list[Numbered]:
        """Return the first events. One ``events.missed`` stands for each run that the State has dropped."""
        oldest: list[Numbered] = []
        since = self._progress.next
        for run, event in islice(self._iter_runs(state, self._runs), limit):
            oldest.append((run.last, event or _make_missed(state, since, run)))
            since = run.last + 1
        return oldest

    def list_urgent(self, state: State, limit: int) -> list[Numbered]:
        """Return the first critical events, each after the earlier events of its service."""

        def is_due(number: int) -> bool:
            return not self._is_done(number) and find_event(state, number) is not None

        def iter_until(key: str, last: int) -> Iterator[int]:
            numbers = self._by_key[key]
            while not is_due(numbers[0]):
                numbers.popleft()
            return filter(is_due, takewhile(last.__ge__, numbers))

        while self._critical and not is_due(self._critical[0][0]):
            self._critical.popleft()
        critical = islice(((key, number) for number, key in self._critical if is_due(number)), limit)
        numbers = heapq.merge(*(iter_until(key, last) for key, last in dict(critical).items()))
        return [(number, event) for number in islice(numbers, limit) if (event := find_event(state, number))]

    def _is_done(self, number: int) -> bool:
        ahead = self._progress.ahead
        position = bisect_left(ahead, number)
        return number < self._progress.next or number in ahead[position : position + 1]

    def _is_run_done(self, run: _Run) -> bool:
        # The last of several dropped events may have overtaken the others, whose loss must still be reported.
        return self._is_done(run.last) if run.size == 1 else run.last < self._progress.next

    def _clear(self) -> None:
        self._runs = deque()
        self._critical.clear()
        self._by_key.clear()
        self._added = 0

    def _add(self, run: _Run, event: Event | None) -> None:
        self._runs.append(run)
        self._added += 1
        if event is not None:
            key = _order_key(event)
            self._by_key.setdefault(key, deque()).append(run.last)
            if event_severity(event) == "critical" or "was_down" in event.data:  # the latter ends a page
                self._critical.append((run.last, key))

    def _read(self, state: State, is_wanted: Callable[[int, Event], bool]) -> None:
        since = max(self._read_until, self._progress.next)
        for number in list_numbers_since(state, since):
            if number > since:
                self._add(_Run(number - 1, number - since, is_exact=False), None)
            event = find_event(state, number)
            if event is not None and not self._is_done(number) and is_wanted(number, event):
                self._add(_Run(number), event)
            since = number + 1
        self._read_until = state.events_next

    def _iter_runs(self, state: State, runs: deque[_Run]) -> Iterator[tuple[_Run, Event | None]]:
        """Yield the runs that are not done, with their events. Dropped ones that follow each other are joined."""
        dropped: _Run | None = None
        for run in runs:
            if self._is_run_done(run):
                continue
            event = find_event(state, run.last)
            if event is None:
                dropped = run if dropped is None else dropped.join(run)
                continue
            if dropped is not None:
                yield dropped, None
                dropped = None
            yield run, event
        if dropped is not None:
            yield dropped, None


def _make_missed(state: State, since: int, run: _Run) -> Event:
    oldest = state.events[first_number(state)]
    # Another node may have reported the beginning of the run.
    values = {"dropped": str(min(run.size, run.last + 1 - since))}
    if not run.is_exact:
        values["is_upper_bound"] = "yes"
    return local_event("events.missed", oldest.index, oldest.at_ms, "cluster", str(since), **values)
