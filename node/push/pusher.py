"""Keeps push targets up to date, with one attempt at a time for each target.

Every node runs a pusher. A *plan* is the set of records that a target should hold. A value called ``plan`` is
its number, which is the log index of the latest change that affects the target. An attempt is *verifying* if
the target should be up to date already, so that the attempt only looks for something to repair.

1. The assigned node pushes. The State determines which one that is; see ``node.push.schedule``.
2. Before it sends, a node confirms by a linearizable read that it belongs to the majority, and that no other node has
   pushed newer records. So an isolated or slow node does not push an old state.
3. An attempt sends the changes first, and then works in the background; see ``node.push.attempt``. It fails if all
   zones do, or the server itself.
4. The result is reported in the log. A report that is lost is repeated.
5. A push that takes long repeats the last report now and then. That keeps the other nodes from pushing, too.

For example, an address of www is withdrawn. The assigned node (rule 1) confirms its majority (2), and reads and
replaces only www (3). Its report (4) tells the other nodes that nothing is due.
"""

import asyncio
import contextlib
import dataclasses
import random
from collections.abc import Awaitable, Callable, Collection
from itertools import islice

import msgspec
import structlog

from node.push.attempt import TargetAttempt
from node.push.clients import create_threaded_client, credential
from node.push.comparison import Comparison, compare
from node.push.delivery import FORMER_MAX, CheckCurrent, PushClient
from node.push.desired_rrsets import latest_change_index, zones_of
from node.push.errors import PushError
from node.push.pacing import now
from node.push.schedule import (
    SIGN_EVERY_S,
    TargetSchedule,
    back_off_s,
    failures_of,
    negative_ttls_of,
    next_step,
    should_report_success,
    summarize_report,
    verify_every_s,
)
from node.push.settings import PusherSettings
from node.state.apply.push_targets import FAILURES_MAX, NAMES_MAX, TARGET, PushProgress
from node.state.model.command import Command
from node.state.model.command_types import PushedOver, RecordFailure, ReportPush, Target
from node.state.state import Accepted, Delivery, Refused, State
from node.state.terms import CHANGES_ARE_PUSHED
from node.state.texts.problems import failure_text
from node.util.tasks import start_task
from node.util.text import pluralize
from raft.proposal import Committed, Outcome

logger = structlog.get_logger()

Propose = Callable[[Command], Awaitable[Outcome]]
CreateClient = Callable[[Target, PusherSettings], PushClient]

_POLL_S = 1.0
"""Maximum seconds between two steps: the reachability of nodes changes without a log entry."""
_WATCH_S = 0.05
"""Seconds between two looks at a running attempt, and so the time that background work may add to a failover."""
_FIRST_VERIFY_S = 2.0
_NO_DELIVERY = Delivery()
CURRENT_FOR_S = 1.0
"""Seconds after a linearizable read in which no other one is needed to send."""


