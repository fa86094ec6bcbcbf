"""Store the schedule: the drains and maintenances that are planned for later.

1. A plan has one row for each of its services, so rights, views, events, undo and the backup of a zone follow the
   service. ``node.state.schedule`` joins the rows again.
2. A row goes with its service. So a plan never reaches a later service of the same name.
3. Applying an entry starts nothing. The leader proposes the ordinary commands, together with ``ReportSchedule``.
4. A plan that has begun is gone for good: the undo of its start only ends the drain or the maintenance.
"""

from collections import Counter
from collections.abc import Iterator

from msgspec.structs import replace

from node.health.service import Maintenance, Override
from node.state.changes.plan_difference import PlanDifference, change_word
from node.state.draft import Draft
from node.state.kinds import Change, Edit, Kind, write_row
from node.state.model.command import DeleteService, steps_of
from node.state.model.command_base import applies, length_problem
from node.state.model.schedule_types import ReportSchedule, ScheduledChange, ScheduleKey, ScheduleRow
from node.state.schedule import describe_change, rows_by_service
from node.state.shares import fits_share, owner_of
from node.state.state import Refused, Result, ServiceState
from node.zone.budget import charge, charge_for_loop
from node.zone.name import Name, format_name, to_text

CHANGES_MAX = 20_000
"""Maximum rows of the schedule, before only the reserves of other authors are left; see ``fits_share``."""
PATTERNS_CHARACTERS_MAX = 4_096
"""Maximum length of all patterns of a plan for one service."""
ID_CHARACTERS_MAX = 32
_ROW_STEPS = 20


class _ScheduleKind(Kind[ScheduledChange]):
    def name_of(self, key: ScheduleKey) -> str:
        return format_name(key[0])

    def differences(self, change: Change[ScheduledChange]) -> Iterator[PlanDifference]:
        """Yield only a text, because the spec has the zones of its author."""
        word = change_word(change.before, change.after)
        yield PlanDifference(word, self.label, change.name, describe_change(change.spec))


def _find_problem(change: ScheduledChange) -> str | None:
    if not (change.id.isascii() and change.id.isalnum() and len(change.id) <= ID_CHARACTERS_MAX):
        return f"the ID of a plan has 1 to {ID_CHARACTERS_MAX} letters and digits"
    if change.from_ms <= 0 or (change.until_ms and change.until_ms <= change.from_ms):
        return f"the {change.action} would end before it begins"
    if (change.action == "drain") != bool(change.patterns):
        return "a drain needs patterns for endpoints, and a maintenance takes none"
    if sum(len(pattern) + 1 for pattern in change.patterns) > PATTERNS_CHARACTERS_MAX:
        return (
            f"the selectors of a plan can have at most {PATTERNS_CHARACTERS_MAX} characters for one service; "
            "use a network, a tag or a site"
        )
    return None


def _apply(draft: Draft, edit: Edit[ScheduledChange]) -> Refused | None:
    charge(_ROW_STEPS + len(edit.spec.patterns))
    if edit.after is None:
        cancel_change(draft, edit.spec)
    elif edit.after.fqdn not in draft.state.services:
        return draft.refused(
            "not-found", f"there is no service {to_text(edit.after.fqdn)}", "qdns service list"
        )
    elif edit.before != edit.after:
        write_row(draft, edit)
        _report(draft, f"{edit.after.action}.scheduled", edit.after)
    return None


SCHEDULE = _ScheduleKind(
    name="schedule",
    since=6,
    noun="scheduled change",
    spec=ScheduledChange,
    table="schedule",
    key=lambda change: change.key,
    count_max=None,
    list_command="qdns schedule list",
    describe=describe_change,
    problem=_find_problem,
    apply=_apply,
    read_scope="read",
    write_scope="endpoints:operate",
    needs_confirmation=(),
)
"""A client needs the scope for the zone of the row's service, and sees the rows of the services that it sees."""


def cancel_change(draft: Draft, change: ScheduledChange) -> None:
    """Take a service out of a plan."""
    draft.put_row(SCHEDULE.table, change.key, None)
    if change.action == "drain":
        _report(draft, "drain.cancelled", change)
    else:
        _report(draft, "maintenance.ended", change, before="scheduled")


