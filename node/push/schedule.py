"""Decides when to push to a target, and which node does.

The node that delivered last comes first, then the others by rank (``node.state.rendezvous``). Two nodes may push at the
same time: pushes are idempotent, and each replaces only the records that it has read.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from typing import Literal

from node.push.delivery import POSTPONED, FormerTtls, RecordKey, Suspects
from node.push.desired_rrsets import latest_change_index, zones_of
from node.push.errors import PushError
from node.push.settings import PusherSettings
from node.push.write_proofs import WriteProofs
from node.state.apply.push_targets import FAILURES_MAX, NAMES_MAX
from node.state.model.command_types import RecordFailure, Target
from node.state.rendezvous import rendezvous_order
from node.state.state import Delivery, State
from node.zone.name import Name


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


@dataclass(slots=True)
class TargetSchedule:
    """Local state for one target. Times are the event loop's, in seconds."""

    target: Target
    next_verify_at: float
    """When all RRsets of the target are read again."""
    next_serial_at: float
    """When its SOA serials are read again, which is a cheap way to notice other writers."""
    behind_since: float | None = None
    """Since when the target lacks a change and no node has delivered; None if it is up to date."""
    delivered: int = -1
    """``Delivery.applied_index`` when ``behind_since`` was set."""
    verified: int = 0
    """The plan whose records this node has seen on the target."""
    serials: dict[Name, int | None] = field(default_factory=dict)
    failures: int = 0
    """Number of attempts or reports that have failed in a row. Single records are in ``failed``."""
    retry_at: float = 0.0
    sent_at: float | None = None
    sent_plan: int | None = None
    """The plan of the last attempt that reached the majority, if it has sent a message."""
    unreported: int | None = None
    """A delivered plan that is not yet recorded in the log."""
    former: FormerTtls = field(default_factory=dict)
    """What the next report has to say about replaced records."""
    reported_code: str = ""
    """The code of the last failure that this node has reported; empty once it has reported a success."""
    reported_at: float = 0.0
    """When this node last reported a failure."""
    problem: PushError | None = None
    failed: dict[RecordKey, PushError] = field(default_factory=dict)
    """Records that the target refuses, while it accepts others."""
    failed_tries: int = 0
    failed_retry_at: float = 0.0
    """Time of the next attempt for the refused records."""
    suspects: dict[Name, Suspects] = field(default_factory=dict)
    """Records that were refused, by zone; they are sent last and one by one."""
    refresh: bool = False
    proofs: WriteProofs = field(default_factory=WriteProofs)
    negative_ttls: dict[Name, int] = field(default_factory=dict)
    created_names: dict[Name, int] = field(default_factory=dict)
    """What the next report has to add to ``Delivery.created_names``."""

    def reset(self) -> None:
        """Forget what is known about the target, so that the next attempt reads all of it at once."""
        self.verified = 0
        self.serials = {}
        self.failures = 0
        self.retry_at = 0.0
        self.problem = None
        self.failed = {}
        self.suspects = {}
        self.refresh = False
        self.proofs = WriteProofs()

    def set_failed(self, failed: Mapping[RecordKey, PushError], settings: PusherSettings, now: float) -> None:
        """Store the refused records and the time of their next attempt, with exponential backoff."""
        is_new = failed.keys() - self.failed.keys() or any(error.code == POSTPONED for error in failed.values())
        self.failed_tries = 1 if is_new else self.failed_tries + 1
        self.failed = dict(failed)
        wait_s = settings.retry_first_s * 2 ** min(self.failed_tries - 1, 30)
        self.failed_retry_at = now + min(wait_s, verify_every_s(self, settings))


def next_step(
    schedule: TargetSchedule,
    state: State,
    node: str,
    reachable: Collection[str] | None,
    settings: PusherSettings,
    now: float,
) -> tuple[Action, float]:
    """Return this node's next action for the target, and its earliest time.

    That time and ``now`` are in seconds of the event loop's clock. This also updates ``behind_since`` and
    ``delivered`` in the schedule.
    """
    members = state.voter_names
    delivery = state.deliveries.get(schedule.target.name, Delivery())
    if node not in members or delivery.paused or not zones_of(state, schedule.target):
        return "none", now
    if schedule.unreported is not None:
        return "report", schedule.retry_at
    if schedule.refresh:
        return "push", now

    earlier_nodes = preferred_nodes(
        node, assignment_order(members, schedule.target.name, delivery), delivery, reachable
    )

    if latest_change_index(state, schedule.target) <= delivery.applied_index:
        schedule.behind_since = None
    elif schedule.behind_since is None or schedule.delivered != delivery.applied_index:
        schedule.behind_since = now
    schedule.delivered = delivery.applied_index

    if schedule.behind_since is None:
        if schedule.sent_plan is not None and schedule.sent_plan < delivery.applied_index:
            return "verify", schedule.retry_at  # this node's message may have arrived after the newer one
        if earlier_nodes:  # only the first working node verifies a target that is up to date
            return "none", now
        if schedule.problem is not None:
            return "verify", schedule.retry_at
        verify_at = min(schedule.next_verify_at, schedule.next_serial_at)
        if schedule.failed:
            verify_at = min(verify_at, schedule.failed_retry_at)
        return "verify", max(verify_at, schedule.retry_at)

    # Each node gives those before it time to push. Any delivery restarts the wait, since it shows that one works.
    interval_s = schedule.target.min_interval_ms / 1000
    turn_at = schedule.behind_since + (settings.takeover_s + interval_s) * len(earlier_nodes)
    spaced_at = 0.0 if schedule.sent_at is None else schedule.sent_at + interval_s
    return "push", max(turn_at, spaced_at, schedule.retry_at)


def should_report_success(schedule: TargetSchedule, delivery: Delivery, node: str, plan: int) -> bool:
    """Return whether the log lacks this node's delivery of the plan, or something that it has learned."""
    if (
        delivery.has_latest_failed
        or schedule.created_names
        or negative_ttls_of(schedule) != delivery.negative_ttls
    ):
        return True
    last = dict(delivery.attempts).get(node)
    reported = [(failure.zone, failure.name, failure.type, failure.code) for failure in delivery.failures]
    current = [(failure.zone, failure.name, failure.type, failure.code) for failure in failures_of(schedule)]
    changed = (reported, delivery.failed) != (current, len(schedule.failed))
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
