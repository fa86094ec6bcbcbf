"""Planned drains and maintenances in responses and pages."""

from node.api_types.schedule import ScheduledRow
from node.api_types.times import format_time
from node.state.schedule import ScheduledPlan
from node.zone.name import format_name


def scheduled_row(plan: ScheduledPlan) -> ScheduledRow:
    """Show a plan."""
    terms = plan.terms
    return ScheduledRow(
        id=terms.id,
        action=terms.action,
        from_at=format_time(terms.from_ms),
        until_at=format_time(terms.until_ms),
        services=list(map(format_name, plan.services)),
        endpoints=[
            f"{format_name(change.fqdn)}/{pattern}" for change in plan.changes for pattern in change.patterns
        ],
        author=terms.author,
        reason=terms.reason,
        allow_empty=terms.allow_empty,
        blocked=plan.blocked,
        index=plan.index,
    )
