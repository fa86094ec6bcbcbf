"""Wakes the requests that wait for a change: blocking queries, event streams and watches of etcd.

A commit only marks the watches that it concerns. The marked watches of one client then look at the State one after the
other, within a share of the processor. So on a zone that changes often, a client with many watches sees several changes
at once and later, and nobody else waits for it.
"""

import asyncio
import threading
import time
from bisect import bisect_left, insort
from collections.abc import Collection, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from operator import attrgetter, is_not
from typing import Literal

from node.cluster.cluster import Cluster
from node.state.state import Changed, State
from node.util.capacity import Holder
from node.util.token_bucket import TokenBucket
from node.zone.name import Name, from_text, iter_ancestors

PROCESSOR_SHARE = 0.1
"""The part of a processor for the watches of one client."""
BURST_S = 0.1
WAKE_S = 0.0005
"""Seconds charged for waking a watch, besides the work that it reports.

This allows a client 200 wake-ups a second.
"""
_COMMON_TABLES = attrgetter("tokens", "users", "token_sessions", "quotas", "members", "classes", "catalogs")
"""Tables whose changes wake all watches. For example, a client whose token was revoked must lose its stream."""
_ZONE_TABLES = attrgetter("secondary_zones", "signing")
"""Tables whose rows can change without an event or a new serial, for example when a transfer fails again."""
_Group = tuple[Literal["zone", "below"], Name] | None
"""What watches wait for: a change of one zone, of any zone at or below a name, or with None any change."""
_after_index = attrgetter("after_index")


@dataclass(slots=True)
class _Pace:
    """The processor time that the watches of one client have left, and their queue."""

    seconds: TokenBucket
    turn: asyncio.Lock = field(default_factory=asyncio.Lock)
    watch_count: int = 0


class StateWatch:
    """One waiting request. It notes changes from its start, also while the request looks at the State."""

    def __init__(self, watchers: "Watchers", pace: _Pace, after_index: int) -> None:
        self._watchers = watchers
        self._pace = pace
        self._marked = asyncio.Event()
        self.after_index = after_index
        self.quiet_index = 0
        """After ``wait``: up to this log index, nothing watched has changed since the wait before."""

    def mark(self, quiet_index: int = 0) -> None:
        """Let the present or the next wait end."""
        if not self._marked.is_set():
            self.quiet_index = quiet_index
            self._marked.set()

    async def wait(self, timeout_s: float) -> bool:
        """Wait for a change and then for the client's turn; return False after the timeout, or if the node stops."""
        watchers = self._watchers
        pace = self._pace
        if watchers.closed or timeout_s <= 0:
            return False
        await _wait_for(self._marked, timeout_s)
        async with pace.turn:
            if delay_s := pace.seconds.wait_s(time.monotonic()):
                await _wait_for(watchers.closing, delay_s)
            await asyncio.sleep(0)  # a watch that is always marked must not hold up the event loop
            pace.seconds.spend(WAKE_S, time.monotonic())
        has_changed = self._marked.is_set()
        self.mark(watchers.index)
        self._marked.clear()
        return has_changed and not watchers.closed

    @contextmanager
    def charging(self) -> Iterator[None]:
        """Count the processor time of a block for the client. The block must not await anything."""
        started_s = time.thread_time()
        try:
            yield
        finally:
            self._pace.seconds.spend(time.thread_time() - started_s, time.monotonic())


