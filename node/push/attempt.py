"""One attempt to bring a target to one State, in steps of one zone each.

1. Changes come first. Their steps read only the RRsets that changed, and zones without a change cost no request.
2. Then comes background work: the zones of a new or refreshed target, and if the attempt is verifying, full readings,
   refused records and serials that are due.
3. Each step stores its progress in the schedule. So an attempt can end after any step, and does so after about
   ``SLICE_S``. The next one chooses its steps from the newest State.
4. A step may be interrupted for a newer change, except while it sends a message.
5. A zone that fails or must wait does not stop the others.
6. Last, it asks whether the provider has finished the changes that it runs in the background. It waits for that only
   while no step is due.

For example, a new target has 300 zones, and its provider takes 50 requests a minute. A server fails after 40 zones.
The step for the next zone is interrupted (rule 4), the failover is sent (1), and the work goes on with zone 41 (3).
"""

import asyncio
import contextlib
import itertools
from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

from node.push.delivery import (
    CheckCurrent,
    DeliveryOptions,
    DeliveryResult,
    PushClient,
    PushReplacement,
    RecordKey,
    deliver,
    whole_zone,
)
from node.push.desired_rrsets import ZonePlan, latest_change_index, latest_zone_changes
from node.push.errors import PushError
from node.push.pacing import now
from node.push.planning import find_size_errors, plan_zones
from node.push.schedule import TargetSchedule
from node.push.write_proofs import iter_failover_keys, send_proofs
from node.push.zone_progress import ZoneProgress
from node.state.apply.push_targets import TARGET
from node.state.publishers import find_publisher
from node.state.state import Delivery, State
from node.zone.name import Name
from node.zone.rrset import A

SLICE_S = 1.0
_STEPS_MIN = 3
"""An attempt makes at least so many steps, so that each of the queues that take turns gets one."""
_PLANNED_ZONES_MAX = 100
"""Planning visits all services, so it is done for many steps at once."""
_STOPS_MAX = 2
"""After so many errors of the whole target in one zone, we test another. An outage has been reported by then."""
BULK_S = 2.0
"""A step for a change that takes longer is a bulk change, and gives way to a newer one."""
INTERRUPTIONS_MAX = 3
"""A step that was interrupted so often without any progress runs to its end, or constant changes would starve it."""
VERIFYING_INTERRUPTIONS_MAX = 100
"""Verifying has more patience. A failover waits for it only if no reading of a zone fits between two changes."""


class Step(NamedTuple):
    """Work on one zone."""

    zone: Name
    since: int | None
    """The RRsets that changed after this plan are compared: all for 0. None only reads the serial."""
    is_background: bool
    is_retry: bool
    """Whether the names with refused records are compared, too."""


