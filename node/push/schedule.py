"""Decides when to push to a target, and which node does.

The node that delivered last comes first, then the others by rank (``node.state.rendezvous``). Two nodes may push at the
same time: pushes are idempotent, and each replaces only the records that it has read.
"""

import math
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Literal

from node.push.delivery import POSTPONED, FormerTtls, PushClient, RecordKey
from node.push.desired_rrsets import latest_change_index, zones_of
from node.push.errors import PushError
from node.push.running_changes import RunningChanges
from node.push.settings import PusherSettings
from node.push.zone_progress import LASTING_ERROR_TRIES, ZoneProgress
from node.state.apply.push_targets import FAILURES_MAX, NAMES_MAX, TARGET
from node.state.model.command_types import RecordFailure, Target
from node.state.publishers import has_publisher
from node.state.rendezvous import rendezvous_order
from node.state.state import Delivery, PushAttempt, State
from node.state.terms import UNWRITABLE
from node.zone.name import Name
from node.zone.rrset import TXT

SIGN_EVERY_S = 10.0
"""Seconds between two reports that a long push is still running. The other nodes wait three times as long."""
_WAITING_PLANS_MAX = 200
_RETRY_REQUESTS = 10
"""About so many requests go into one more try of refused zones."""


def assignment_order(members: Collection[str], target: str, delivery: Delivery) -> tuple[str, ...]:
    """Return the nodes in order of preference: first the one that delivered the newest plan."""
    ranked = rendezvous_order(members, target)
    attempts = dict(delivery.attempts)
    delivered_indexes = {
        name: attempts[name].index for name in ranked if name in attempts and attempts[name].ok
    }
    if not delivered_indexes:
        return ranked
    newest = max(delivered_indexes.values())
    first = next(name for name in ranked if delivered_indexes.get(name) == newest)
    return (first, *(name for name in ranked if name != first))


def preferred_nodes(
    node: str, ordered: tuple[str, ...], delivery: Delivery, reachable: Collection[str] | None
) -> tuple[str, ...]:
    """Return the working, reachable nodes that come before this one."""
    return tuple(
        name
        for name in ordered[: ordered.index(node)]
        if not delivery.has_failed(name) and (reachable is None or name in reachable)
    )


Action = Literal["none", "report", "push", "verify"]
"""What a node does next for a target.

``push`` delivers a change or a requested refresh. ``verify`` reads a target that should be up to date, and
repairs it. ``report`` repeats the report of a delivery that the log still lacks.
"""

ReportSummary = tuple[int, tuple[tuple[Name, Name, int, str], ...], int]
"""The plan of a delivery, its listed refusals without their texts, and the number of all its refusals."""


