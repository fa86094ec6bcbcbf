"""Apply reports about notifications: how far each receiver is, and which problems were reported."""

from bisect import bisect_left

import msgspec

from node.state.draft import Draft
from node.state.model.command_base import applies
from node.state.model.command_types import ReportNode, ReportNotification, ReportProblem
from node.state.state import EVENTS_MAX, ReceiverProgress, Result

DETAIL_CHARACTERS_MAX = 200
PROBLEM_CHARACTERS_MAX = 400
NAME_CHARACTERS_MAX = 64
RECEIVERS_MAX = 100
"""Maximum number of receivers with progress. A further one replaces the one with the oldest report."""


@applies(ReportNode)
def report_node(draft: Draft, command: ReportNode) -> Result:
    """Add the event ``node.down`` or ``node.up``."""
    if not 0 < len(command.node) <= NAME_CHARACTERS_MAX:
        return draft.refused("invalid", f"the name of a node must have 1 to {NAME_CHARACTERS_MAX} characters")
    kind = "node.up" if command.is_up else "node.down"
    draft.add_event(kind, command.node, node=command.node, detail=command.detail[:DETAIL_CHARACTERS_MAX])
    return draft.accepted()


@applies(ReportProblem)
def report_problem(draft: Draft, command: ReportProblem) -> Result:
    """Add the event ``problem.ended``."""
    draft.add_event(
        "problem.ended",
        command.subject[:PROBLEM_CHARACTERS_MAX] or "cluster",
        code=command.code[:NAME_CHARACTERS_MAX],
        detail=command.detail[:PROBLEM_CHARACTERS_MAX],
        from_ms=str(command.from_ms),
        until_ms=str(command.until_ms),
    )
    return draft.accepted()


@applies(ReportNotification)
def report_notification(draft: Draft, command: ReportNotification) -> Result:
    """Store a receiver's progress; an older report changes nothing."""
    if not 0 < len(command.receiver) <= NAME_CHARACTERS_MAX:
        return draft.refused(
            "invalid", f"the name of a receiver must have 1 to {NAME_CHARACTERS_MAX} characters"
        )
    receiver = draft.state.receivers.get(command.receiver)
    if command.outcome == "started":
        if receiver is None:
            _evict_receiver(draft)
            _store(draft, command, ReceiverProgress(draft.state.events_next, draft.index))
        return draft.accepted()
    if receiver is None:
        return draft.refused("not-found", f"there is no receiver {command.receiver}")
    if command.outcome == "failed":
        after = _record_failure(draft, command, receiver)
    else:
        after = _finish_events(draft, command, receiver)
    if after is not None:
        _store(draft, command, after)
    return draft.accepted()


def _record_failure(
    draft: Draft, command: ReportNotification, receiver: ReceiverProgress
) -> ReceiverProgress | None:
    if command.next != receiver.next and not _advances(draft, command, receiver):
        return None
    detail = command.detail[:DETAIL_CHARACTERS_MAX]
    if not receiver.failures:
        draft.add_event(
            "notification.failed", command.receiver, receiver=command.receiver, node=command.node, detail=detail
        )
    return msgspec.structs.replace(
        _with_finished(draft, command, receiver),
        index=draft.index,
        failures=receiver.failures + 1,
        node=command.node,
        detail=detail,
    )


def _finish_events(
    draft: Draft, command: ReportNotification, receiver: ReceiverProgress
) -> ReceiverProgress | None:
    after = _with_finished(draft, command, receiver)
    if after == receiver:
        return None
    after = msgspec.structs.replace(after, index=draft.index)
    if command.outcome == "skipped":
        return after
    detail = command.detail[:DETAIL_CHARACTERS_MAX]
    after = msgspec.structs.replace(after, failures=0, node=command.node, detail=detail)
    if command.outcome == "delivered":
        messages = min(max(command.messages, 1), EVENTS_MAX)
        return msgspec.structs.replace(after, delivered=receiver.delivered + messages, at_ms=draft.entry.at_ms)
    draft.add_event(
        "notification.abandoned", command.receiver, receiver=command.receiver, node=command.node, detail=detail
    )
    return msgspec.structs.replace(after, abandoned=receiver.abandoned + 1)


def _with_finished(draft: Draft, command: ReportNotification, receiver: ReceiverProgress) -> ReceiverProgress:
    """Return the progress with the events that a report has finished."""
    next_ = command.next if _advances(draft, command, receiver) else receiver.next
    ahead = list(receiver.ahead[bisect_left(receiver.ahead, next_) :])
    for number in command.ahead:
        position = bisect_left(ahead, number)
        if next_ <= number < draft.state.events_next and number not in ahead[position : position + 1]:
            ahead.insert(position, number)
    return msgspec.structs.replace(receiver, next=next_, ahead=tuple(ahead))


def _advances(draft: Draft, command: ReportNotification, receiver: ReceiverProgress) -> bool:
    return receiver.next < command.next <= draft.state.events_next


def _store(draft: Draft, command: ReportNotification, receiver: ReceiverProgress) -> None:
    draft.update(receivers=draft.state.receivers.set(command.receiver, receiver))


def _evict_receiver(draft: Draft) -> None:
    receivers = draft.state.receivers
    if len(receivers) >= RECEIVERS_MAX:
        oldest = min(receivers, key=lambda name: (receivers[name].index, name))
        draft.update(receivers=receivers.delete(oldest))
