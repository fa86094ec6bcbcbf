"""Keeps push targets up to date, with one attempt at a time for each target.

Every node runs a pusher. A *plan* is the set of records that a target should hold. A value called ``plan`` is
its number, which is the log index of the latest change that affects the target. An attempt is *verifying* if
the target should be up to date already, so that the attempt only looks for something to repair.

1. The assigned node pushes. The State determines which one that is; see ``node.push.schedule``.
2. Before it sends, a node confirms by a linearizable read that it belongs to the majority, and that no other node has
   pushed newer records. So an isolated or slow node does not push an old state.
3. An attempt reads only the RRsets that changed since the last one, unless there is a reason to doubt the others.
4. A zone that fails does not stop the others. The attempt fails if all zones do, or the server itself.
5. The result is reported in the log. A report that is lost is repeated.

For example, an address of www is withdrawn. The assigned node (rule 1) confirms its majority (2), finds the target's
serials unchanged, and so reads and replaces only www (3). Its report (5) tells the other nodes that nothing is due.
"""

import asyncio
import contextlib
import random
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from itertools import islice

import msgspec
import structlog

from node.push.clients import create_threaded_client, credential
from node.push.delivery import (
    FORMER_MAX,
    WHOLE_ZONE,
    CheckCurrent,
    Comparison,
    DeliveryOptions,
    PushClient,
    PushReplacement,
    RecordKey,
    collect_zone_errors,
    compare,
    deliver,
    find_size_errors,
    plan_zones,
    whole_zone,
)
from node.push.desired_rrsets import ZonePlan, latest_change_index, zones_of
from node.push.errors import PushError
from node.push.schedule import (
    TargetSchedule,
    back_off_s,
    failures_of,
    negative_ttls_of,
    next_step,
    should_report_success,
    verify_every_s,
)
from node.push.settings import PusherSettings
from node.push.write_proofs import iter_failover_keys
from node.state.apply.push_targets import FAILURES_MAX, NAMES_MAX, TARGET, PushProgress
from node.state.model.command import Command
from node.state.model.command_types import PushedOver, RecordFailure, ReportPush, Target
from node.state.state import Accepted, Delivery, Refused, State, find_publisher
from node.state.texts.problems import failure_text
from node.util.tasks import start_task
from node.util.text import pluralize
from node.zone.name import Name
from raft.proposal import Committed, Outcome

logger = structlog.get_logger()

Propose = Callable[[Command], Awaitable[Outcome]]
CreateClient = Callable[[Target, PusherSettings], PushClient]

_POLL_S = 1.0
"""Maximum seconds between two steps: the reachability of nodes changes without a log entry."""
_FIRST_VERIFY_S = 2.0
_NO_DELIVERY = Delivery()
CURRENT_FOR_S = 1.0
"""Seconds after a linearizable read in which no other one is needed to send."""


