"""Times in which a node, secondary or push target may have answered with old records.

The TTL of a former record starts when the last server has the change. Example: a record with TTL 60 goes at 10:00,
and a paused push target gets that at 10:30. Resolvers may have it until 10:31, not 10:01.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from typing import NamedTuple

from node.state.state import FormerRecord, State, iter_events_after
from node.zone.name import Name, iter_ancestors
from node.zone.rrset import ANY

_NOTICE_MS = 60_000
"""An event reports an outage within this time."""
_OUTAGE_KINDS = frozenset({"node.down", "push.failed", "push.partially_failed", "push.paused"})
_RECOVERY_KINDS = frozenset({"node.up", "push.succeeded"})


class Delay(NamedTuple):
    """Changes between these times may have reached a server only at the end; in ms since 1970 UTC."""

    from_ms: int
    to_ms: int

    def covers(self, row: FormerRecord) -> bool:
        """Return whether a row changed during this delay. A row of type ANY combines changes from several times."""
        at_ms = row.until_ms - 1000 * row.ttl
        return at_ms <= self.to_ms and self.from_ms <= (row.until_ms if row.type == ANY else at_ms)


@dataclass(slots=True)
class SeenDelays:
    """The delays that this node has seen while it waited for all servers. Change it in the event loop only."""

    _confirmed_ms: dict[Name, int] = field(default_factory=dict)
    _unconfirmed: set[Name] = field(default_factory=set)
    _delays: dict[Name, Delay] = field(default_factory=dict)

    def note_unconfirmed(self, zones: Iterable[Name]) -> None:
        """Record that a server lacks changes of these zones."""
        self._unconfirmed.update(zones)

    def note_confirmed(self, state: State, zones: Iterable[Name], asked_ms: int, now_ms: int) -> None:
        """Record that all servers now have the changes of these zones up to ``asked_ms``."""
        for zone in zones:
            if zone in self._unconfirmed:
                self._unconfirmed.remove(zone)
                from_ms, earlier = self._confirmed_ms.get(zone, 0), self._delays.get(zone)
                self._delays[zone] = Delay(from_ms if earlier is None else earlier.from_ms, now_ms)
            self._confirmed_ms[zone] = asked_ms
        if len(self._confirmed_ms) > 2 * (len(state.zones) + len(state.former_records)):
            for zone in self._confirmed_ms.keys() - {*state.zones, *state.former_records}:
                del self._confirmed_ms[zone]
                self._delays.pop(zone, None)

    def of_name(self, name: Name) -> Iterator[Delay]:
        """Yield the delays of the zones that a name may be in."""
        return filter(None, map(self._delays.get, iter_ancestors(name))) if self._delays else iter(())


def find_outages(state: State) -> list[Delay]:
    """Return the ended outages of nodes and push targets that the events of a whole State report."""
    started_ms: dict[tuple[str, str], int] = {}
    delays = []
    for event in iter_events_after(state, 0):
        if event.kind in _OUTAGE_KINDS:
            started_ms.setdefault((event.kind.partition(".")[0], event.subject), event.at_ms)
        elif event.kind in _RECOVERY_KINDS:
            at_ms = started_ms.pop((event.kind.partition(".")[0], event.subject), None)
            if at_ms is not None:
                delays.append(Delay(at_ms - _NOTICE_MS, event.at_ms))
    return delays
