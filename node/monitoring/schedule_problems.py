"""Plans of the schedule that are blocked, and notes on the others."""

import re
from collections.abc import Iterator

from msgspec.structs import replace

from node.api_types.builders.schedule import scheduled_row
from node.api_types.problems import StatusProblem
from node.monitoring.problem_rows import problem_row
from node.state.event_values import format_some
from node.state.schedule import ScheduledPlan, stored_plans
from node.state.state import State
from node.util.cancellation import until_cancelled

NOTES_MAX = 10
"""Only the next plans get a note, or a year of weekly maintenances would fill the status."""
_LIST_COMMAND = "qdns schedule list"
_DETAILS = re.compile(r"(: | \(1 of ).*")
"""What follows the main clause of a refusal. The list of plans has all of it."""


def find_schedule_problems(state: State) -> Iterator[StatusProblem]:
    """Yield a warning for each plan that is blocked, and notes on the next ones."""
    plans = stored_plans(state.schedule)
    yield from map(_blocked_problem, until_cancelled(plan for plan in plans if plan.blocked))
    yield from map(_planned_note, [plan for plan in plans if not plan.blocked][:NOTES_MAX])


def _blocked_problem(plan: ScheduledPlan) -> StatusProblem:
    row = scheduled_row(plan)
    reason = _DETAILS.sub("", row.blocked)
    text = f"the planned {row.action} of {format_some(row.targets)} ({row.id}) cannot begin: {reason}"
    problem = problem_row("schedule_blocked", "warning", text, _LIST_COMMAND, since_at=row.from_at)
    # Receivers that filter by services go by the subject. The text must not tell them of other people's names.
    return replace(problem, subject=row.services[0] if len(row.services) == 1 else row.id)


def _planned_note(plan: ScheduledPlan) -> StatusProblem:
    row = scheduled_row(plan)
    state_word = "drained" if row.action == "drain" else "in maintenance"
    author = f", planned by {row.author}" if row.author else ""
    reason = f" ({row.reason})" if row.reason else ""
    start = f" from {row.from_at[:19]}Z" if row.from_at else ""
    end = f" until {row.until_at[:19]}Z" if row.until_at else ""
    text = f"{format_some(row.targets)} will be {state_word}{start}{end}{author}{reason}"
    code = "drain_planned" if row.action == "drain" else "maintenance_planned"
    return problem_row(code, "note", text, _LIST_COMMAND)