class Pusher:
    """Makes all targets hold the records of the newest State.

    Call its methods in the main event loop, except for ``diff``, ``progress`` and ``find_pushers``. A failed
    push raises nothing to the caller: the pusher reports it in the log and tries again.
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
            has_new_secret = credential(schedule.target, before) != credential(schedule.target, settings)
            if schedule.problem is not None or has_new_secret:
                schedule.reset()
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
            try:
                async with asyncio.timeout(self._settings.attempt_s):
                    with contextlib.closing(self._create_client(definition, self._settings)) as client:
                        return await compare(client, self._state(), definition)
            except TimeoutError:
                raise PushError("retryable", "deadline", self._timeout_text()) from None

    def progress(self) -> tuple[PushProgress, ...]:
        """Return for each target the log index that it should have, and the seconds that it is behind.

        Any thread may call it.
        """
        state = self._state()
        now = 0.0 if self._loop is None else self._loop.time()
        pushers = self.find_pushers()
        rows = []
        for name, stored in sorted(state.targets.items()):
            schedule = self._schedules.get(name)
            since = None if schedule is None else schedule.behind_since
            goal = desired_index(state, stored.spec)
            rows.append(PushProgress(name, goal, 0.0 if since is None else max(0.0, now - since), pushers))
        return tuple(rows)

    def find_pushers(self) -> tuple[str, ...]:
        """Return the members that can push, as far as this node knows. Any thread may call it."""
        members = self._state().voter_names
        reachable = members if self._reachable is None else {self._node, *self._reachable()}
        return tuple(name for name in members if name in reachable)

    # --- tasks ------------------------------------------------------------------------------------

    def _add_target(self, target: Target) -> None:
        """Start the target's task, or restart it if the definition changed."""
        schedule = self._schedules.get(target.name)
        if schedule is not None:
            if schedule.target == target:
                return
            self._remove_target(target.name)
        first_at = _now() + _FIRST_VERIFY_S * self._random()
        self._schedules[target.name] = TargetSchedule(target, next_verify_at=first_at, next_serial_at=first_at)
        self._wakes[target.name] = asyncio.Event()
        self._tasks[target.name] = start_task(self._run_target(target.name), f"pushes to {target.name}")

    def _remove_target(self, name: str) -> None:
        del self._schedules[name], self._wakes[name]
        self._tasks.pop(name).cancel()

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
        now = _now()
        reachable = None if self._reachable is None else self._reachable()
        action, at = next_step(schedule, self._state(), self._node, reachable, self._settings, now)
        if action == "none":
            return _POLL_S
        if at > now:
            return min(at - now, _POLL_S)

        if action == "report":
            await self._report_success(schedule, "delivered earlier")
            return 0.0
        await self._attempt(schedule, verifying=action == "verify")
        return 0.0

    # --- attempts ---------------------------------------------------------------------------------

    async def _attempt(self, schedule: TargetSchedule, *, verifying: bool) -> None:
        started = _now()
        if schedule.refresh:
            schedule.reset()
        schedule.next_serial_at = started + self._settings.serial_every_s * self._jitter()

        failure: PushError | None = None
        replaced = 0
        try:
            async with self._attempt_slots, asyncio.timeout(self._settings.attempt_s):
                with contextlib.closing(self._create_client(schedule.target, self._settings)) as client:
                    replaced = await self._synchronize(schedule, client, verifying=verifying)
        except TimeoutError:
            failure = PushError("retryable", "deadline", self._timeout_text())
        except PushError as error:
            failure = error

        took_s = _now() - started
        if failure is None or failure.kind != "cut-off":
            self._on_attempt(schedule.target.name, failure is None, took_s)
        if failure is None:
            await self._succeeded(schedule, replaced, took_s, verifying=verifying)
        else:
            await self._failed(schedule, failure, verifying=verifying)

    async def _synchronize(self, schedule: TargetSchedule, client: PushClient, *, verifying: bool) -> int:
        """Make the target hold the records of the newest State; return the number of replaced RRsets.

        Raises ``PushError`` if no zone of the target can be changed (rule 4).
        """
        check_current = self._make_current_check(schedule)
        await check_current()
        # Forget the last message only after that check. A node that is cut off has yet to learn of newer pushes,
        # and ``next_step`` then needs ``sent_plan`` to see that our message may have overwritten one of them.
        schedule.sent_plan = None

        target = schedule.target
        attempt = _Attempt(schedule, client, self._state(), verifying=verifying)

        async def check_before_sending() -> None:  # rule 2
            await check_current()
            if self._state().deliveries.get(target.name, _NO_DELIVERY).applied_index > attempt.plan:
                raise PushError("cut-off", "overtaken", "another node has pushed newer records in the meantime")
            schedule.sent_plan = attempt.plan

        def is_change_due() -> bool:
            return latest_change_index(self._state(), target) > attempt.plan

        await attempt.read_serials()
        zone_plans = await attempt.choose_rrsets()
        for zone_plan in zone_plans:
            await attempt.deliver_zone(zone_plan, check_before_sending)

        # Test whether the target would accept a failover; see ``node.push.write_proofs``. This comes last, so
        # that it delays no real failover. If both a change and a proof of an RRset fail, we keep the error of
        # the change, which says more.
        await attempt.look_ahead(zone_plans)
        refusals = await schedule.proofs.run(client, is_change_due)
        failed = refusals | attempt.failed
        if attempt.zones and all(whole_zone(zone) in failed for zone in attempt.zones):
            raise failed[whole_zone(attempt.zones[0])]

        if attempt.reads_all:
            schedule.next_verify_at = _now() + verify_every_s(schedule, self._settings) * self._jitter()
        else:  # records that were not tried this time still count as refused
            failed |= {key: error for key, error in schedule.failed.items() if key not in attempt.tried}
        if attempt.retried or attempt.reads_all or failed != schedule.failed:
            self._record_failures(schedule, failed)

        schedule.verified = attempt.plan
        schedule.serials = attempt.serials
        return attempt.replaced_count

    def _make_current_check(self, schedule: TargetSchedule) -> CheckCurrent:
        """Return a check that raises ``PushError`` if this node may not send to the target now (rule 2)."""
        asked_at = -CURRENT_FOR_S

        async def check_current() -> None:
            nonlocal asked_at
            begun = _now()
            name = schedule.target.name
            if begun >= asked_at + CURRENT_FOR_S:
                if not await self._is_current():
                    text = "this node cannot reach the majority; another one pushes"
                    raise PushError("cut-off", "cut-off", text)
                asked_at = begun  # the read proves the majority only for the time at which it began
            if self._state().deliveries.get(name, _NO_DELIVERY).paused:
                raise PushError("cut-off", "stopped", f"{name} was paused in the meantime")

        return check_current

    async def _succeeded(
        self, schedule: TargetSchedule, replaced: int, took_s: float, *, verifying: bool
    ) -> None:
        schedule.failures = 0
        schedule.retry_at = 0.0
        schedule.problem = None
        name = schedule.target.name
        plan = schedule.verified
        if replaced:
            schedule.sent_at = _now()
            event = "push.repaired" if verifying else "push.sent"
            logger.info(event, target=name, plan=plan, rrsets=replaced, took_ms=_ms(took_s))

        delivery = self._state().deliveries.get(name, Delivery())
        if (replaced and schedule.former) or should_report_success(schedule, delivery, self._node, plan):
            schedule.unreported = plan
            rrsets = f"{pluralize(replaced, 'RRset')} replaced" if replaced else "nothing to replace"
            await self._report_success(schedule, f"{rrsets} in {_ms(took_s)} ms")

    def _record_failures(self, schedule: TargetSchedule, failed: Mapping[RecordKey, PushError]) -> None:
        """Store the records that the target refuses, and log the new ones."""
        for key in list(failed.keys() - schedule.failed.keys())[:FAILURES_MAX]:
            detail = failure_text(RecordFailure(*key, "", str(failed[key])))
            logger.warning("push.record_failed", target=schedule.target.name, detail=detail)
        schedule.set_failed(failed, self._settings, _now())

    async def _failed(self, schedule: TargetSchedule, error: PushError, *, verifying: bool) -> None:
        """Schedule the next attempt, and report the failure if it is news to the cluster."""
        self._note_failure(schedule, error)
        # While nothing is due, a lost packet or a quick restart is no news. The next attempt follows in half a second.
        is_glitch = verifying and error.kind == "retryable" and schedule.failures == 1
        if error.kind == "cut-off" or is_glitch:
            return

        state = self._state()
        delivery = state.deliveries.get(schedule.target.name, Delivery())
        # A later success of another node hides our failure in the status, although that node may be dead by
        # now. So we repeat our report, but rarely: the other node may just have a better route, and would
        # answer each of our reports with its own.
        is_old = _now() >= schedule.reported_at + verify_every_s(schedule, self._settings)
        is_hidden = is_old and not delivery.has_latest_failed
        if schedule.reported_code != error.code or not delivery.has_failed(self._node) or is_hidden:
            logger.warning("push.failed", target=schedule.target.name, kind=error.kind, detail=str(error))
            plan = latest_change_index(state, schedule.target)
            if await self._report(schedule, plan, ok=False, detail=str(error)):
                schedule.reported_code, schedule.reported_at = error.code, _now()

    def _note_failure(self, schedule: TargetSchedule, error: PushError | None) -> float:
        """Store the error of a target, or None for a lost report; return the delay before the next attempt."""
        schedule.failures = min(schedule.failures + 1, 100)
        schedule.problem = error
        wait_s = back_off_s(schedule.failures, self._settings, self._random(), error)
        schedule.retry_at = _now() + wait_s
        return wait_s

    # --- reports ----------------------------------------------------------------------------------

    async def _report_success(self, schedule: TargetSchedule, detail: str) -> None:
        """Report the delivered plan. It stays ``unreported`` until the log has the report (rule 5)."""
        plan = schedule.unreported
        if plan is None:
            return
        if await self._report(schedule, plan, ok=True, detail=detail):
            # Keep the replaced records that did not fit into this report for the next one.
            schedule.former = dict(islice(schedule.former.items(), 2 * FORMER_MAX, None))
            schedule.unreported = None
            schedule.reported_code = ""
            schedule.created_names = {}
            schedule.failures = 0
            schedule.retry_at = 0.0
        else:
            self._note_failure(schedule, None)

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

    def _timeout_text(self) -> str:
        return f"the attempt took longer than {self._settings.attempt_s:g} s"