def find_next_maintenance(draft: Draft, fqdn: Name) -> ScheduledChange | None:
    """Return the first of the maintenances that earlier entries have planned for a service, and that are left."""
    # The index of the rows is built once for the whole entry, which may be for a thousand services.
    rows = charge_for_loop(rows_by_service(draft.base.schedule).get(fqdn, ()))
    changes = (SCHEDULE.find(draft.state, row.spec.key) for row in rows)
    return next((change for change in changes if change and change.action == "maintenance"), None)


def _report(draft: Draft, kind: str, change: ScheduledChange, **values: str) -> None:
    service = to_text(change.fqdn)
    draft.add_event(
        kind,
        service,
        service=service,
        id=change.id,
        action=change.action,
        author=change.author,
        why=change.reason,
        from_ms=str(change.from_ms),
        until_ms=str(change.until_ms or ""),
        **values,
    )


@applies(ReportSchedule)
def report_schedule(draft: Draft, command: ReportSchedule) -> Result:
    """Remove a plan that begins or was missed, or note why it cannot begin."""
    if problem := length_problem(command):
        return draft.refused("invalid", problem)
    rows: dict[ScheduleKey, ScheduleRow] = {}
    for fqdn in charge_for_loop(command.services, _ROW_STEPS):
        row = draft.state.schedule.get((fqdn, command.id))
        stored = draft.state.services.get(fqdn)
        if row is None or stored is None:
            return draft.refused("precondition", f"{to_text(fqdn)} no longer has this plan")
        # Otherwise the plan could shorten a drain that was made after the leader had looked.
        if command.outcome == "started" and _has_newer_decision(stored, command.seen_index, draft.index):
            return draft.refused("precondition", f"an operator has just changed {to_text(fqdn)}")
        rows[row.spec.key] = row

    # Rule 4: without ``put_row``, the audit log does not keep the rows, so no undo brings them back.
    schedule = draft.state.schedule
    for key, row in rows.items():
        if command.outcome == "blocked":
            schedule = schedule.set(key, replace(row, blocked=command.detail, blocked_services=len(rows)))
        else:
            schedule = schedule.delete(key)
            _report(draft, f"schedule.{command.outcome}", row.spec)
    draft.update(schedule=schedule)
    return draft.accepted()


def _has_newer_decision(stored: ServiceState, seen_index: int, index: int) -> bool:
    decisions: list[Override | Maintenance] = [
        part for _, override in charge_for_loop(stored.overrides) for part in override.parts
    ]
    if stored.maintenance is not None:
        decisions.append(stored.maintenance)
    # One from a backup has an index of the former cluster, which can be higher than any of this log.
    return any(seen_index < decision.index < index for decision in decisions)


def drop_deleted_services(draft: Draft) -> None:
    """Rule 2: remove the rows of the services that an entry has deleted, also if it has created them again."""
    if not draft.state.schedule or not draft.changed_services:
        return
    deleted = {step.fqdn for step in steps_of(draft.entry.command) if isinstance(step, DeleteService)}
    if not deleted:
        return
    by_service = rows_by_service(draft.state.schedule)
    for fqdn in sorted(deleted):
        for row in by_service.get(fqdn, ()):
            if fqdn not in draft.state.services or row.index != draft.index:
                cancel_change(draft, row.spec)


def refuse_too_many(draft: Draft) -> Refused | None:
    """Refuse an entry that adds rows to a full schedule. One author cannot use up the room of the others."""
    schedule = draft.state.schedule
    added = [key for key in draft.touched_keys(SCHEDULE.table) if key in schedule]
    if not added or len(schedule) <= max(CHANGES_MAX, len(draft.base.schedule)):
        return None
    counts = Counter(owner_of(row.spec.author) for row in schedule.values())
    owners = {owner_of(schedule[key].spec.author) for key in added}
    if all(fits_share(len(schedule), counts[owner], CHANGES_MAX) for owner in owners):
        return None
    detail = f"the schedule is full: it holds {CHANGES_MAX:,} changes, one for each plan and service"
    return draft.refused("conflict", detail, SCHEDULE.list_command)