class Pusher:
    """Makes all targets hold the records of the newest State.

    Call its methods in the main event loop, unless they say otherwise. A failed push raises nothing to the
    caller: the pusher reports it in the log and tries again.
    """

    def __init__(
        self,
        node: str,
        state: Callable[[], State],
        propose: Propose,
        is_current: Callable[[], Awaitable[bool]],
        settings: PusherSettings,
        *,
        reachable: Callable[[], Collection[str]] | None = None,
        create_client: CreateClient = create_threaded_client,
        random_share: Callable[[], float] = random.random,
        on_attempt: Callable[[str, bool, float], object] = lambda *_: None,
    ) -> None:
        """Create a pusher for the node named ``node``; it is idle until ``start``.

        ``is_current`` makes the linearizable read of rule 2. ``reachable`` returns the other nodes that this one is
        in contact with; without it, all count as reachable. ``on_attempt`` is called after each attempt that was
        not cut off, with the name of the target, whether the attempt succeeded, and its duration in seconds.
        """
        self._node = node
        self._state = state
        self._propose = propose
        self._is_current = is_current
        self._settings = settings
        self._reachable = reachable
        self._create_client = create_client
        self._random = random_share
        self._on_attempt = on_attempt
        self._attempt_slots = asyncio.Semaphore(settings.attempts_max)
        self._diff_slots = asyncio.Semaphore(settings.attempts_max)
        self._schedules: dict[str, TargetSchedule] = {}
        self._wakes: dict[str, asyncio.Event] = {}
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self._running_attempts: dict[str, asyncio.Future[None]] = {}
        self._running = False
        self._loop: asyncio.AbstractEventLoop | None = None

    async def start(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._running = True
        self.state_changed()

    async def stop(self) -> None:
        self._running = False
        tasks = list(self._tasks.values())
        for name in list(self._schedules):
            self._remove_target(name)
        await asyncio.gather(*tasks, return_exceptions=True)

    def state_changed(self) -> None:
        """Start, stop and wake the tasks of the targets. Call it in the event loop after every change."""
        if not self._running:
            return
        targets = self._state().targets
        for name in [name for name in self._schedules if name not in targets]:
            self._remove_target(name)
        for name in sorted(targets):
            self._add_target(targets[name].spec)
        for wake in self._wakes.values():
            wake.set()

    def refresh(self, target: str) -> bool:
        """Read and repair the target as soon as possible; return False for an unknown target."""
        schedule = self._schedules.get(target)
        if schedule is None:
            return False
        schedule.refresh = True
        self._wakes[target].set()
        return True

    def reload(self, settings: PusherSettings) -> None:
        """Use new secrets; targets that failed or have a new secret are tried at once."""
        before = self._settings
        self._settings = settings
        for name, schedule in self._schedules.items():
            # A running attempt still has the old secret, so its results are doubted only after it has ended.
            if credential(schedule.target, before) != credential(schedule.target, settings):
                schedule.has_new_secret = True
            elif schedule.problem is not None:
                schedule.clear_backoff()
                schedule.rest_until = 0.0
            self._wakes[name].set()

    async def diff(self, target: str) -> Comparison:
        """Compare a target with its desired records. The result is empty for an unknown target.

        It runs in the API's event loop, and takes no slot from deliveries. Raises ``PushError`` if the target
        cannot be read.
        """
        definition = TARGET.find(self._state(), target)
        if definition is None:
            return Comparison([], [])
        async with self._diff_slots:
            with contextlib.closing(self._create_client(definition, self._settings)) as client:
                client.pacer.work = "verifying"
                return await compare(client, self._state(), definition, self._settings.attempt_s)

    def progress(self) -> tuple[PushProgress, ...]:
        """Return for each target the log index that it should have, and the seconds that it is behind.

        Any thread may call it.
        """
        state = self._state()
        pushers = self.find_pushers()
        rows = []
        for name, stored in sorted(state.targets.items()):
            goal = desired_index(state, stored.spec)
            rows.append(PushProgress(name, goal, self.find_behind_s(name), pushers))
        return tuple(rows)

    def find_behind_s(self, target: str) -> float:
        """Return the age in seconds of the oldest change that the target lacks, or 0. Any thread may call it."""
        schedule = self._schedules.get(target)
        if schedule is None or self._loop is None:
            return 0.0
        return schedule.find_behind_s(self._state().deliveries.get(target, _NO_DELIVERY), self._loop.time())

    def find_pushers(self) -> tuple[str, ...]:
        """Return the members that can push, as far as this node knows. Any thread may call it."""
        members = self._state().voter_names
        reachable = members if self._reachable is None else {self._node, *self._reachable()}
        return tuple(name for name in members if name in reachable)

    # --- tasks ------------------------------------------------------------------------------------

    def _add_target(self, target: Target) -> None:
        """Start the target's task, or restart it if the definition changed."""
        former = self._schedules.get(target.name)
        if former is not None:
            if former.target == target:
                return
            self._remove_target(target.name)

        if former is not None and msgspec.structs.replace(former.target, zones=target.zones) == target:
            # One more domain must not cost the requests for hundreds.
            kept = {
                zone: progress
                for zone, progress in former.zones.items()
                if target.covers(zone) == former.target.covers(zone)
            }
            schedule = dataclasses.replace(former, target=target, zones=kept)
            schedule.clear_backoff()
        else:
            first_at = now() + _FIRST_VERIFY_S * self._random()
            defined_index = TARGET.index_of(self._state(), target.name)
            schedule = TargetSchedule(target, node=self._node, defined_index=defined_index, rest_until=first_at)
        self._schedules[target.name] = schedule
        self._wakes[target.name] = asyncio.Event()
        self._tasks[target.name] = start_task(self._run_target(target.name), f"pushes to {target.name}")

    def _remove_target(self, name: str) -> None:
        del self._schedules[name], self._wakes[name]
        self._tasks.pop(name).cancel()
        if running := self._running_attempts.pop(name, None):
            running.cancel()  # at once, or it could still send a message with the former settings

    async def _run_target(self, name: str) -> None:
        schedule = self._schedules[name]
        wake = self._wakes[name]
        while True:
            wake.clear()
            try:
                wait_s = await self._step(schedule)
            except Exception:
                logger.exception("push.crashed", target=name)
                wait_s = self._note_failure(
                    schedule, PushError("retryable", "crashed", "the push failed on this node; see its log")
                )
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(wait_s):
                    await wake.wait()

    async def _step(self, schedule: TargetSchedule) -> float:
        """Run the next step if it is due on this node (rule 1); return the seconds to wait otherwise."""
        if schedule.has_new_secret:
            schedule.client = None
        if schedule.has_new_secret or schedule.refresh:
            schedule.reset()
            schedule.is_refreshing |= schedule.refresh
            schedule.has_new_secret = False
            schedule.refresh = False

        moment = now()
        reachable = None if self._reachable is None else self._reachable()
        action, at = next_step(schedule, self._state(), self._node, reachable, self._settings, moment)
        if action == "none":
            return _POLL_S
        if at > moment:
            return min(at - moment, _POLL_S)

        if action == "report":
            await self._report_success(schedule, "delivered earlier")
            return 0.0
        await self._attempt(schedule, verifying=action == "verify")
        return 0.0

    # --- attempts ---------------------------------------------------------------------------------

    async def _attempt(self, schedule: TargetSchedule, *, verifying: bool) -> None:
        started = now()
        attempt: TargetAttempt | None = None
        failure: PushError | None = None
        plan = latest_change_index(self._state(), schedule.target)
        try:
            async with contextlib.AsyncExitStack() as slot:
                await slot.enter_async_context(self._attempt_slots)
                client = schedule.client or self._create_client(schedule.target, self._settings)
                schedule.client = client
                check_current = self._make_current_check(schedule)
                await check_current()
                next_reading_at = now() + verify_every_s(schedule, self._settings) * self._jitter()
                attempt = TargetAttempt(schedule, client, self._state(), next_reading_at, verifying=verifying)
                with contextlib.closing(client):
                    await self._run(schedule, attempt, check_current, slot)
            attempt.raise_if_all_zones_failed()
        except PushError as error:
            failure = error

        if attempt is not None:
            self._rest(schedule, attempt, has_failed=failure is not None)
        took_s = now() - started
        if failure is not None:
            if failure.kind != "cut-off":
                self._on_attempt(schedule.target.name, False, took_s)
            await self._failed(schedule, failure, plan, attempt)
        elif attempt is not None and attempt.has_result:
            self._on_attempt(schedule.target.name, True, took_s)
            await self._succeeded(schedule, attempt, took_s)

    async def _run(
        self,
        schedule: TargetSchedule,
        attempt: TargetAttempt,
        check_current: CheckCurrent,
        slot: contextlib.AsyncExitStack,
    ) -> None:
        """Run the attempt until it ends, is stuck, or gives way to a newer change. Raises ``PushError``."""
        name = schedule.target.name

        async def check_before_sending() -> None:  # rule 2
            await check_current()
            if self._state().deliveries.get(name, _NO_DELIVERY).applied_index > attempt.plan:
                raise PushError("cut-off", "overtaken", "another node has pushed newer records in the meantime")

        if now() >= schedule.next_serial_at:
            schedule.next_serial_at = now() + self._settings.serial_every_s * self._jitter()
        running = asyncio.ensure_future(attempt.run(check_before_sending))
        self._running_attempts[name] = running
        try:
            await self._watch(schedule, attempt, running, slot)
        finally:
            running.cancel()
            await asyncio.wait([running])
            self._collect_zones(schedule)

    async def _watch(
        self,
        schedule: TargetSchedule,
        attempt: TargetAttempt,
        running: asyncio.Future[None],
        slot: contextlib.AsyncExitStack,
    ) -> None:
        started = now()
        seen_state = None
        is_change_due = False
        while True:
            await asyncio.wait([running], timeout=_WATCH_S)
            if running.done():
                return running.result()

            state = self._state()
            if state is not seen_state:
                seen_state = state
                is_change_due = latest_change_index(state, schedule.target) > attempt.plan
            is_asked = schedule.refresh or schedule.has_new_secret
            if (is_change_due or is_asked) and attempt.can_give_way():
                return attempt.note_interruption()

            active_until = attempt.pacer.active_until
            if now() > max(started, active_until) + self._settings.attempt_s:
                text = f"the attempt made no progress for {self._settings.attempt_s:g} s"
                raise PushError("retryable", "deadline", text)
            if active_until > now() + _POLL_S:  # the other targets must not wait for this provider
                await slot.aclose()
            if active_until > started:
                await self._report_working(schedule, attempt)

    def _collect_zones(self, schedule: TargetSchedule) -> None:
        """Store the records that the target refuses, and log the new ones."""
        known = schedule.failed
        schedule.collect_zones(self._settings, now())
        for key in list(schedule.failed.keys() - known.keys())[:FAILURES_MAX]:
            detail = failure_text(RecordFailure(*key, "", str(schedule.failed[key])))
            logger.warning("push.record_failed", target=schedule.target.name, detail=detail)

    def _rest(self, schedule: TargetSchedule, attempt: TargetAttempt, *, has_failed: bool) -> None:
        """Put off the next verifying for as long as the attempt's requests cost; see ``node.push.pacing``."""
        state = self._state()
        target = schedule.target
        # Other targets at this provider may have the same account, and other nodes verify them.
        sharers = sum(
            (row.spec.kind, row.spec.url) == (target.kind, target.url) for row in state.targets.values()
        )
        count = attempt.count_verifying_requests()
        if has_failed and schedule.is_failure_lasting:  # all nodes repeat a failed attempt
            count = attempt.count_requests() * len(state.voter_names)
        schedule.rest_until = max(schedule.rest_until, now() + count * sharers * attempt.pacer.spacing_s)

    def _make_current_check(self, schedule: TargetSchedule) -> CheckCurrent:
        """Return a check that raises ``PushError`` if this node may not send to the target now (rule 2)."""
        asked_at = -CURRENT_FOR_S

        async def check_current() -> None:
            nonlocal asked_at
            begun = now()
            name = schedule.target.name
            if begun >= asked_at + CURRENT_FOR_S:
                if not await self._is_current():
                    text = "this node cannot reach the majority; another one pushes"
                    raise PushError("cut-off", "cut-off", text)
                asked_at = begun  # the read proves the majority only for the time at which it began
            if self._state().deliveries.get(name, _NO_DELIVERY).paused:
                raise PushError("cut-off", "stopped", f"{name} was paused in the meantime")

        return check_current

    async def _succeeded(self, schedule: TargetSchedule, attempt: TargetAttempt, attempt_s: float) -> None:
        schedule.clear_backoff()
        schedule.problem = None
        schedule.worked_s += attempt_s
        name = schedule.target.name
        delivery = self._state().deliveries.get(name, _NO_DELIVERY)
        plan = attempt.delivered
        if attempt.count_waiting_zones() and plan <= delivery.applied_index:
            await self._report_working(schedule, attempt)
            return

        replaced = schedule.replaced_count
        took_s = schedule.worked_s
        schedule.replaced_count = 0
        schedule.worked_s = 0.0
        schedule.is_refreshing = False
        if replaced:
            schedule.sent_at = now()
            event = "push.repaired" if attempt.is_verifying else "push.sent"
            logger.info(event, target=name, plan=plan, rrsets=replaced, took_ms=_ms(took_s))

        if (replaced and schedule.former) or should_report_success(schedule, delivery, self._node, plan):
            schedule.unreported = plan
            rrsets = f"{pluralize(replaced, 'RRset')} replaced" if replaced else "nothing to replace"
            await self._report_success(schedule, f"{rrsets} in {_ms(took_s)} ms")

    async def _failed(
        self, schedule: TargetSchedule, error: PushError, plan: int, attempt: TargetAttempt | None
    ) -> None:
        """Schedule the next attempt, and report the failure if it is news to the cluster."""
        self._note_failure(schedule, error)
        schedule.tried_plan = plan
        step = None if attempt is None else attempt.step
        if step is not None and step.is_background:
            schedule.new_plan_at = now() + error.retry_after_s

        verifying = schedule.behind_since is None and not schedule.is_refreshing
        schedule.is_refreshing = False
        # While nothing is due, a lost packet or a quick restart is no news. The next attempt follows in half a second.
        is_glitch = verifying and error.kind == "retryable" and schedule.failures == 1
        if error.kind == "cut-off" or is_glitch:
            return

        state = self._state()
        delivery = state.deliveries.get(schedule.target.name, Delivery())
        # A later success of another node hides our failure in the status, although that node may be dead by
        # now. So we repeat our report, but rarely: the other node may just have a better route, and would
        # answer each of our reports with its own.
        is_old = now() >= schedule.reported_at + verify_every_s(schedule, self._settings)
        is_hidden = is_old and not delivery.has_latest_failed
        if schedule.reported_code != error.code or not delivery.has_failed(self._node) or is_hidden:
            logger.warning("push.failed", target=schedule.target.name, kind=error.kind, detail=str(error))
            plan = latest_change_index(state, schedule.target)
            if await self._report(schedule, plan, ok=False, detail=str(error)):
                schedule.reported_code, schedule.reported_at = error.code, now()

    def _note_failure(self, schedule: TargetSchedule, error: PushError | None) -> float:
        """Store the error of a target, or None for a lost report; return the delay before the next attempt."""
        schedule.failures = min(schedule.failures + 1, 100)
        schedule.problem = error
        wait_s = back_off_s(schedule.failures, self._settings, self._random(), error)
        schedule.retry_at = now() + wait_s
        schedule.new_plan_at = schedule.retry_at
        return wait_s

    # --- reports ----------------------------------------------------------------------------------

    async def _report_success(self, schedule: TargetSchedule, detail: str) -> None:
        """Report the delivered plan. It stays ``unreported`` until the log has the report (rule 4)."""
        plan = schedule.unreported
        if plan is None:
            return
        if await self._report(schedule, plan, ok=True, detail=detail):
            # Keep the replaced records that did not fit into this report for the next one.
            schedule.former = dict(islice(schedule.former.items(), 2 * FORMER_MAX, None))
            schedule.unreported = None
            schedule.known_report = summarize_report(plan, failures_of(schedule), len(schedule.failed))
            schedule.reported_code = ""
            schedule.created_names = {}
            schedule.clear_backoff()
        else:
            self._note_failure(schedule, None)

    async def _report_working(self, schedule: TargetSchedule, attempt: TargetAttempt) -> None:
        """Repeat the last delivery in a report, if the target has been behind for a while (rule 5)."""
        since = schedule.behind_since
        if since is None or now() < max(since + self._settings.takeover_s / 2, schedule.next_sign_at):
            return
        # Each such report would end our failure in the status, only for the attempt to fail again.
        if schedule.problem is not None and not attempt.has_compared:
            return

        schedule.next_sign_at = now() + SIGN_EVERY_S
        delivery = self._state().deliveries.get(schedule.target.name, _NO_DELIVERY)
        waiting = f"{attempt.count_waiting_zones()} of {pluralize(len(schedule.zones), 'zone')}"
        start = f"{CHANGES_ARE_PUSHED}; " if attempt.has_pushed_changes else ""
        pace = ", at the rate that the provider allows" if attempt.pacer.spacing_s else ""
        report = ReportPush(
            schedule.target.name,
            self._node,
            delivery.applied_index,
            ok=True,
            detail=f"{start}{waiting} left{pace}",
            failures=delivery.failures,
            failed=delivery.failed,
            negative_ttls=delivery.negative_ttls,
        )
        await self._propose(report)

    async def _report(self, schedule: TargetSchedule, plan: int, ok: bool, detail: str) -> bool:
        """Propose the result of an attempt, and return whether the log has it.

        A report that was committed but refused counts too. Its target may have been deleted, for example, so
        there is no point in repeating it.
        """
        report = ReportPush(schedule.target.name, self._node, plan, ok, detail)
        if ok:
            report = msgspec.structs.replace(
                report,
                failures=failures_of(schedule),
                failed=len(schedule.failed),
                former=tuple(
                    PushedOver(*key, ttl) for key, ttl in islice(schedule.former.items(), 2 * FORMER_MAX)
                ),
                negative_ttls=negative_ttls_of(schedule),
                created_names=tuple(islice(schedule.created_names.items(), NAMES_MAX)),
            )

        outcome = await self._propose(report)
        return isinstance(outcome, Committed) and isinstance(outcome.result, Accepted | Refused)

    def _jitter(self) -> float:
        """Return a factor between 0.9 and 1.1, so that the targets are not all read at the same moment."""
        return 0.9 + self._random() / 5


def _ms(seconds: float) -> int:
    return round(seconds * 1000)


def desired_index(state: State, target: Target) -> int:
    """Return the log index that a target should have, or 0 if it gets no records.

    Any thread may call this. It visits all zones and services of the target, so it is slow for a large State.
    """
    return latest_change_index(state, target) if zones_of(state, target) else 0
