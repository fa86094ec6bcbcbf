"""Push targets in responses and pages."""

from collections.abc import Iterable, Iterator, Sequence

from msgspec.structs import replace

from node.api_types.builders.kinds import object_row
from node.api_types.field_types import Row
from node.api_types.push import Attempt, PushFailure, TargetStatus
from node.api_types.times import format_time
from node.state.apply.push_targets import PushProgress
from node.state.model.command_types import RecordFailure, Target
from node.state.state import Delivery, State
from node.state.texts.problems import describe_delivery
from node.util.failures import Failures
from node.zone.name import format_name
from node.zone.rrset import type_to_text


def target_rows(state: State, pushes: Sequence[PushProgress], failures: Failures) -> list[Row]:
    """Show all push targets, sorted by name, as ``/v1/push`` does."""
    progress_by_name = {progress.target: [progress] for progress in pushes}

    def build_row(name: str) -> Row:
        (status,) = iter_target_statuses(state, [name], progress_by_name.get(name, ()))
        return object_row(state.targets[name].spec, status, state.targets[name].index)

    return failures.build_rows(sorted(state.targets), build_row, "push target {}".format)


def iter_target_statuses(
    state: State, names: Iterable[str], pushes: Sequence[PushProgress]
) -> Iterator[TargetStatus]:
    """Yield the progress of each target, with the last attempt of each node."""
    progress_by_name = {progress.target: progress for progress in pushes}
    for name in names:
        target = state.targets[name]
        delivery = _without_dropped_zones(state.deliveries.get(name, Delivery()), target.spec)
        # The pusher may not know a new target yet.
        progress = progress_by_name.get(name, PushProgress(name, delivery.applied_index))
        late_s = progress.behind_s - target.spec.min_interval_ms / 1000
        word, detail = describe_delivery(delivery, progress.wanted, progress.pushers, late_s)
        attempts = [
            Attempt(node, attempt.index, attempt.ok, format_time(attempt.at_ms), attempt.detail)
            for node, attempt in delivery.attempts
            # An old failure may be about a zone or an address that the target no longer has.
            if attempt.ok or attempt.index >= target.index or word == "failing"
        ]
        yield TargetStatus(
            name=name,
            state=word,
            applied_index=delivery.applied_index,
            desired_index=progress.wanted,
            behind_s=round(progress.behind_s, 1),
            done_at=format_time(delivery.at_ms),
            detail=detail,
            failed=delivery.failed,
            failures=[_show_failure(failure) for failure in delivery.failures],
            attempts=attempts,
        )


def _without_dropped_zones(delivery: Delivery, target: Target) -> Delivery:
    """Leave out the refusals in zones that the target no longer gets.

    Only the next report removes them from the log, and a target that is paused or has nothing to push makes none.
    """
    failures = tuple(failure for failure in delivery.failures if target.covers(failure.zone))
    if len(failures) == len(delivery.failures):
        return delivery
    # The zones of those that are only counted are unknown. The change of the target makes a new report due anyway.
    failed = delivery.failed - len(delivery.failures) + len(failures) if failures else 0
    return replace(delivery, failures=failures, failed=failed)


def _show_failure(failure: RecordFailure) -> PushFailure:
    type_text = type_to_text(failure.type) if failure.type else ""
    return PushFailure(
        format_name(failure.zone), format_name(failure.name), type_text, failure.code, failure.detail
    )
