"""The leader's task that writes the changes of incidents to the log, from where the notifiers send them.

While nothing fails, a change costs only a look at the services that it has touched. Everything else runs in a thread.
"""

import asyncio
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial
from typing import NamedTuple

import structlog
from msgspec.structs import replace

from node.notify.alert_periods import iter_switches, list_present_choices
from node.notify.incidents import find_changes, split_changes
from node.notify.notifier import Propose
from node.notify.past_outages import begins_outage, find_new_outages, find_past_outages, list_outage_events
from node.notify.settings import NotifierSettings
from node.state.apply.incidents import find_incident_progress
from node.state.incident_faults import find_suspects, has_failure
from node.state.model.incident_types import AlertChoice, IncidentProgress, ReportIncident
from node.state.publishers import find_publisher
from node.state.state import Changed, Refused, State
from node.util import format_rules
from node.util.faults import Fault, faults
from node.util.threads import run_in_own_thread
from node.util.timers import next_period
from node.zone.name import Name
from raft.proposal import Committed

logger = structlog.get_logger()

PAUSE_FACTOR = 3
"""After a look, the task pauses this many times as long, so that a large outage leaves the processor to failovers."""
_POLL_S = 0.5
"""A node becomes the leader, and reloads its receivers, without a new State."""
_RETRY_S = 0.25
_CRASH_RETRY_S = 5.0
_CHANGES_IN_LOOP_MAX = 100
_PASSING_REFUSALS = ("conflict", "stale", "postponed")
_FAILED = "incidents.failed"


class _Look(NamedTuple):
    """The result of one look at a State."""

    suspects: set[Name]
    reports: list[ReportIncident]
    is_last: bool
    """False if the State after these reports needs a look, too."""
    processor_s: float


class IncidentReporter:
    """Runs on every node, but does nothing on followers."""

    def __init__(
        self,
        state: Callable[[], State],
        propose: Propose,
        is_leader: Callable[[], bool],
        settings: Callable[[], NotifierSettings],
        wall_ms: Callable[[], int],
    ) -> None:
        self._state = state
        self._propose = propose
        self._is_leader = is_leader
        self._settings = settings
        self._wall_ms = wall_ms
        self._wake = asyncio.Event()
        self._suspects: set[Name] = set()
        """The result of ``find_suspects`` at the last look."""
        self._changed: set[Name] | None = None
        """The services and ALIAS records that have changed since then; None if any may have."""
        self._events_read = 0
        """Like the number in the log, but it also advances without a report."""
        self._is_due = False
        self._has_crashed = False
        self._seen_receivers: tuple[object, object] = (None, None)
        """The receivers of the State and of the settings that were last compared."""

    def state_changed(self, changed: Changed | None) -> None:
        """Call it in the event loop after every change."""
        if not self._is_leader():
            self._changed = None
        elif changed is None or self._changed is None:
            self._changed = None
            self._wake.set()
        elif changed.publishers:
            self._changed.update(changed.publishers)
            self._is_due = self._is_due or any(map(begins_outage, changed.events))
            if any(not event.kind.startswith("vote.") for event in changed.events):  # a mere vote can wait
                self._wake.set()
        elif self._have_receivers_changed():
            self._wake.set()

    async def run(self) -> None:
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._poll())
            while True:
                await self._wake.wait()
                self._wake.clear()
                try:
                    pause_s = await self._run_once()
                except Exception:
                    logger.exception(_FAILED)
                    await self._handle_crash()
                    pause_s = _CRASH_RETRY_S
                if pause_s:
                    await asyncio.sleep(pause_s)

    async def _poll(self) -> None:
        while True:
            self._wake.set()
            await next_period(_POLL_S)

    async def _run_once(self) -> float:
        """Report what is due; return the seconds to pause."""
        state = self._state()
        if not self._is_leader() or not format_rules.has_incidents(state.format):
            self._changed = None
            self._end_alarm()
            return 0.0

        changed = self._changed
        self._changed = set()
        if changed is None:
            self._events_read = 0
        elif not self._needs_look(state, changed):
            self._events_read = state.events_next
            return 0.0

        self._is_due = False
        work = partial(
            _look, state, self._suspects, changed, self._events_read, self._list_choices(), self._wall_ms()
        )
        look = await run_in_own_thread(self, work)
        self._suspects = look.suspects
        is_reported = await self._report(look.reports)
        if is_reported:
            self._end_alarm()
            self._events_read = state.events_next
        if not (is_reported and look.is_last):
            self._is_due = True
            self._wake.set()
        return PAUSE_FACTOR * look.processor_s if is_reported else _RETRY_S

    def _needs_look(self, state: State, changed: Collection[Name]) -> bool:
        is_calm = not self._suspects and not state.incidents
        if self._is_due or len(changed) > (_CHANGES_IN_LOOP_MAX if is_calm else 0):
            return True
        if _select_suspects(state, changed):
            return True
        if not self._have_receivers_changed():
            return False
        self._seen_receivers = state.receivers, self._settings()
        return any(iter_switches(state, self._list_choices(), is_calm=is_calm))

    def _have_receivers_changed(self) -> bool:
        receivers, settings = self._seen_receivers
        return receivers is not self._state().receivers or settings is not self._settings()

    def _list_choices(self) -> dict[str, AlertChoice]:
        return {name: receiver.subscription.choice for name, receiver in self._settings().receivers.items()}

    async def _report(self, reports: Sequence[ReportIncident]) -> bool:
        """Return whether the log has all of them. Each builds on the one before.

        Raises ``RuntimeError`` after a refusal that a repetition would meet again.
        """
        for report in reports:
            outcome = await self._propose(report)
            if not isinstance(outcome, Committed):
                return False
            if isinstance(outcome.result, Refused):
                if outcome.result.code not in _PASSING_REFUSALS:
                    raise RuntimeError(f"the log refuses a report: {outcome.result.detail}")
                return False
        return True

    def _end_alarm(self) -> None:
        if self._has_crashed:
            self._has_crashed = False
            faults.end("internal_error", _FAILED)

    async def _handle_crash(self) -> None:
        """Raise the alarm, and let all receivers get single events until a look succeeds."""
        text = f'it cannot report incidents, so an outage may have no alert; see "{_FAILED}" in its log'
        faults.begin(Fault("internal_error", "critical", text), _FAILED)
        self._has_crashed = True
        self._changed = None
        state = self._state()
        choices = {
            name: replace(choice, has_incidents=False) for name, choice in list_present_choices(state).items()
        }
        if switches := tuple(iter_switches(state, choices, is_calm=False)):
            progress = find_incident_progress(state) or IncidentProgress()
            await self._propose(
                ReportIncident(progress.reports, switches=switches, events_seen=state.events_next)
            )


