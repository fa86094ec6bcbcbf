"""Apply changes of push targets and reports about pushes."""

from typing import Any

import msgspec

from node.state.draft import Draft
from node.state.kinds import Edit, Kind, store
from node.state.model.command_base import applies
from node.state.model.command_types import (
    ControlPush,
    HoldPush,
    RecordFailure,
    ReportPush,
    Target,
)
from node.state.state import Delivery, PushAttempt, Result
from node.state.terms import DeliveryWord
from node.util.times import is_in_future
from node.zone.name import to_text
from node.zone.rrset import type_to_text

DETAIL_CHARACTERS_MAX = 200
TARGETS_MAX = 1_000
FAILURES_MAX = 100
"""Limit of refused records that are listed; the others are only counted."""
_RECORDS_FORGOTTEN = (
    "too many records were deleted while the target was unreachable, and it may still have some; "
    "create the zone there again, then: qdns push refresh"
)


class PushProgress(msgspec.Struct, frozen=True):
    """Progress of a target that only the pusher knows."""

    target: str
    wanted: int
    """Log index of the State that the target should have; 0 if there is nothing to push."""
    behind_s: float = 0.0
    """Seconds without progress."""


def describe_delivery(delivery: Delivery, desired_index: int) -> tuple[DeliveryWord, str]:
    """Return a target's state in one word, with details."""
    latest = max((attempt for _, attempt in delivery.attempts), key=lambda attempt: attempt.at_ms, default=None)
    detail = latest.detail if latest is not None else ""
    if delivery.held:
        return "held", delivery.held
    if delivery.paused:
        return "paused", ""
    if not desired_index:
        return "idle", ""
    if delivery.applied_index < desired_index:
        failing = latest is not None and not latest.ok and latest.index > delivery.applied_index
        return "failing" if failing else "behind", detail
    if delivery.failed:
        return "partial", failures_text(delivery.failures[0], delivery.failed)
    return ("partial", _RECORDS_FORGOTTEN) if delivery.forgotten else ("synced", detail)


def _apply(draft: Draft, edit: Edit[Target]) -> None:
    """Store a push target. A deleted one takes its token and its progress with it."""
    name, state = edit.key, draft.state
    store(draft, edit)
    if edit.after is None and name in state.push_tokens:
        draft.put_row("push_tokens", name, None)
    if edit.after is None and name in state.deliveries:
        draft.update(deliveries=state.deliveries.delete(name))


TARGET = Kind(
    name="target",
    noun="push target",
    spec=Target,
    table="targets",
    count_max=TARGETS_MAX,
    list_command="qdns push list",
    path="/v1/push",
    describe=lambda target: target.server or target.url,
    problem=lambda target: None if target.name else "a push target needs a name",
    apply=_apply,
    read_scope="read",
    write_scope="cluster:admin",
    needs_confirmation=("put",),
    deletion_text="its records stay on the server",
    in_file=True,
)


@applies(ReportPush)
def report_push(draft: Draft, command: ReportPush) -> Result:
    """Store the result of a push; an older one never replaces a newer one."""
    if command.target not in draft.state.targets:
        return TARGET.not_found(draft, command.target)
    before = draft.state.deliveries.get(command.target, Delivery())
    # An attempt from the future would count as the latest one, and hide this result.
    attempts = {
        node: attempt for node, attempt in before.attempts if not is_in_future(attempt.at_ms, draft.entry.at_ms)
    }
    last = attempts.get(command.node)
    detail = command.detail[:DETAIL_CHARACTERS_MAX]
    attempts[command.node] = PushAttempt(command.index, command.ok, draft.entry.at_ms, detail)
    after = msgspec.structs.replace(before, attempts=tuple(sorted(attempts.items())))
    if command.ok and command.index >= before.applied_index:
        after = _delivered(draft, command, after)
        _report_delivered(draft, command, before)
    if not command.ok and (last is None or last.ok):
        text = f"{command.node}: {detail}"
        draft.add_event("push.failed", command.target, text, target=command.target, node=command.node)
    draft.update(deliveries=draft.state.deliveries.set(command.target, after))
    return draft.accepted()


