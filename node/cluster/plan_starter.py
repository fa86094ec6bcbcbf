"""The leader's task of starting the planned drains and maintenances that are due.

All that matters is in the State, so a new leader goes on where the former one stopped, and a late start keeps its end.
"""

import asyncio
import re
from collections.abc import Callable
from itertools import takewhile

import structlog

from node.cluster.cluster import Cluster
from node.state.changes.plan_starts import PlanBlocked, find_steps
from node.state.model.command import BatchCommand
from node.state.model.command_base import TEXT_CHARACTERS_MAX
from node.state.model.schedule_types import ReportSchedule, ScheduledChange
from node.state.schedule import Schedule, ScheduledPlan, stored_plans
from node.state.state import Refused, State
from raft.proposal import Committed

logger = structlog.get_logger()

RETRY_S = 10.0
"""Seconds between two attempts to start a plan that is blocked."""
_ROUND_S_MAX = 1.0
"""Seconds after which the leader's other tasks have a turn."""
_STEP_NUMBER = re.compile(r"\Achange \d+ of \d+: ")


class PlanStarter:
    """Use it only on the leader, and only with a time that a majority agrees on."""

    def __init__(self, cluster: Cluster, monotonic_s: Callable[[], float]) -> None:
        self._cluster = cluster
        self._monotonic_s = monotonic_s
        self._schedule: Schedule | None = None
        self._plans: tuple[ScheduledPlan, ...] = ()
        """The plans of ``_schedule``."""
        self._retries_s: dict[ScheduledChange, float] = {}
        """When each plan that is due is tried again, by its terms; 0 before the first attempt."""

    async def start_due(self, node: str, now_ms: int) -> None:
        """Start the plans whose time has come, and give up those whose time is over."""
        schedule = self._cluster.state.schedule
        if schedule is not self._schedule:  # thousands of rows would hold up the event loop
            self._plans = await asyncio.to_thread(stored_plans, schedule) if schedule else ()
            self._schedule = schedule
        due = list(takewhile(lambda plan: plan.terms.from_ms <= now_ms, self._plans))
        self._retries_s = {plan.terms: self._retries_s.get(plan.terms, 0.0) for plan in due}
        end_s = self._monotonic_s() + _ROUND_S_MAX

        # Plans that have had an attempt come last, so that they cannot delay a new one.
        for plan in sorted(due, key=lambda plan: self._retries_s[plan.terms]):
            if self._monotonic_s() >= end_s:
                return
            if plan.terms.has_ended(now_ms):
                logger.warning("schedule.missed", id=plan.terms.id)
                await self._report(node, ReportSchedule(plan.terms.id, plan.services, "missed"))
            elif self._retries_s[plan.terms] <= self._monotonic_s():
                self._retries_s[plan.terms] = self._monotonic_s()
                await self._try_plan(node, plan)

    async def _try_plan(self, node: str, plan: ScheduledPlan) -> None:
        state = self._cluster.state  # it has the plans that this round has started so far
        if not all(change.key in state.schedule for change in plan.changes):
            return
        try:
            await self._start(state, plan)
        except PlanBlocked as refusal:
            await self._note_blocked(node, plan, str(refusal))
        except Exception:  # one plan must stop neither the others, nor the end of drains
            logger.exception("schedule.failed", id=plan.terms.id)
            await self._note_blocked(node, plan, "internal error; see the log of the leader")

    async def _start(self, state: State, plan: ScheduledPlan) -> None:
        """Propose the commands of a plan in the name of its author. Raises ``PlanBlocked``."""
        terms = plan.terms
        steps = await asyncio.to_thread(find_steps, state, plan)
        report = ReportSchedule(terms.id, plan.services, "started", seen_index=state.index)
        outcome = await self._cluster.propose(
            BatchCommand((report, *steps)),
            actor=terms.author,
            reason=terms.reason,
            writable_zones=terms.writable_zones,
            allow_empty=terms.allow_empty,
        )
        # After any other failure, the next round sees whether the plan is still there, and tries again.
        result = outcome.result if isinstance(outcome, Committed) else None
        if isinstance(result, Refused) and result.code != "precondition":
            raise PlanBlocked(_STEP_NUMBER.sub("", result.detail))

    async def _note_blocked(self, node: str, plan: ScheduledPlan, refusal: str) -> None:
        self._retries_s[plan.terms] = self._monotonic_s() + RETRY_S
        detail = refusal[:TEXT_CHARACTERS_MAX]
        if detail != plan.blocked:
            await self._report(node, ReportSchedule(plan.terms.id, plan.services, "blocked", detail))

    async def _report(self, node: str, report: ReportSchedule) -> None:
        await self._cluster.propose(report, actor=node, reason="scheduled")
