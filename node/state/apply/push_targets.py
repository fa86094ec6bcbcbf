"""Apply changes of push targets and reports about pushes."""

from itertools import groupby
from operator import attrgetter
from typing import Any

import msgspec
from msgspec.structs import astuple

from node.state.draft import Draft
from node.state.former_records import with_rows
from node.state.kinds import Edit, Kind, store
from node.state.model.command_base import applies
from node.state.model.command_types import ControlPush, ReportPush, Target
from node.state.state import Delivery, FormerRecords, PushAttempt, Result
from node.state.terms import UNWRITABLE
from node.util.times import is_in_future
from node.zone.budget import charge_for_loop, try_charge
from node.zone.name import to_text
from node.zone.rrset import type_to_text

DETAIL_CHARACTERS_MAX = 200
TARGETS_MAX = 1_000
FAILURES_MAX = 100
"""Limit of refused records that are listed; the others are only counted."""
NAMES_MAX = 1_000
"""Limit of a target's negative TTLs, and of its created names."""
_PROMPT_MS = 500
"""The margin of a wait covers a push that is reported within this time."""


class PushProgress(msgspec.Struct, frozen=True):
    """Progress of a target that only the pusher knows."""

    target: str
    wanted: int
    """Log index of the State that the target should have; 0 if there is nothing to push."""
    behind_s: float = 0.0
    """The age of the oldest change that the target lacks."""
    pushers: tuple[str, ...] = ()
    """The nodes that can push now, as far as this node knows."""


def _apply(draft: Draft, edit: Edit[Target]) -> None:
    """Store a push target. A deleted one takes its token and its progress with it."""
    name = edit.key
    state = draft.state
    store(draft, edit)
    if edit.after is None and name in state.push_tokens:
        draft.put_row("push_tokens", name, None)
    if name not in state.deliveries:
        return
    if edit.after is None:
        draft.update(deliveries=state.deliveries.delete(name))
    else:
        delivery = _without_dropped_zones(state.deliveries[name], edit.after)
        draft.update(deliveries=state.deliveries.set(name, delivery))


def _without_dropped_zones(delivery: Delivery, target: Target) -> Delivery:
    """Forget the records of deleted zones that the target no longer gets whole.

    They have the index 0. A new zone of the same name would remove them from the target, which may serve them by then.
    """
    records = tuple(
        record
        for record in charge_for_loop(delivery.removed_records)
        if record.index or (target.records == "all" and target.covers(record.zone))
    )
    return msgspec.structs.replace(delivery, removed_records=records)


TARGET = Kind(
    name="target",
    noun="push target",
    spec=Target,
    table="targets",
    count_max=TARGETS_MAX,
    list_command="qdns push list",
    path="/v1/push",
    describe=lambda target: target.server or target.url,
    event_values=lambda target: {"server": target.server or target.url},
    problem=lambda target: None if target.name else "a push target needs a name",
    apply=_apply,
    read_scope="read",
    write_scope="cluster:admin",
    needs_confirmation=("put",),
    in_file=True,
)


@applies(ReportPush)
def report_push(draft: Draft, command: ReportPush) -> Result:
    """Store the result of a push; an older one never replaces a newer one."""
    if command.target not in draft.state.targets:
        return TARGET.not_found(draft, command.target)
    before = draft.state.deliveries.get(command.target, Delivery())
    # Drop attempts that a wrong clock has dated in the future. Such an attempt would count as the latest one,
    # and hide this result.
    attempts = {
        node: attempt for node, attempt in before.attempts if not is_in_future(attempt.at_ms, draft.entry.at_ms)
    }
    last = attempts.get(command.node)
    detail = command.detail[:DETAIL_CHARACTERS_MAX]
    attempts[command.node] = PushAttempt(command.index, command.ok, draft.entry.at_ms, detail)
    after = msgspec.structs.replace(before, attempts=tuple(sorted(attempts.items())))
    if command.ok and command.index >= before.applied_index:
        after = _delivered(draft, command, after)
        _add_delivery_event(draft, command, before)
    if not command.ok and (last is None or last.ok):
        draft.add_event("push.failed", command.target, target=command.target, node=command.node, detail=detail)
    draft.update(deliveries=draft.state.deliveries.set(command.target, after))
    _remember_former(draft, command)
    return draft.accepted()