def _delivered(draft: Draft, command: ReportPush, before: Delivery) -> Delivery:
    # Removed records are remembered until a push without failures has covered them. Those of a deleted zone have the
    # index 0, and stay.
    complete = before.complete_index if command.failed else command.index
    failures = tuple(
        msgspec.structs.replace(failure, detail=failure.detail[:DETAIL_CHARACTERS_MAX])
        for failure in command.failures
    )
    return msgspec.structs.replace(
        before,
        applied_index=command.index,
        at_ms=draft.entry.at_ms if command.index > before.applied_index else before.at_ms,
        last_complete_index=complete if command.failed else 0,
        failures=failures[:FAILURES_MAX],
        failed=command.failed,
        removed_records=tuple(
            record for record in before.removed_records if record.index > complete or not record.index
        ),
    )


def _report_delivered(draft: Draft, command: ReportPush, before: Delivery) -> None:
    """Add an event for a complete push, or for newly refused records."""
    reported = {(failure.zone, failure.name, failure.type) for failure in before.failures}
    fresh = [
        failure for failure in command.failures if (failure.zone, failure.name, failure.type) not in reported
    ]
    if fresh:
        text = failures_text(fresh[0], command.failed)
        draft.add_event("push.partially_failed", command.target, text, target=command.target, node=command.node)
    elif not command.failed and (command.index > before.applied_index or before.failed):
        text = f"{command.node} pushed all changes"
        draft.add_event("push.succeeded", command.target, text, target=command.target, node=command.node)


def failures_text(first: RecordFailure, failed: int) -> str:
    """Return a sentence about the records that a target refused."""
    more = f"; {failed - 1} more" if failed > 1 else ""
    return f"not delivered: {failure_text(first)}{more}"


def failure_text(failure: RecordFailure) -> str:
    """Return ``www.example.org A: the reason``."""
    if failure.type:
        what = f"{to_text(failure.name)} {type_to_text(failure.type)}"
    else:
        what = f"zone {to_text(failure.zone)}"
    return f"{what}: {failure.detail or failure.code}"


_CONTROL_TEXTS = {
    "paused": "no pushes until it is resumed",
    "resumed": "changes are pushed again",
    "refreshed": "all records are compared and repaired",
    "released": "the held push continues",
}


@applies(ControlPush)
def control_push(draft: Draft, command: ControlPush) -> Result:
    """Pause, resume, refresh or release a target."""
    if command.target not in draft.state.targets:
        return TARGET.not_found(draft, command.target)
    delivery = draft.state.deliveries.get(command.target, Delivery())
    if command.action == "pause":
        return draft.accepted() if delivery.paused else _control(draft, command, "paused", paused=True)
    if command.action == "resume":
        return _control(draft, command, "resumed", paused=False) if delivery.paused else draft.accepted()
    if command.action == "release":
        return _release(draft, command, delivery)
    return _refresh(draft, command, delivery)


@applies(HoldPush)
def hold_push(draft: Draft, command: HoldPush) -> Result:
    """Hold a target, unless it is already held or was released since."""
    if command.target not in draft.state.targets:
        return TARGET.not_found(draft, command.target)
    delivery = draft.state.deliveries.get(command.target, Delivery())
    if delivery.held or command.index <= delivery.released_index:
        return draft.accepted()
    why = (
        f"{command.withdrawn} of {command.total} service records of {to_text(command.zone)} "
        "were withdrawn within a minute"
    )
    _update_delivery(draft, command.target, held=why)
    draft.add_event("push.held", command.target, why, target=command.target, node=command.node)
    return draft.accepted()


def _release(draft: Draft, command: ControlPush, delivery: Delivery) -> Result:
    if not delivery.held:
        return draft.refused("precondition", f"{command.target} is not held", "qdns push list")
    return _control(draft, command, "released", held="", released_index=draft.index)


def _refresh(draft: Draft, command: ControlPush, delivery: Delivery) -> Result:
    if delivery.paused:
        hint = f"qdns push resume {command.target}"
        return draft.refused("precondition", f"{command.target} is paused", hint)
    if delivery.held:
        hint = f"qdns push release {command.target}"
        return draft.refused("precondition", f"{command.target} is held: {delivery.held}", hint)
    return _control(draft, command, "refreshed", refresh_index=draft.index, forgotten=False)


def _control(draft: Draft, command: ControlPush, word: str, **fields: Any) -> Result:
    _update_delivery(draft, command.target, **fields)
    draft.add_event(f"push.{word}", command.target, _CONTROL_TEXTS[word], target=command.target)
    return draft.accepted()


def _update_delivery(draft: Draft, target: str, **fields: Any) -> None:
    before = draft.state.deliveries.get(target, Delivery())
    after = msgspec.structs.replace(before, **fields)
    draft.update(deliveries=draft.state.deliveries.set(target, after))