class TargetAttempt:
    """Makes the steps that are due, and stores their results in the schedule."""

    def __init__(
        self,
        schedule: TargetSchedule,
        client: PushClient,
        state: State,
        next_reading_at: float,
        *,
        verifying: bool,
    ) -> None:
        """``next_reading_at`` is when the zones that this attempt reads in full are due again."""
        self._schedule = schedule
        self._target = schedule.target
        self._client = client
        self._state = state
        self._next_reading_at = next_reading_at
        self.is_verifying = verifying
        self._delivery = state.deliveries.get(self._target.name, Delivery())
        self._changes = latest_zone_changes(state, self._target)
        self._size_errors = find_size_errors(state, self._target)
        self._plans: dict[Step, ZonePlan] = {}
        self._ends_at = now() + SLICE_S
        self._step_started_at = now()
        self._result = DeliveryResult()

        self.plan = latest_change_index(state, self._target)
        self.step: Step | None = None
        """The step that is running, or that has failed."""
        self._has_made_steps = False
        self.has_compared = False
        """Whether the records of at least one zone were compared, or refused."""
        self.pacer = client.pacer
        self._first_request = self.pacer.request_count
        self._first_verifying_request: int | None = None
        self._is_interrupted = False
        # After a failure of any node, the serials alone must not make the target synced.
        self._is_doubted = self._delivery.has_latest_failed or schedule.problem is not None

        # A node that only looks after its own late message leaves the rest to the assigned one.
        self._is_late = schedule.may_have_overwritten(self._delivery)

        schedule.follow_log(state, self._changes, self.plan)
        schedule.mark_due_work(state, now())
        self._required = self._find_required_plan()
        for progress in schedule.zones.values():
            if progress.read < self._required:
                progress.read_at = 0.0

    @property
    def has_read_required(self) -> bool:
        """Whether all zones of a new or refreshed target have been read."""
        return all(progress.read >= self._required for progress in self._schedule.zones.values())

    @property
    def has_pushed_changes(self) -> bool:
        """Whether the target has taken all changes since its definition, and refuses nothing."""
        return all(awaited.work != "change" for awaited in self._schedule.running) and all(
            progress.pushed == self.plan and not progress.failed for progress in self._schedule.zones.values()
        )

    @property
    def delivered(self) -> int:
        """The newest plan that the target has in all zones, except for the records that it refuses."""
        if not self.has_read_required:
            return self._delivery.applied_index
        plans = [progress.pushed for progress in self._schedule.zones.values()]
        plans += [max(awaited.delivered, self._delivery.applied_index) for awaited in self._schedule.running]
        return min(plans, default=self.plan)

    @property
    def has_result(self) -> bool:
        """Whether the attempt shows that the target works."""
        return self.has_compared or not (self._is_doubted or self._is_interrupted)

    def count_requests(self) -> int:
        return self.pacer.request_count - self._first_request

    def count_verifying_requests(self) -> int:
        first = self._first_verifying_request
        return 0 if first is None else self.pacer.request_count - first

    def raise_if_all_zones_failed(self) -> None:
        """Raise the ``PushError`` of the first zone if each zone has just been refused, or was before."""
        errors = [self._schedule.failed.get(whole_zone(zone)) for zone in self._schedule.zones]
        if self.has_result and errors and errors[0] is not None and all(errors):
            raise errors[0]

    def count_waiting_zones(self) -> int:
        running = {awaited.change.key.zone for awaited in self._schedule.running}
        return sum(
            progress.pushed < self.plan or progress.read < self._required or zone in running
            for zone, progress in self._schedule.zones.items()
        )

    def can_give_way(self) -> bool:
        """Return whether the attempt may be cancelled now for a newer change (rule 4)."""
        if self.step is None:
            return self._has_made_steps
        if self.pacer.is_sending or self._is_starved(self.step):
            return False
        return self.step.is_background or now() > self._step_started_at + BULK_S

    def note_interruption(self) -> None:
        self._is_interrupted = True
        if self.step is not None:
            interruptions = self._schedule.zones[self.step.zone].interruptions
            interruptions[self.step.is_background] += 1
            if self._result.replaced:
                interruptions.clear()

    async def run(self, check_current: CheckCurrent) -> None:
        """Raises ``PushError`` if the whole target fails."""
        await self._run_steps(self._choose_changes(), check_current)
        if now() < self._ends_at or not self._choose_changes():
            if self.is_verifying:
                self._first_verifying_request = self.pacer.request_count
            await self._run_steps(self._choose_background(), check_current)

        self._has_made_steps = True
        if not self.has_compared:
            await self._wait_for_zones()
        # Test whether the target would accept a failover. This comes last, so that it delays no real one.
        await send_proofs(self._client, (progress.proofs for progress in self._schedule.zones.values()))
        await self._confirm_changes()

    # --- the order of the steps -------------------------------------------------------------------

    def _find_required_plan(self) -> int:
        """Return the plan since which each zone must have had a full reading before we report a delivery."""
        schedule = self._schedule
        required = max(schedule.unlisted_plan, int(schedule.is_refreshing))
        requested = max(TARGET.index_of(self._state, self._target.name), self._delivery.refresh_index)
        if requested > self._delivery.applied_index:
            return max(required, schedule.defined_index, self._delivery.refresh_index)
        return required

    def _list_ready_zones(self) -> dict[Name, ZoneProgress]:
        """Return the zones that need not wait, the one with the oldest change first."""
        zones = self._schedule.zones
        moment = now()
        in_order = sorted(zones, key=self._changes.__getitem__)
        return {zone: zones[zone] for zone in in_order if zones[zone].waits_until <= moment}

    def _choose_changes(self) -> list[Step]:
        """Return the steps for changes (rule 1), and for records whose refusal may have passed."""
        ready = self._list_ready_zones()
        changed = [zone for zone, progress in ready.items() if progress.pushed < self.plan]
        retried = [zone for zone, progress in ready.items() if progress.is_retry_due and progress.urgent_tries]
        # The newest change may be a failover behind a bulk change, and the oldest one must not starve.
        zones = _take_turns(changed[::-1], changed, retried)
        return [
            Step(zone, ready[zone].since, is_background=False, is_retry=ready[zone].pushed == self.plan)
            for zone in zones
        ]

    def _choose_background(self) -> list[Step]:
        """Return the steps of rule 2."""
        schedule = self._schedule
        ready = self._list_ready_zones()
        moment = now()
        unread = [zone for zone, progress in reversed(ready.items()) if progress.read < self._required]
        retried: list[Name] = []
        unchecked: list[Name] = []
        if self.is_verifying and moment >= schedule.rest_until and not self._is_late:
            due = [zone for zone, progress in ready.items() if progress.read_at <= moment]
            unread = sorted(due, key=lambda zone: ready[zone].read_at)
            retried = [zone for zone, progress in ready.items() if progress.is_retry_due]
            retried.sort(key=lambda zone: ready[zone].compared_at)
            unchecked = [zone for zone, progress in ready.items() if progress.is_serial_due]
        elif self.is_verifying:
            unread = []

        if self._is_doubted and not unread and not self.has_compared:
            unread = sorted(ready, key=lambda zone: ready[zone].compared_at)[:1]

        since: dict[Name, int | None] = dict.fromkeys(unchecked)
        since |= {zone: ready[zone].since for zone in retried}
        since |= dict.fromkeys(unread, 0)
        zones = _take_turns(retried, unread, unchecked)
        return [
            Step(zone, since[zone], is_background=True, is_retry=ready[zone].is_retry_due) for zone in zones
        ]

    def _is_starved(self, step: Step) -> bool:
        limit = VERIFYING_INTERRUPTIONS_MAX if self.is_verifying else INTERRUPTIONS_MAX
        return self._schedule.zones[step.zone].interruptions[step.is_background] >= limit

    # --- the steps --------------------------------------------------------------------------------

    async def _run_steps(self, steps: Sequence[Step], check_current: CheckCurrent) -> None:
        for number, step in enumerate(steps):
            if number >= _STEPS_MIN and now() >= self._ends_at:
                return
            progress = self._schedule.zones[step.zone]
            self.pacer.work = "change"
            if step.is_background and not self._is_starved(step):
                self.pacer.work = "verifying" if self.is_verifying else "first push"
            self.step = step
            self._step_started_at = now()
            self._result = DeliveryResult()
            was_stopped = progress.is_stopped
            try:
                await self._run_step(step, steps[number : number + _PLANNED_ZONES_MAX], check_current)
            except PushError as error:
                await self._note_error(step, error)
            else:
                progress.interruptions.pop(step.is_background, None)
                if was_stopped and not progress.is_stopped:
                    self._retry_stopped_zones()
                progress.stops = 0
                self.pacer.note_progress()
            self.step = None

    async def _run_step(self, step: Step, next_steps: Sequence[Step], check_current: CheckCurrent) -> None:
        progress = self._schedule.zones[step.zone]
        serial = await self._client.serial(step.zone)
        progress.is_serial_due = False
        if serial != progress.serial:  # another writer has changed the zone
            progress.read_at = 0.0
        if step.since is None:
            return
        if size_error := self._size_errors.get(whole_zone(step.zone)):
            raise size_error

        if step not in self._plans:
            self._plans = await self._plan_steps(step.since, next_steps)
        zone_plan = self._plans[step]
        await self._deliver(step, zone_plan, check_current)

        # A step may compare only some types of a name.
        planned = {RecordKey(step.zone, *desired.key) for desired in zone_plan.rrsets}
        retried_names = self._list_retried_names(step)

        def is_compared(key: RecordKey) -> bool:
            return key in planned or key.name in retried_names

        if step.is_retry:
            progress.proofs.retry_refused()
        failed = {RecordKey(step.zone, *key): error for key, error in self._result.failed.items()}
        self._note_compared(step, is_compared, failed)
        failover_keys = dict.fromkeys(iter_failover_keys(self._state, self._target, zone_plan))
        if step.since == 0:
            progress.proofs.begin_round(failover_keys)
        progress.proofs.forget_others(is_compared, failover_keys)
        progress.proofs.add(failover_keys)
        progress.serial = serial
        if self._result.replaced:  # or the next step would take our change for that of another writer
            progress.serial = await self._client.serial(step.zone)
        if step.since == 0:
            await self._read_negative_ttl(step.zone, has_services=bool(failover_keys))

    async def _plan_steps(self, since: int, steps: Sequence[Step]) -> dict[Step, ZonePlan]:
        """Return the desired RRsets for those of these steps that have this ``since``."""
        by_zone = {step.zone: step for step in steps if step.since == since}
        again = {name for step in by_zone.values() for name in self._list_retried_names(step)}
        plans = {step: ZonePlan(zone, ()) for zone, step in by_zone.items()}
        for zone_plan in await plan_zones(self._state, self._target, since, again, by_zone):
            plans[by_zone[zone_plan.zone]] = zone_plan
        return plans

    def _list_retried_names(self, step: Step) -> set[Name]:
        return {key.name for key in self._schedule.zones[step.zone].list_refusals()} if step.is_retry else set()

    async def _deliver(self, step: Step, zone_plan: ZonePlan, check_current: CheckCurrent) -> None:
        schedule = self._schedule
        progress = schedule.zones[zone_plan.zone]
        options = DeliveryOptions(
            self.plan + self._delivery.fence_base,
            self._target.ownership,
            self._target.fence,
            raise_fence=not self.is_verifying,
        )

        async def check_before_sending() -> None:
            await check_current()
            progress.sent_plan = self.plan

        result = self._result
        # A full reading may find anything missing, whatever the zone has got before.
        delivered = progress.pushed if step.since else 0
        try:
            await deliver(
                self._client,
                zone_plan,
                options,
                check_before_sending,
                progress.suspects,
                schedule.former,
                result,
            )
        finally:  # the messages before an error or an interruption count, too
            running = self._client.running
            schedule.running.add(running, delivered, self.pacer.work)
            running.clear()
            schedule.replaced_count += len(result.replaced)
            schedule.created_names |= _find_created_names(
                self._state, self._delivery, zone_plan, result.replaced
            )

    def _note_compared(
        self, step: Step, is_compared: Callable[[RecordKey], bool], failed: Mapping[RecordKey, PushError]
    ) -> None:
        """Store the result of a step. Records that were refused before and not compared still count as refused."""
        progress = self._schedule.zones[step.zone]
        progress.count_try(failed, is_change=not step.is_background, is_retry=step.is_retry)
        if step.since == 0:
            progress.failed = {}
            progress.read = self.plan
            progress.read_at = self._next_reading_at
        progress.failed = {key: error for key, error in progress.failed.items() if not is_compared(key)}
        progress.failed |= failed
        # A zone that has left the target is only due for its removed records. Nobody could end a lasting refusal.
        if not progress.urgent_tries and not self._target.covers(step.zone):
            progress.failed = {}
        progress.pushed = self.plan
        progress.compared_at = now()
        if step.is_retry or step.since == 0 or not progress.list_refusals():
            progress.is_retry_due = False
        self.has_compared = True

    async def _note_error(self, step: Step, error: PushError) -> None:
        """Store an error of one zone (rule 5), and raise any other."""
        progress = self._schedule.zones[step.zone]
        if error.kind == "wait":
            progress.waits_until = now() + error.retry_after_s
            return
        if error.scope == "target":
            if error.kind != "retryable" or error.retry_after_s:
                raise error
            # A server can crash or hang over one zone. That shows if it keeps doing so, but answers for another.
            progress.stops += 1
            is_suspect = progress.stops > _STOPS_MAX or whole_zone(step.zone) in progress.failed
            if not is_suspect or not await self._has_other_working_zone(step.zone):
                raise error
        progress.is_serial_due = False
        self._note_compared(step._replace(since=0), lambda _: True, {whole_zone(step.zone): error})

    def _retry_stopped_zones(self) -> None:
        """Give these zones a try at once: they may have shared an outage with the one that works again."""
        for progress in self._schedule.zones.values():
            if progress.is_stopped:
                progress.is_retry_due = True
                progress.urgent_tries = max(progress.urgent_tries, 1)

    async def _has_other_working_zone(self, failed_zone: Name) -> bool:
        zones = self._schedule.zones
        working = [zone for zone in zones if zone != failed_zone and whole_zone(zone) not in zones[zone].failed]
        other = min(working, key=lambda zone: zones[zone].stops, default=None)
        if other is None:
            return False
        try:
            await self._client.read(other, {(other, A)})
        except PushError as error:
            zones[other].stops += 1  # so that another one is asked next time
            return error.scope != "target"
        return True

    async def _read_negative_ttl(self, zone: Name, *, has_services: bool) -> None:
        negative_ttls = self._schedule.negative_ttls
        if not has_services:
            negative_ttls.pop(zone, None)
            return
        with contextlib.suppress(PushError):  # it is only for advice
            if (ttl := await self._client.negative_ttl(zone)) is not None:
                negative_ttls[zone] = ttl

    async def _confirm_changes(self) -> None:
        """Rule 6."""
        running = self._schedule.running
        zones = self._schedule.zones
        await running.poll(self.pacer, zones)
        while running and not (self._choose_changes() or self._choose_background()):
            # ``min_interval`` also holds for a change that ends this wait.
            self._schedule.sent_at = max(awaited.sent_at for awaited in running)
            self.pacer.active_until = running.next_poll_at
            await asyncio.sleep(running.next_poll_at - now())
            await running.poll(self.pacer, zones)
            if any(progress.urgent_tries and progress.failed for progress in zones.values()):
                return  # only the next attempt can try those records again

    async def _wait_for_zones(self) -> None:
        """Wait until the first zone that the provider has asked us to leave alone is free again."""
        moment = now()
        ends = [
            progress.waits_until for progress in self._schedule.zones.values() if progress.waits_until > moment
        ]
        if ends:
            self.pacer.active_until = min(ends)
            await asyncio.sleep(min(ends) - moment)


def _take_turns(*queues: Sequence[Name]) -> list[Name]:
    """Return the first zone of each queue, then the second of each, and so on; each zone only once."""
    rounds = itertools.zip_longest(*queues)
    return [zone for zone in dict.fromkeys(itertools.chain.from_iterable(rounds)) if zone is not None]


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