def _remember_former(draft: Draft, command: ReportPush) -> None:
    """Remember the records that a push replaced, for ``--wait expired``.

    Resolvers may cache them for the TTL that the target served, counted from this report. If the target served
    our TTL and the report came within ``_PROMPT_MS``, the rows of the original change already cover that, and
    none are added.
    """
    at_ms = draft.entry.at_ms
    for zone, records in groupby(sorted(command.former, key=astuple), key=attrgetter("zone")):
        former = draft.state.former_records.get(zone, FormerRecords())
        try_charge(1 + len(former.recent) // 4)
        known = {
            (row.name, row.type, row.server, row.ttl)
            for row in former.recent
            if row.until_ms - 1000 * row.ttl >= at_ms - _PROMPT_MS
        }
        # A loss has the fields of ``PushedOver`` without the zone: name, type, server and TTL.
        if losses := [loss for record in records if (loss := astuple(record)[1:]) not in known]:
            former = with_rows(former, zone, losses, min(command.index, draft.index), at_ms)
            draft.update(former_records=draft.state.former_records.set(zone, former))


def _delivered(draft: Draft, command: ReportPush, before: Delivery) -> Delivery:
    """Return the progress of a target after a successful push."""
    # Removed records are remembered until a push without failures has covered them. Those of a deleted zone
    # have the index 0, and stay. An ``UNWRITABLE`` RRset is no such failure: it is correct on the target, which
    # would only refuse a future change.
    lacking_count = command.failed - sum(failure.code == UNWRITABLE for failure in command.failures)
    complete = before.complete_index if lacking_count else command.index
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
        negative_ttls=tuple(sorted(command.negative_ttls[:NAMES_MAX])),
        created_names=(before.created_names + command.created_names)[-NAMES_MAX:],
        removed_records=tuple(
            record for record in before.removed_records if record.index > complete or not record.index
        ),
    )


def _add_delivery_event(draft: Draft, command: ReportPush, before: Delivery) -> None:
    """Add an event for a complete push, or for newly refused records."""
    reported = {(failure.zone, failure.name, failure.type) for failure in before.failures}
    fresh = [
        failure for failure in command.failures if (failure.zone, failure.name, failure.type) not in reported
    ]
    if fresh:
        first = fresh[0]
        draft.add_event(
            "push.partially_failed",
            command.target,
            target=command.target,
            node=command.node,
            failed=str(command.failed),
            failed_zone=to_text(first.zone),  # not ``zone``: the clients of that zone must not see push targets
            name=to_text(first.name) if first.type else "",
            type=type_to_text(first.type) if first.type else "",
            code=first.code[:DETAIL_CHARACTERS_MAX],
            detail=first.detail[:DETAIL_CHARACTERS_MAX],
        )
    elif not command.failed and (command.index > before.applied_index or before.failed):
        draft.add_event("push.succeeded", command.target, target=command.target, node=command.node)


@applies(ControlPush)
def control_push(draft: Draft, command: ControlPush) -> Result:
    """Pause, resume or refresh a target."""
    if command.target not in draft.state.targets:
        return TARGET.not_found(draft, command.target)
    delivery = draft.state.deliveries.get(command.target, Delivery())
    if command.action == "pause":
        return draft.accepted() if delivery.paused else _control(draft, command, "paused", paused=True)
    if command.action == "resume":
        return _control(draft, command, "resumed", paused=False) if delivery.paused else draft.accepted()
    return _refresh(draft, command, delivery)


def _refresh(draft: Draft, command: ControlPush, delivery: Delivery) -> Result:
    if delivery.paused:
        hint = f"qdns push resume {command.target}"
        return draft.refused("precondition", f"{command.target} is paused", hint)
    return _control(draft, command, "refreshed", refresh_index=draft.index, forgotten=False)


def _control(draft: Draft, command: ControlPush, word: str, **fields: Any) -> Result:
    before = draft.state.deliveries.get(command.target, Delivery())
    after = msgspec.structs.replace(before, **fields)
    draft.update(deliveries=draft.state.deliveries.set(command.target, after))
    draft.add_event(f"push.{word}", command.target, target=command.target)
    return draft.accepted()
