"""Keeps secondary zones up to date.

Any node accepts a NOTIFY and writes a request into the log. The leader alone asks the primaries, and writes the
differences into the log. So a version is transferred once, and all nodes serve it from the same entry on.
Refreshes that find nothing new are collected, and share one entry from time to time.
"""

import asyncio
import contextlib
import ssl
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from itertools import islice
from uuid import uuid4
from weakref import WeakValueDictionary

import structlog
from msgspec.structs import replace

from node.cluster.write_rates import WriteRates, extra_writes
from node.dns.server.transfer_client import (
    BadTransferResponse,
    IncomingTransfer,
    TransferFailed,
    Unreachable,
    receive,
)
from node.dns.tsig import SharedKey
from node.state.apply import secondary_zones
from node.state.changes.staging import stage_changes
from node.state.event_values import format_some
from node.state.memory import MemoryUse
from node.state.model.command import Command, StageImport
from node.state.model.command_types import Change, DeleteRRset
from node.state.model.secondary_types import (
    FinishRefresh,
    FollowCatalog,
    RequestRefresh,
    SecondaryState,
    SerialConfirmation,
    UpdateTimers,
)
from node.state.quota_limits import zone_limits
from node.state.state import Refused, State
from node.util.addresses import host_of
from node.util.shell import quote_word
from node.util.text import one_line
from node.util.timers import next_period
from node.util.times import is_in_future
from node.zone.catalog import new_owner, read_members
from node.zone.name import Name, format_name
from node.zone.zone import Replacement, with_served_rrsets
from raft.proposal import Committed, Outcome

logger = structlog.get_logger()

TRANSFERS_MAX = 32
TRANSFERS_PER_PRIMARY_MAX = 8
"""This stays below the 10 transfers that BIND serves at a time."""
REQUESTS_MAX = 1_000
"""Maximum number of zones in one request for a refresh."""
REQUEST_PAUSE_S = 0.1
"""Pause between two requests for a refresh, so that a flood of forged NOTIFYs causes few log entries."""
UNREACHABLE_S = 10.0
"""After a primary has timed out, other zones skip it for this time."""
DELETIONS_ALLOWED = 5
"""A catalog may lose more members at once only if at least half of them stay (RFC 9432 section 6)."""
CONFIRMATIONS_S = 60.0
"""Seconds for which refreshes that found no change are collected before they are written to the log.

If the leader fails meanwhile, a zone can expire this much too early.
"""
GRACE_S = 5.0
"""Seconds for which a running refresh delays the expiry of a zone.

This matters if the zone's refresh and expire timers are equal, or if the cluster was stopped.
"""
_SCAN_PAUSE_S = 0.02
_RETRY_S = 1.0


class _NotCommitted(Exception):
    """The log did not take an entry; the primary is not to blame."""