class _Attempt:
    """The steps that bring one target to one State, and their results."""

    def __init__(self, schedule: TargetSchedule, client: PushClient, state: State, *, verifying: bool) -> None:
        self._schedule = schedule
        self._target = schedule.target
        self._client = client
        self._state = state
        self._verifying = verifying
        self._started_at = _now()
        self._delivery = state.deliveries.get(self._target.name, _NO_DELIVERY)

        self.plan = latest_change_index(state, self._target)
        self.zones = zones_of(state, self._target)
        self.failed = find_size_errors(state, self._target)
        self.serials: dict[Name, int | None] = {}
        self.reads_all = False
        self.retried: set[RecordKey] = set()
        """Records that the target has refused before, and that are due again."""
        self.tried: set[tuple[Name, Name, int]] = set()
        """A plain tuple equals its ``RecordKey``, and is quicker to make for each RRset of a large zone."""
        self.replaced_count = 0

    async def read_serials(self) -> None:
        for zone in self.zones:
            with collect_zone_errors(self.failed, zone):
                self.serials[zone] = await self._client.serial(zone)

    async def choose_rrsets(self) -> tuple[ZonePlan, ...]:
        """Return the RRsets to compare with the target (rule 3). Call it after ``read_serials``."""
        if self._started_at >= self._schedule.failed_retry_at:
            self.retried.update(self._schedule.failed)
            self.tried.update(self.retried)

        self.reads_all = self._must_read_all()
        since = 0 if self.reads_all else self._schedule.verified
        return await plan_zones(self._state, self._target, since, {key.name for key in self.retried})

    def _must_read_all(self) -> bool:
        schedule = self._schedule
        is_first = not schedule.verified
        is_requested = schedule.verified < self._delivery.refresh_index
        # After a failure of any node, the serials alone must not make the target synced.
        is_doubted = self._delivery.has_latest_failed or schedule.problem is not None
        is_due = self._verifying and (is_doubted or self._started_at >= schedule.next_verify_at)
        is_changed_by_others = self.serials != schedule.serials
        retries_zone = any(key.type == WHOLE_ZONE for key in self.retried)
        return is_first or is_requested or is_due or is_changed_by_others or retries_zone

    async def deliver_zone(self, zone_plan: ZonePlan, check_current: CheckCurrent) -> None:
        """Replace the RRsets that differ. Errors of the zone or its records go to ``failed`` (rule 4)."""
        zone = zone_plan.zone
        if whole_zone(zone) in self.failed:
            return

        schedule = self._schedule
        suspects = schedule.suspects.setdefault(zone, {})
        options = DeliveryOptions(
            self.plan + self._delivery.fence_base,
            self._target.ownership,
            self._target.fence,
            raise_fence=not self._verifying,
        )
        self.tried |= {(zone, *desired.key) for desired in zone_plan.rrsets}

        with collect_zone_errors(self.failed, zone):
            result = await deliver(self._client, zone_plan, options, check_current, suspects, schedule.former)
            self.replaced_count += len(result.replaced)
            self.failed |= {RecordKey(zone, *key): error for key, error in result.failed.items()}
            schedule.created_names |= _find_created_names(
                self._state, self._delivery, zone_plan, result.replaced
            )
            if result.replaced:  # or the next attempt would take our change for that of another writer
                self.serials[zone] = await self._client.serial(zone)

    async def look_ahead(self, zone_plans: Sequence[ZonePlan]) -> None:
        """Queue the proofs that a failover would be accepted, and read the negative TTLs."""
        keys: dict[RecordKey, None] = {}
        for zone_plan in zone_plans:
            if whole_zone(zone_plan.zone) not in self.failed:
                keys |= dict.fromkeys(iter_failover_keys(self._state, self._target, zone_plan))

        proofs = self._schedule.proofs
        if self.reads_all:
            proofs.begin_round(keys)
        if self._schedule.problem is not None:
            proofs.retry_refused()
        proofs.add(keys)

        if self.reads_all:
            await self._read_negative_ttls(dict.fromkeys(key.zone for key in keys))

    async def _read_negative_ttls(self, zones: Collection[Name]) -> None:
        schedule = self._schedule
        schedule.negative_ttls = {zone: ttl for zone, ttl in schedule.negative_ttls.items() if zone in zones}
        for zone in zones:
            with contextlib.suppress(PushError):  # it is only for advice
                if (ttl := await self._client.negative_ttl(zone)) is not None:
                    schedule.negative_ttls[zone] = ttl


def _find_created_names(
    state: State, delivery: Delivery, zone_plan: ZonePlan, replaced: Sequence[PushReplacement]
) -> dict[Name, int]:
    """Return the new names that the target had no records for; see ``Delivery.created_names``."""
    added = {change.key for change in replaced if change.before is None}
    names = {name for name, _ in added}
    names -= {change.name for change in replaced if change.before is not None}
    names -= {desired.name for desired in zone_plan.rrsets if desired.rdatas and desired.key not in added}

    zone = state.zones.get(zone_plan.zone)
    created = {}
    for name in sorted(names):
        source = find_publisher(state, name) or (None if zone is None else zone.node(name))
        if source is not None and source.index > delivery.applied_index:
            created[name] = source.index
    return created


def _now() -> float:
    return asyncio.get_running_loop().time()


def _ms(seconds: float) -> int:
    return round(seconds * 1000)


def desired_index(state: State, target: Target) -> int:
    """Return the log index that a target should have, or 0 if it gets no records.

    Any thread may call this. It visits all zones and services of the target, so it is slow for a large State.
    """
    return latest_change_index(state, target) if zones_of(state, target) else 0