def _select_suspects(state: State, names: Collection[Name]) -> set[Name]:
    return {fqdn for fqdn in names if (publisher := find_publisher(state, fqdn)) and has_failure(publisher)}


def _are_incidents_needed(state: State, choices: Mapping[str, AlertChoice]) -> bool:
    """Only receivers read them. One that is about to switch counts, so that a present failure does not page twice."""
    all_choices = (*choices.values(), *list_present_choices(state).values())
    return bool(state.incidents) or any(choice.has_incidents for choice in all_choices)


def _look(
    state: State,
    former_suspects: set[Name],
    changed: set[Name] | None,
    events_read: int,
    choices: Mapping[str, AlertChoice],
    now_ms: int,
) -> _Look:
    started_s = time.thread_time()
    if changed is None:
        suspects = find_suspects(state)
    else:
        suspects = (former_suspects - changed) | _select_suspects(state, changed)

    # Before the first report, all receivers get events, so none has missed an outage.
    progress = find_incident_progress(state) or IncidentProgress(0, events_read or state.events_next)
    outage_events = list_outage_events(state, max(progress.events_read, events_read))
    past_outages = find_past_outages(state, outage_events)
    changes = []
    if _are_incidents_needed(state, choices):
        new_outages = find_new_outages(outage_events)
        changes = find_changes(state, suspects, now_ms, past_outages=past_outages, new_outages=new_outages)
    # A receiver must not leave a filter with the entry that has the news for it.
    switches = (
        () if changes else tuple(iter_switches(state, choices, is_calm=not suspects and not state.incidents))
    )

    reports = []
    # Even an outage that needs no incident is marked as read. A later leader could no longer tell why.
    if changes or switches or outage_events:
        parts = enumerate(split_changes(changes), progress.reports)
        reports = [ReportIncident(number, progress.events_read, part) for number, part in parts]
        reports[-1] = replace(
            reports[-1], events_read=state.events_next, switches=switches, events_seen=state.events_next
        )
    has_switches = bool(switches) or any(iter_switches(state, choices, is_calm=False))
    return _Look(suspects, reports, not past_outages and not has_switches, time.thread_time() - started_s)