class Refresher:
    """``keys`` returns the TSIG keys, ``tls`` the context for primaries. The others are those of ``Cluster``."""

    def __init__(
        self,
        state: Callable[[], State],
        propose: Callable[..., Awaitable[Outcome]],
        is_leader: Callable[[], bool],
        keys: Callable[[], Mapping[Name, SharedKey]],
        tls: Callable[[], ssl.SSLContext],
        now_ms: Callable[[], int],
        memory_use: Callable[[], MemoryUse] = MemoryUse,
    ) -> None:
        self._memory_use = memory_use
        self._state = state
        self._propose = propose
        self._is_leader = is_leader
        self._keys = keys
        self._tls = tls
        self._now_ms = now_ms
        self._notified: dict[Name, None] = {}
        self._has_notified = asyncio.Event()
        self._has_work = asyncio.Event()
        self._seen: object = None
        self._running: dict[Name, tuple[str, asyncio.Task[None]]] = {}
        """First primary and task by zone."""
        self._unreachable: dict[str, float] = {}
        self._confirmed: dict[Name, tuple[SerialConfirmation, int]] = {}
        """Refreshes that the log does not have yet, and when the next one is due."""
        self._confirmations_written_s = time.monotonic()
        self._overdue_since_s: dict[Name, float] = {}
        self._rates = WriteRates()
        self._entry_slots: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        """Limits each primary to one pending log entry with records, because health votes wait behind these."""

    def notified(self, zone: Name) -> None:
        """Request a refresh, as soon as the log takes it."""
        self._notified[zone] = None
        self._has_notified.set()

    def state_changed(self) -> None:
        """Look for zones that are due, if secondary zones changed."""
        if self._state().secondary_zones is not self._seen:
            self._has_work.set()

    async def run(self) -> None:
        """Work until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._write_requests())
            tasks.create_task(self._keep_timers())
            while True:
                self._has_work.clear()
                self._seen = self._state().secondary_zones
                if self._is_leader():
                    self._start_due(tasks)
                else:
                    for _, task in self._running.values():
                        task.cancel()
                await asyncio.sleep(_SCAN_PAUSE_S)
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(_RETRY_S if self._seen else None):
                        await self._has_work.wait()

    async def _write_requests(self) -> None:
        while await self._has_notified.wait():
            zones = tuple(islice(self._notified, REQUESTS_MAX))
            for zone in zones:
                del self._notified[zone]
            if not isinstance(await self._propose(RequestRefresh(zones), actor="notify"), Committed):
                self._notified |= dict.fromkeys(zones)
            if not self._notified:
                self._has_notified.clear()
            await asyncio.sleep(REQUEST_PAUSE_S)

    async def _keep_timers(self) -> None:
        while True:
            await next_period(_RETRY_S)
            if not self._is_leader():
                self._overdue_since_s.clear()
                self._confirmed.clear()
                continue
            with contextlib.suppress(_NotCommitted, TransferFailed):
                await self.write_timers(time.monotonic())

    async def write_timers(self, now_s: float) -> None:
        """Write the collected refreshes if it is time, and expire zones: a slow transfer must not delay that.

        ``now_s`` is by the monotonic clock.
        """
        if now_s >= self._confirmations_written_s + CONFIRMATIONS_S:
            await self._write_confirmations(list(self._confirmed))
            self._confirmations_written_s = now_s
        state = self._state()
        now_ms = self._now_ms()
        self._overdue_since_s = {
            name: self._overdue_since_s.get(name, now_s)
            for name, secondary in state.secondary_zones.items()
            if self._due_ms(secondary) <= now_ms
            and secondary_zones.is_overdue(state, self._with_confirmation(secondary), now_ms)
        }
        overdue = [name for name, since_s in self._overdue_since_s.items() if now_s >= since_s + GRACE_S]
        if overdue:
            await self._write(UpdateTimers(overdue=tuple(overdue[: secondary_zones.TIMERS_PER_ENTRY])))

    async def _write_confirmations(self, names: list[Name]) -> None:
        waiting = [self._confirmed[name] for name in names if name in self._confirmed]
        for first in range(0, len(waiting), secondary_zones.TIMERS_PER_ENTRY):
            batch = [
                confirmation for confirmation, _ in waiting[first : first + secondary_zones.TIMERS_PER_ENTRY]
            ]
            await self._write(UpdateTimers(tuple(batch)))
        for confirmation, due_ms in waiting:
            if self._confirmed.get(confirmation.zone) == (confirmation, due_ms):  # else there is a newer one
                del self._confirmed[confirmation.zone]

    def _with_confirmation(self, secondary: SecondaryState) -> SecondaryState:
        """Return a zone with the timers that it will have when the log has its last refresh."""
        confirmation, due_ms = self._confirmed.get(secondary.spec.name, (None, 0))
        if confirmation is None or not secondary_zones.is_news(self._state(), confirmation):
            return secondary
        return replace(secondary, refreshed_ms=confirmation.at_ms, checked_ms=confirmation.at_ms, due_ms=due_ms)

    def _due_ms(self, secondary: SecondaryState) -> int:
        return self._confirmed.get(secondary.spec.name, (None, secondary.due_ms))[1]

    def _start_due(self, tasks: asyncio.TaskGroup) -> None:
        """Start the zones that were checked longest ago. A check in the future is from a wrong clock."""
        state = self._state()
        now_ms = self._now_ms()
        self._confirmed = {  # one from the future is from a wrong clock, and would stop all refreshes
            name: waiting
            for name, waiting in self._confirmed.items()
            if not is_in_future(waiting[0].at_ms, now_ms)
        }
        self._running = {
            name: (primary, task) for name, (primary, task) in self._running.items() if not task.done()
        }
        self._unreachable = {
            primary: end_s for primary, end_s in self._unreachable.items() if end_s > time.monotonic()
        }

        due = [
            secondary
            for secondary in state.secondary_zones.values()
            if secondary.requested
            or self._due_ms(secondary) <= now_ms
            or is_in_future(secondary.checked_ms, now_ms)
        ]

        counts = Counter(primary for primary, _ in self._running.values())
        for secondary in sorted(map(self._with_confirmation, due), key=lambda secondary: secondary.checked_ms):
            name = secondary.spec.name
            primary = secondary.spec.primaries[0]
            if (
                counts[primary] < TRANSFERS_PER_PRIMARY_MAX
                and len(self._running) < TRANSFERS_MAX
                and name not in self._running
                and not self._rates.wait_s(state, _client_of(secondary), time.monotonic())
            ):
                counts[primary] += 1
                self._running[name] = primary, tasks.create_task(self._refresh_and_wake(state, name))

    async def _refresh_and_wake(self, state: State, name: Name) -> None:
        if not await self.refresh(state, name):
            await asyncio.sleep(_RETRY_S)
        self._has_work.set()

    async def refresh(self, state: State, name: Name) -> bool:
        """Ask the primaries of a zone; return whether the result, which may be a failure, was stored."""
        result = FinishRefresh(name, state.index, state.zones[name].serial)
        import_id = uuid4().hex
        try:
            await self._update(state, result, import_id)
        except _NotCommitted:
            return False
        except Exception as error:
            if not isinstance(error, TransferFailed):
                logger.exception("transfer.failed", zone=format_name(name))
            try:
                await self._write_confirmations([name])  # the zone expires counted from there
                await self._write(replace(result, staged=import_id, problem=str(error) or type(error).__name__))
            except TransferFailed, _NotCommitted:
                return False
        return True

    async def _update(self, state: State, result: FinishRefresh, import_id: str) -> None:
        name = result.zone
        secondary = state.secondary_zones[result.zone]
        transfer = await self._ask_primaries(state, secondary)
        changes = transfer.iter_changes()
        has_news = transfer.has_version
        if secondary.spec.is_catalog:  # members first: a new leader repeats the transfer and finds the rest
            listed = await asyncio.to_thread(list, changes)
            members, problem = await asyncio.to_thread(_plan_members, state, secondary, listed)
            for some_members in secondary_zones.split_members(state, members):
                names, labels = zip(*some_members, strict=True)
                await self._write(
                    FollowCatalog(
                        zone=name, since=result.since, if_serial=result.if_serial, members=names, labels=labels
                    )
                )
            changes = iter(listed)
            result = replace(result, problem=problem)
            has_news = has_news or bool(members)
        is_same = (
            not has_news
            and one_line(result.problem, secondary_zones.PROBLEM_CHARACTERS_MAX) == secondary.problem
        )
        confirmation = SerialConfirmation(name, result.since, result.if_serial, self._now_ms())
        if (
            is_same
            and not secondary.requested
            and not secondary.failures
            and secondary_zones.is_news(self._state(), confirmation)
        ):
            self._confirmed[name] = (
                confirmation,
                confirmation.at_ms + secondary_zones.refresh_interval_ms(transfer.zone),
            )
            self._rates.count(state, _client_of(secondary), 1, time.monotonic())
            return
        parts = stage_changes(import_id, name, changes, result.if_serial, None, signing=None)
        next_parts = await asyncio.to_thread(list, islice(parts, 2))
        # A single part fits into the entry that finishes the refresh. More are staged first, so that the zone
        # still changes in one step.
        if len(next_parts) == 1:
            result = replace(result, changes=next_parts.pop().changes)
        while next_parts:
            for part in next_parts:
                await self._write(part)
            result = replace(result, staged=import_id)
            next_parts = await asyncio.to_thread(list, islice(parts, 2))
        await self._write(replace(result, serial=transfer.serial))
        self._confirmed.pop(name, None)

    async def _write(self, command: Command) -> None:
        slot: contextlib.AbstractAsyncContextManager[None] = contextlib.nullcontext()
        if isinstance(command, FinishRefresh | FollowCatalog | StageImport):
            state = self._state()
            secondary = state.secondary_zones.get(command.zone)
            if secondary is not None:
                client = _client_of(secondary)
                writes_for_records = extra_writes(command)
                self._rates.count(state, client, 1 + writes_for_records, time.monotonic())
                if writes_for_records:
                    slot = self._entry_slots.setdefault(client, asyncio.Lock())
        async with slot:
            outcome = await self._propose(command, actor="transfer")
        if not isinstance(outcome, Committed):
            if getattr(outcome, "reason", "") == "too-large":
                raise TransferFailed("an RRset is too large for the log")
            raise _NotCommitted
        if isinstance(outcome.result, Refused):
            raise TransferFailed(outcome.result.detail)

    async def _ask_primaries(self, state: State, secondary: SecondaryState) -> IncomingTransfer:
        """Return the first newer version, or else an answer with our serial. Raises ``TransferFailed``."""
        unchanged = None
        problems = []
        for primary in secondary.spec.primaries:
            try:
                transfer = await self._ask(state, secondary, primary)
            except TransferFailed as error:
                if isinstance(error, Unreachable):
                    self._unreachable[primary] = time.monotonic() + UNREACHABLE_S
                problems.append(f"{primary}: {error}")
                continue
            if transfer.has_version:
                return transfer
            if transfer.serial == transfer.zone.serial:
                unchanged = transfer
            else:
                problems.append(f"{primary}: its serial {transfer.serial} is older; {_force_hint(secondary)}")
        if unchanged is None:
            raise TransferFailed("; ".join(problems))
        return unchanged

    async def _ask(self, state: State, secondary: SecondaryState, primary: str) -> IncomingTransfer:
        source = secondary.spec
        zone = state.zones[secondary.spec.name]
        key = None
        if source.tsig:
            key = next((key for name, key in self._keys().items() if format_name(name) == source.tsig), None)
            if key is None:
                raise TransferFailed(f"the leader has no TSIG key {source.tsig}")
        if primary in self._unreachable:
            raise TransferFailed("timed out")
        tls = await asyncio.to_thread(self._tls) if source.tls else None
        is_forced = bool(secondary.forced) or secondary.status == "expired"  # its serial no longer counts
        limits = zone_limits(state, zone.name)
        start = partial(IncomingTransfer, zone, key, limits=limits, memory=self._memory_use())
        if not is_forced:
            # Try IXFR first, and AXFR if the primary cannot give the differences.
            with contextlib.suppress(BadTransferResponse):
                return await receive(start(is_whole=False), primary, tls, source.tls)
        return await receive(start(is_whole=True, is_forced=is_forced), primary, tls, source.tls)


def _client_of(secondary: SecondaryState) -> str:
    """Return the name under which the transfers of a zone have their quota of writes."""
    return f"primary:{host_of(secondary.spec.primaries[0])}"


def _force_hint(secondary: SecondaryState) -> str:
    # This text goes into events and the log, where escapes and the limit on its length would break any quotes.
    name = format_name(secondary.spec.name)
    return f"if that is intended: qdns zone refresh {name if quote_word(name) == name else 'ZONE'} --force"


def _plan_members(
    state: State, secondary: SecondaryState, changes: list[Change]
) -> tuple[list[tuple[Name, bytes]], str]:
    """Work out how the changes to a catalog affect its member zones.

    Return the members that change, each with its label, and a text that says which members were left out.
    Raises ``TransferFailed`` if the catalog is broken or deletes too many zones.
    """
    zone = state.zones[secondary.spec.name]
    replacements = []
    for change in changes:
        if isinstance(change, DeleteRRset):
            replacements.append(Replacement(change.name, change.type, None))
        else:
            replacements.append(Replacement(change.rrset.name, change.rrset.type, change.rrset))
    zone = with_served_rrsets(zone, replacements)
    try:
        listed = read_members(zone)
    except ValueError as error:
        raise TransferFailed(f"the catalog is broken: {error}") from None
    present = {
        name: state.secondary_zones[name].label for name in secondary_zones.followed_members(state, zone.name)
    }
    # An empty label deletes a member.
    members = [(name, b"") for name in present if name not in listed]
    if len(members) > max(DELETIONS_ALLOWED, len(present) // 2) and not secondary.forced:
        raise TransferFailed(
            f"the catalog deletes {len(members)} of {len(present)} zones; {_force_hint(secondary)}"
        )
    left_out = []
    enclosing = secondary_zones.enclosing_names(state, zone.name) if listed != present else {}
    for name, label in sorted(listed.items() - present.items()):
        problem = secondary_zones.member_problem(state, secondary.spec, name, enclosing)
        if problem is None:
            members.append((name, label))
        elif new_owner(zone, label) is None:
            left_out.append(f"{format_name(name)} ({problem})")
    return members, f"left out: {format_some(left_out)}" if left_out else ""