class Watchers:
    """All watches of a node. Use it in the event loop of the API; the main loop passes it the changes."""

    def __init__(self, cluster: Cluster) -> None:
        self._state = self._newest = cluster.state
        """The State that the watches know of, and the one that the main loop has reported."""
        self._listener: tuple[int, asyncio.AbstractEventLoop] | None = None
        """The thread and the loop of the watches; None while there are none, so that commits wake no thread."""
        self._watches: set[StateWatch] = set()
        self._early: list[StateWatch] = []
        """Watches for an index that the log has not passed yet, sorted by index. They are in no other group yet."""
        self._groups_of_early: dict[StateWatch, list[_Group]] = {}
        self._groups: dict[_Group, set[StateWatch]] = {}
        self._paces: dict[Holder, _Pace] = {}
        self._unsubscribe = cluster.subscribe(self._pass_on)
        self.closing = asyncio.Event()

    @property
    def closed(self) -> bool:
        """Whether the node stops."""
        return self.closing.is_set()

    @property
    def index(self) -> int:
        """The log index of the last change that the watches know of."""
        return self._state.index

    @contextmanager
    def watch(
        self, holder: Holder, zones: Collection[Name] | None, *, after_index: int, below: Name | None = None
    ) -> Iterator[StateWatch]:
        """Watch for changes after a log index: of these zones and all zones ``below`` a name, or with None for any."""
        groups: list[_Group] = [None] if zones is None else [("zone", zone) for zone in set(zones)]
        if below is not None:
            groups.append(("below", below))
        if not self._watches:
            self._listener = threading.get_ident(), asyncio.get_running_loop()
            self._state = self._newest  # in this order, each later change is passed on
        pace = self._paces.setdefault(holder, _Pace(TokenBucket(PROCESSOR_SHARE, BURST_S)))
        pace.watch_count += 1
        watch = StateWatch(self, pace, after_index)
        self._watches.add(watch)
        if after_index > self.index:
            insort(self._early, watch, key=_after_index)
            self._groups_of_early[watch] = groups
        else:
            self._join(watch, groups)
        try:
            yield watch
        finally:
            self._watches.remove(watch)
            if not self._watches:
                self._listener = None
            if self._groups_of_early.pop(watch, None) is None:
                self._leave(watch, groups)
            else:
                self._early.remove(watch)
            pace.watch_count -= 1
            if not pace.watch_count:
                del self._paces[holder]

    def close(self) -> None:
        """End all waiting, now and from now on."""
        self.closing.set()
        self._unsubscribe()
        for watch in self._watches:
            watch.mark()

    def _join(self, watch: StateWatch, groups: list[_Group]) -> None:
        for group in groups:
            self._groups.setdefault(group, set()).add(watch)

    def _leave(self, watch: StateWatch, groups: list[_Group]) -> None:
        for group in groups:
            self._groups[group].remove(watch)
            if not self._groups[group]:
                del self._groups[group]

    def _pass_on(self, state: State, changed: Changed | None) -> None:
        """Called in the main loop."""
        before = self._newest
        self._newest = state
        if (listener := self._listener) is None:
            return
        thread_id, loop = listener
        if thread_id == threading.get_ident():
            self._wake(before, state, changed)
        else:
            loop.call_soon_threadsafe(self._wake, before, state, changed)

    def _wake(self, before: State, state: State, changed: Changed | None) -> None:
        if before is not self._state:  # the first watch has begun with a later State
            return
        self._state = state
        passed_count = bisect_left(self._early, state.index, key=_after_index)
        for watch in self._early[:passed_count]:
            self._join(watch, self._groups_of_early.pop(watch))
        del self._early[:passed_count]
        for watch in self._find_concerned(before, state, changed):
            watch.mark(before.index)

    def _find_concerned(self, before: State, state: State, changed: Changed | None) -> set[StateWatch]:
        if changed is None or any(map(is_not, _COMMON_TABLES(before), _COMMON_TABLES(state), strict=True)):
            return self._watches
        concerned = set(self._groups.get(None, ()))
        if watched_names := [group[1] for group in self._groups if group is not None]:
            for zone in _changed_zones(before, state, changed) | _with_new_rows(before, state, watched_names):
                concerned.update(self._groups.get(("zone", zone), ()))
                for ancestor in iter_ancestors(zone):
                    concerned.update(self._groups.get(("below", ancestor), ()))
        return concerned


def _changed_zones(before: State, state: State, changed: Changed) -> set[Name]:
    """Return the zones whose records, leases, services or events have changed."""
    zones = {*changed.zones, *(lease.zone for lease in changed.leases)}
    zones.update(map(from_text, {event.zone for event in changed.events if event.zone}))
    for table in (before.services, before.aliases, state.services, state.aliases):
        zones.update(table[fqdn].zone for fqdn in changed.publishers if fqdn in table)
    return zones


def _with_new_rows(before: State, state: State, zones: list[Name]) -> set[Name]:
    """Return the zones among these whose row in one of ``_ZONE_TABLES`` has changed."""
    changed: set[Name] = set()
    for old_rows, rows in zip(_ZONE_TABLES(before), _ZONE_TABLES(state), strict=True):
        if rows is not old_rows:
            changed.update(zone for zone in zones if rows.get(zone) is not old_rows.get(zone))
    return changed


async def _wait_for(event: asyncio.Event, timeout_s: float) -> None:
    with suppress(TimeoutError):
        async with asyncio.timeout(timeout_s):
            await event.wait()
