"""Read the schedule, whose rows ``node.state.apply.schedule`` stores.

Before format 6, a service had at most one planned maintenance, and held it itself. It still does if an older format
has stored it, and ``ApplySchedule`` then starts it. ``list_plans`` and ``with_next_maintenance`` show both.
"""

import hashlib
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import wraps
from weakref import WeakKeyDictionary

import msgspec
from immutables import Map
from msgspec.structs import replace

from node.health.service import Maintenance, split_maintenance
from node.state.model.schedule_types import ScheduledChange, ScheduleKey, ScheduleRow
from node.state.state import ServiceState, State
from node.util.times import to_datetime
from node.zone.name import ROOT, Name, sort_key

type Schedule = Map[ScheduleKey, ScheduleRow]

BLOCKED_TODAY = "if the drain were due now, it would be blocked"
HIDDEN_REFUSAL = "the reason may concern other zones, so ask an administrator"


class ScheduledPlan(msgspec.Struct, frozen=True):
    """The changes that one request has planned. They begin together or not at all."""

    terms: ScheduledChange
    """What all changes have in common: all but the service and the patterns."""
    changes: tuple[ScheduledChange, ...]
    blocked: str
    index: int

    @property
    def services(self) -> tuple[Name, ...]:
        """The names of its services, in order."""
        return tuple(change.fqdn for change in self.changes)


def _once_per_table[T](build: Callable[[Schedule], T]) -> Callable[[Schedule], T]:
    """Keep a result for as long as its table lives. A cache of fixed size would lose the State's to those of views."""
    results: WeakKeyDictionary[Schedule, T] = WeakKeyDictionary()

    @wraps(build)
    def get(schedule: Schedule) -> T:
        result = results.get(schedule)
        if result is None:
            result = results[schedule] = build(schedule)
        return result

    return get


def make_id(*request: object) -> str:
    """Return the ID of a plan. A request that is repeated gets the same, and so plans nothing twice."""
    return hashlib.blake2b(msgspec.msgpack.encode(request), digest_size=4).hexdigest()


def join_rows(rows: Iterable[ScheduleRow]) -> tuple[ScheduledPlan, ...]:
    """Return the plans that these rows belong to, in the order of their starts."""
    # A client could choose the ID of somebody else's plan. It must not become a part of that, and block it.
    by_terms: dict[ScheduledChange, list[ScheduleRow]] = {}
    for row in sorted(rows, key=lambda row: (row.spec.from_ms, row.spec.id, sort_key(row.spec.fqdn))):
        by_terms.setdefault(replace(row.spec, fqdn=ROOT, patterns=()), []).append(row)
    return tuple(
        ScheduledPlan(
            terms,
            tuple(row.spec for row in own),
            blocked=max(row.blocked for row in own),
            index=max(row.index for row in own),
        )
        for terms, own in by_terms.items()
    )


@_once_per_table
def stored_plans(schedule: Schedule) -> tuple[ScheduledPlan, ...]:
    """Return the plans of ``State.schedule``, in the order of their starts."""
    return join_rows(schedule.values())


@_once_per_table
def rows_by_service(schedule: Schedule) -> Mapping[Name, Sequence[ScheduleRow]]:
    """Return the rows of each service, in the order of their starts."""
    by_service: dict[Name, list[ScheduleRow]] = {}
    for row in sorted(schedule.values(), key=lambda row: (row.spec.from_ms, row.spec.id)):
        by_service.setdefault(row.spec.fqdn, []).append(row)
    return by_service


def has_waiting_plan(state: State, fqdn: Name, now_ms: int) -> bool:
    """Return whether a plan of a service is due, and the leader has yet to start it or to find it blocked."""
    rows = rows_by_service(state.schedule).get(fqdn, ())
    return any(row.spec.from_ms <= now_ms and not row.blocked for row in rows)


def list_plans(state: State) -> tuple[ScheduledPlan, ...]:
    """Return all plans, in the order of their starts."""
    return join_rows((*state.schedule.values(), *_iter_older_rows(state.services.values())))


def plans_of_service(state: State, stored: ServiceState) -> tuple[ScheduledPlan, ...]:
    """Return the plans of a service, each without its other services."""
    own = rows_by_service(state.schedule).get(stored.service.fqdn, ())
    return join_rows((*own, *_iter_older_rows([stored])))


def _iter_older_rows(services: Iterable[ServiceState]) -> Iterator[ScheduleRow]:
    for stored in services:
        _, planned = split_maintenance(stored.maintenance)
        if planned is not None:
            change = ScheduledChange(
                stored.service.fqdn,
                make_id(planned),
                "maintenance",
                planned.from_ms,
                planned.until_ms,
                author=planned.author,
                reason=planned.reason,
            )
            yield ScheduleRow(change, planned.index, planned.at_ms)


def with_next_maintenance(state: State, stored: ServiceState) -> Maintenance | None:
    """Return the running maintenance of a service with the next one in ``planned``, or else the next one."""
    rows = rows_by_service(state.schedule).get(stored.service.fqdn, ())
    row = next((row for row in rows if row.spec.action == "maintenance"), None)
    running, older = split_maintenance(stored.maintenance)
    if row is None or (older is not None and older.from_ms <= row.spec.from_ms):
        return stored.maintenance
    change = row.spec
    planned = Maintenance(
        row.index, row.at_ms, change.author, change.reason, change.from_ms, change.until_ms, active=False
    )
    return planned if running is None else replace(running, planned=planned)


def select_rows(schedule: Schedule, services: Mapping[Name, object], zones: frozenset[Name]) -> Schedule:
    """Return the rows for a client that sees only these zones with their services."""
    visible = {}
    for plan in stored_plans(schedule):
        # A refusal can name any service of the plan, and those above them in the zones of its author.
        writable = plan.terms.writable_zones
        own = [change.key for change in plan.changes if change.fqdn in services]
        sees_author_zones = writable is not None and zones.issuperset(writable)
        for key in own:
            row = schedule[key]
            may_read = sees_author_zones and len(own) == len(plan.changes) == row.blocked_services
            visible[key] = replace(row, blocked=HIDDEN_REFUSAL) if row.blocked and not may_read else row
    return Map(visible)


def describe_change(change: ScheduledChange) -> str:
    """Write ``drain of site:eu from 2026-11-22 22:00:00 UTC until 2026-11-22 23:00:00 UTC``."""
    what = f"drain of {' '.join(change.patterns)}" if change.action == "drain" else "maintenance"
    end = f" until {_format_time(change.until_ms)}" if change.until_ms else ""
    return f"{what} from {_format_time(change.from_ms)}{end}"


def _format_time(at_ms: int) -> str:
    return f"{to_datetime(at_ms):%Y-%m-%d %H:%M:%S} UTC"