@dataclass(slots=True)
class TargetSchedule:
    """Local state for one target. Times are the event loop's, in seconds."""

    target: Target
    next_verify_at: float = 0.0
    """When the next full reading of a zone, or other background work, is due."""
    next_serial_at: float = 0.0
    """When the SOA serials are read again, which is a cheap way to notice other writers."""
    node: str = ""
    defined_index: int = 0
    """The log index of the target's definition, not counting changes of only its zones while this node pushes."""
    client: PushClient | None = None
    """It is kept for what it has learned, such as the rates that are used up."""
    zones: dict[Name, ZoneProgress] = field(default_factory=dict)
    running: RunningChanges = field(default_factory=RunningChanges)
    behind_since: float | None = None
    """Since when the target lacks a change and no node has delivered; None if it is up to date."""
    delivered: int = -1
    """``Delivery.applied_index`` when ``behind_since`` was set."""
    waiting_plans: tuple[tuple[int, float], ...] = ()
    """The plans that the target lacks, oldest first, each with the time since which it does."""
    seen_attempt: PushAttempt | None = None
    """The latest report when ``next_step`` last looked."""
    heard_at: float = -math.inf
    """When a node last reported that it is still working on the plan that the target lacks."""
    known_report: ReportSummary | None = None
    """The last delivery that this node has reported, or whose refused records it has taken over."""
    unlisted_plan: int = 0
    """The plan of that report if it had too many refused records to list, so that we must find them ourselves."""
    failures: int = 0
    """Number of attempts or reports that have failed in a row. Single records are in ``failed``."""
    retry_at: float = 0.0
    tried_plan: int = 0
    """The plan of the last attempt that failed."""
    new_plan_at: float = 0.0
    """When a plan after that one may be tried. A reading that failed does not delay it."""
    rest_until: float = 0.0
    """No verifying begins before this time; see rule 4 of ``node.push.pacing``."""
    sent_at: float | None = None
    replaced_count: int = 0
    """Number of RRsets that were replaced since the last complete delivery."""
    worked_s: float = 0.0
    """The duration of the successful attempts since then."""
    unreported: int | None = None
    """A delivered plan that is not yet recorded in the log."""
    former: FormerTtls = field(default_factory=dict)
    """What the next report has to say about replaced records."""
    reported_code: str = ""
    """The code of the last failure that this node has reported; empty once it has reported a success."""
    reported_at: float = 0.0
    """When this node last reported a failure."""
    next_sign_at: float = 0.0
    """When this node may next report that it is still working."""
    problem: PushError | None = None
    failed: dict[RecordKey, PushError] = field(default_factory=dict)
    """Records that the target refuses, while it accepts others; those of all ``zones`` after the last attempt."""
    failed_tries: int = 0
    failed_retry_at: float = 0.0
    """Time of the next attempt for the refused records."""
    urgent_at: float = math.inf
    """When records are due whose refusal may have passed. They need not wait for ``rest_until``."""
    sent_plan: int | None = None
    """The oldest ``ZoneProgress.sent_plan``."""
    refresh: bool = False
    """Whether this node was asked to read all zones again."""
    is_refreshing: bool = False
    """Whether it is doing so."""
    has_new_secret: bool = False
    negative_ttls: dict[Name, int] = field(default_factory=dict)
    created_names: dict[Name, int] = field(default_factory=dict)
    """What the next report has to add to ``Delivery.created_names``."""

    @property
    def is_failure_lasting(self) -> bool:
        return self.failures >= LASTING_ERROR_TRIES

    def clear_backoff(self) -> None:
        self.failures = 0
        self.retry_at = 0.0
        self.new_plan_at = 0.0

    def reset(self) -> None:
        """Doubt all that is known about the target. Call it between attempts.

        Refused records count as such until they have been tried again.
        """
        self.clear_backoff()
        self.next_verify_at = 0.0
        self.rest_until = 0.0
        for progress in self.zones.values():
            progress.read = 0
            progress.read_at = 0.0
            progress.suspects = {}
            progress.proofs.repeat_all()

    def follow_log(self, state: State, changes: Mapping[Name, int], plan: int) -> None:
        """Bring ``zones`` up to date with what other nodes have delivered. ``changes`` has each zone's latest one.

        So a node that takes over sends a failover at once, and need not read all zones before.
        """
        delivery = state.deliveries.get(self.target.name, Delivery())
        self.zones = {zone: self.zones.get(zone) or ZoneProgress() for zone in changes}
        report = summarize_report(delivery.applied_index, delivery.failures, delivery.failed)
        if report != self.known_report:
            self.known_report = report
            self._adopt_failures(delivery)
            # Another node may have pushed under a definition that this one has never seen.
            self.defined_index = TARGET.index_of(state, self.target.name)
        self.negative_ttls = {zone: ttl for zone, ttl in self.negative_ttls.items() if zone in changes}

        # What a new target lacks from before its creation is left to the full readings.
        delivered = delivery.applied_index or self.defined_index
        for zone, progress in self.zones.items():
            # Our last message may have arrived after that of another node, so the log proves nothing then.
            if progress.sent_plan is None:
                progress.pushed = max(progress.pushed, delivered)
            if changes[zone] <= progress.pushed:
                progress.pushed = plan
                progress.sent_plan = None

    def _adopt_failures(self, delivery: Delivery) -> None:
        """Take over the refused records from the report of another node, or of this one before its restart."""
        is_complete = delivery.failed == len(delivery.failures)
        self.unlisted_plan = 0 if is_complete else delivery.applied_index
        self.negative_ttls = dict(delivery.negative_ttls)
        for progress in self.zones.values():
            if is_complete and progress.pushed <= delivery.applied_index:
                progress.failed = {}
        for failure in delivery.failures:
            if refused_zone := self.zones.get(failure.zone):
                error = PushError("permanent", failure.code, failure.detail, scope="records")
                refused_zone.failed.setdefault(RecordKey(failure.zone, failure.name, failure.type), error)
                refused_zone.is_retry_due = True

    def mark_due_work(self, state: State, now: float) -> None:
        """Mark the zones whose serials or refused records are due. They stay so until their step."""
        if self.problem is not None or now >= self.failed_retry_at:
            retried = set(self.failed)
        else:
            retried = set(iter_obsolete_warnings(self, state))
        for key in retried:
            if progress := self.zones.get(key.zone):
                progress.is_retry_due = True

        # A slow round of the serials ends first, or its last zones would never get their turn.
        is_round_due = now >= self.next_serial_at and not any(
            zone.is_serial_due for zone in self.zones.values()
        )
        for progress in self.zones.values():
            progress.is_serial_due |= is_round_due
            if self.problem is not None:
                progress.proofs.retry_refused()

    def may_have_overwritten(self, delivery: Delivery) -> bool:
        """Return whether this node's last message may have arrived after that of a newer delivery."""
        return self.sent_plan is not None and self.sent_plan < delivery.applied_index

    def find_behind_s(self, delivery: Delivery, now: float) -> float:
        """Return the age of the oldest change that the target lacks, or 0. Any thread may call it."""
        return next((now - since for plan, since in self.waiting_plans if plan > delivery.applied_index), 0.0)

    def collect_zones(self, settings: PusherSettings, now: float) -> None:
        """Sum up the progress of the zones after an attempt, however it has ended."""
        zones = self.zones.values()
        failed: dict[RecordKey, PushError] = {}
        for progress in zones:
            failed |= progress.list_refusals()
        if failed != self.failed or now >= self.failed_retry_at:
            self.set_failed(failed, settings, now)

        sent_plans = [progress.sent_plan for progress in zones if progress.sent_plan is not None]
        self.sent_plan = min(sent_plans, default=None)
        self.next_verify_at = min((progress.due_at for progress in zones), default=math.inf)
        urgent_times = [
            progress.waits_until if progress.is_retry_due else self.failed_retry_at
            for progress in zones
            if progress.urgent_tries and progress.failed
        ]
        self.urgent_at = min(urgent_times, default=math.inf)

    def set_failed(self, failed: Mapping[RecordKey, PushError], settings: PusherSettings, now: float) -> None:
        """Store the refused records and the time of their next attempt, with exponential backoff."""
        is_new = failed.keys() - self.failed.keys() or any(error.code == POSTPONED for error in failed.values())
        self.failed_tries = 1 if is_new else self.failed_tries + 1
        self.failed = dict(failed)
        wait_s = settings.retry_first_s * 2 ** min(self.failed_tries - 1, 30)
        if self.client is not None and any(error.scope == "target" for error in failed.values()):
            # It may be an outage of all writes, and failovers wait for its end. Only a tight quota slows us down.
            wait_s = min(wait_s, max(settings.retry_max_s, _RETRY_REQUESTS * self.client.pacer.spacing_s))
        self.failed_retry_at = now + min(wait_s, verify_every_s(self, settings))


def summarize_report(plan: int, failures: Iterable[RecordFailure], failed: int) -> ReportSummary:
    return plan, tuple((failure.zone, failure.name, failure.type, failure.code) for failure in failures), failed


def iter_obsolete_warnings(schedule: TargetSchedule, state: State) -> Iterator[RecordKey]:
    """Yield the RRsets whose failover the target would refuse, but whose service or ALIAS is gone."""
    for key, error in schedule.failed.items():
        if error.code == UNWRITABLE and key.type != TXT and not has_publisher(state, key.name):
            yield key


def next_step(
    schedule: TargetSchedule,
    state: State,
    node: str,
    reachable: Collection[str] | None,
    settings: PusherSettings,
    now: float,
) -> tuple[Action, float]:
    """Return this node's next action for the target, and its earliest time.

    That time and ``now`` are in seconds of the event loop's clock. This also notes in the schedule since
    when the target is behind.
    """
    members = state.voter_names
    delivery = state.deliveries.get(schedule.target.name, Delivery())
    if delivery.paused or not zones_of(state, schedule.target):
        schedule.behind_since = None
        schedule.waiting_plans = ()
        return "none", now

    plan = latest_change_index(state, schedule.target)
    _note_waiting_plans(schedule, delivery, plan, now)
    if node not in members:
        return "none", now

    earlier_nodes = preferred_nodes(
        node, assignment_order(members, schedule.target.name, delivery), delivery, reachable
    )
    _note_delivery(schedule, delivery, plan, earlier_nodes, now)
    if schedule.unreported is not None:
        return "report", schedule.retry_at
    if schedule.is_refreshing:
        return "push", now

    if schedule.behind_since is None:
        if schedule.may_have_overwritten(delivery) or schedule.running:
            return "verify", schedule.retry_at
        if earlier_nodes:  # only the first working node verifies a target that is up to date
            return "none", now
        return "verify", _find_verify_time(schedule, state)

    # Each node gives those before it time to push. Any delivery restarts the wait, since it shows that one works.
    interval_s = schedule.target.min_interval_ms / 1000
    turn_at = schedule.behind_since + (settings.takeover_s + interval_s) * len(earlier_nodes)
    if earlier_nodes:  # two nodes would only share the provider's rates, and use up its quota
        turn_at = max(turn_at, schedule.heard_at + 3 * SIGN_EVERY_S)
    spaced_at = 0.0 if schedule.sent_at is None else schedule.sent_at + interval_s
    return "push", max(turn_at, spaced_at, _find_retry_time(schedule, plan))


def _note_waiting_plans(schedule: TargetSchedule, delivery: Delivery, plan: int, now: float) -> None:
    waiting = [row for row in schedule.waiting_plans if row[0] > delivery.applied_index]
    if plan > (waiting[-1][0] if waiting else delivery.applied_index):
        # In a long outage, the later plans share one time.
        since = waiting.pop()[1] if len(waiting) >= _WAITING_PLANS_MAX else now
        waiting.append((plan, since))
    schedule.waiting_plans = tuple(waiting)


def _note_delivery(
    schedule: TargetSchedule, delivery: Delivery, plan: int, earlier_nodes: Collection[str], now: float
) -> None:
    """Note since when no node has delivered, and when an earlier one has last said that it is working on it."""
    latest = delivery.latest_attempt
    if plan <= delivery.applied_index:
        schedule.behind_since = None
    elif schedule.behind_since is None or schedule.delivered != delivery.applied_index:
        schedule.behind_since = now
        schedule.heard_at = -math.inf
        schedule.next_sign_at = 0.0
    elif latest != schedule.seen_attempt and latest in map(dict(delivery.attempts).get, earlier_nodes):
        schedule.heard_at = now
    schedule.delivered = delivery.applied_index
    schedule.seen_attempt = latest


def _find_retry_time(schedule: TargetSchedule, plan: int) -> float:
    if plan > schedule.tried_plan:
        return schedule.new_plan_at
    # Such an error may last for days, and its repetitions must not use up the account's quota.
    if schedule.is_failure_lasting and schedule.problem is not None and schedule.problem.kind == "permanent":
        return max(schedule.retry_at, schedule.rest_until)
    return schedule.retry_at


def _find_verify_time(schedule: TargetSchedule, state: State) -> float:
    due_at = min(schedule.next_verify_at, schedule.next_serial_at)
    if schedule.failed:
        due_at = min(due_at, schedule.failed_retry_at)
    if schedule.problem is not None or any(iter_obsolete_warnings(schedule, state)):
        due_at = 0.0
    rested_at = max(due_at, schedule.rest_until)
    return max(min(rested_at, schedule.urgent_at), schedule.retry_at)


def should_report_success(schedule: TargetSchedule, delivery: Delivery, node: str, plan: int) -> bool:
    """Return whether the log lacks this node's delivery of the plan, or something that it has learned."""
    if (
        delivery.has_latest_failed
        or schedule.created_names
        or negative_ttls_of(schedule) != delivery.negative_ttls
    ):
        return True
    last = dict(delivery.attempts).get(node)
    reported = summarize_report(plan, delivery.failures, delivery.failed)
    changed = reported != summarize_report(plan, failures_of(schedule), len(schedule.failed))
    return changed or delivery.applied_index < plan or last is None or not last.ok or last.index < plan


def failures_of(schedule: TargetSchedule) -> tuple[RecordFailure, ...]:
    """Return the refused records for the log."""
    first = sorted(schedule.failed)[:FAILURES_MAX]
    return tuple(RecordFailure(*key, schedule.failed[key].code, str(schedule.failed[key])) for key in first)


def negative_ttls_of(schedule: TargetSchedule) -> tuple[tuple[Name, int], ...]:
    """Return the target's negative TTLs for the log."""
    return tuple(sorted(schedule.negative_ttls.items())[:NAMES_MAX])


def back_off_s(failures: int, settings: PusherSettings, random: float, error: PushError | None = None) -> float:
    """Return the delay in seconds after consecutive failures; ``random`` is between 0 and 1."""
    doubled = settings.retry_first_s * 2 ** min(failures - 1, 30)
    permanent = error is not None and error.kind in ("permanent", "stale")
    ceiling = settings.retry_max_s if permanent else min(doubled, settings.retry_max_s)
    # Wait a random 50 to 100 % of that time, so that nodes and targets do not retry together.
    wait_s = ceiling * (0.5 + random / 2)
    return float(max(wait_s, error.retry_after_s if error is not None else 0.0))


def verify_every_s(schedule: TargetSchedule, settings: PusherSettings) -> float:
    """Return the interval in seconds for reading the target; HTTP services limit requests."""
    return settings.verify_every_s if schedule.target.kind == "rfc2136" else settings.verify_api_every_s
