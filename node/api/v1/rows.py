"""Objects of the State as JSON rows."""

import functools
from datetime import UTC, date, datetime, timedelta
from typing import Any, get_type_hints

from node.api.context import ApiContext
from node.api.v1 import schemas
from node.state.apply.notification_progress import ReceiverStatus
from node.state.apply.push_targets import TARGET, PushProgress, describe_delivery
from node.state.apply.sealed_tables import SEALED_KINDS
from node.state.apply.tokens import DAY_MAX
from node.state.model.command_types import SealedKind, Target
from node.state.state import (
    Delivery,
    Receiver,
    State,
)
from node.zone.name import plain
from node.zone.rrset import type_to_text

Row = dict[str, Any]
DAY_MS = 86_400_000


@functools.cache
def _keys(schema: Any) -> tuple[str, ...]:
    return tuple(key for key in get_type_hints(schema) if key in schema.__required_keys__)


def make_row(schema: Any, source: object, /, **values: Any) -> Row:
    """Return an object of this type of ``schemas``; keys without a value are attributes of ``source``."""
    return {key: values[key] if key in values else getattr(source, key) for key in _keys(schema)}


def format_time(at_ms: int) -> str | None:
    """Write a time as RFC 3339 in UTC with milliseconds; 0 is no time."""
    if at_ms <= 0:
        return None
    when = datetime.fromtimestamp(at_ms / 1000, UTC)
    return f"{when:%Y-%m-%dT%H:%M:%S}.{at_ms % 1000:03d}Z"


def format_day(number: int) -> str | None:
    """Write a day, counted from 1970-01-01, as RFC 3339 does; 0 is no day."""
    return None if number <= 0 else f"{date(1970, 1, 1) + timedelta(days=min(number, DAY_MAX))}"


def parse_time(text: object) -> int | None:
    """Read such a time into ms since 1970; None for anything else."""
    if not isinstance(text, str):
        return None
    try:
        return round(datetime.fromisoformat(text).timestamp() * 1000)
    except (ValueError, OverflowError):
        return None


def push_rows(context: ApiContext) -> list[Row]:
    """Show every push target."""
    state, progress = context.state(), {each.target: each for each in context.pushes()}
    return [push_row(state, state.targets[name].spec, progress.get(name)) for name in sorted(state.targets)]


def push_row(state: State, target: Target, progress: PushProgress | None) -> Row:
    """Show a push target with each node's last attempt."""
    delivery = state.deliveries.get(target.name, Delivery())
    desired_index = progress.wanted if progress is not None else delivery.applied_index
    word, detail = describe_delivery(delivery, desired_index)
    return make_row(
        schemas.PushTarget,
        target,
        target=target.name,
        server=target.server or target.url,
        zones=[plain(zone) for zone in target.zones],
        state=word,
        max_withdrawal_percent=target.withdrawal_percent_max,
        held=delivery.held,
        applied_index=delivery.applied_index,
        desired_index=desired_index,
        behind_s=round(progress.behind_s, 1) if progress is not None else 0.0,
        done_at=format_time(delivery.at_ms),
        detail=detail,
        failed=delivery.failed,
        failures=[
            make_row(
                schemas.PushFailure,
                each,
                zone=plain(each.zone),
                name=plain(each.name),
                type=type_to_text(each.type) if each.type else "",
            )
            for each in delivery.failures
        ],
        attempts=[
            make_row(schemas.Attempt, each, node=node, at=format_time(each.at_ms))
            for node, each in delivery.attempts
        ],
        index=TARGET.index_of(state, target.name),
    )


def receiver_rows(context: ApiContext) -> list[Row]:
    """Show the notification receivers and their progress, also those that this node cannot use."""
    unreadable = {name: why for (kind, name), why in context.unreadable().items() if kind == "receiver"}
    known = [*context.receivers(), *(ReceiverStatus(name, "", "", None) for name in unreadable)]
    return [
        _receiver_row(context, each, unreadable.get(each.name, ""))
        for each in sorted(known, key=lambda each: each.name)
    ]


def _receiver_row(context: ApiContext, receiver: ReceiverStatus, problem: str) -> Row:
    progress, index = receiver.progress or Receiver(0, 0), sealed_index(context, "receiver", receiver.name)
    state = "new" if receiver.progress is None else "failing" if progress.failures else "ok"
    return {
        "receiver": receiver.name,
        "kind": receiver.kind,
        "destination": receiver.address,
        "source": "cluster" if index else "file",
        "state": "unreadable" if problem else state,
        "failures": progress.failures,
        "delivered": progress.delivered,
        "abandoned": progress.abandoned,
        "last_at": format_time(progress.at_ms),
        "node": progress.node,
        "detail": problem or progress.detail,
        "index": index,
    }


def sealed_index(context: ApiContext, kind: SealedKind, name: str) -> int:
    """Return the log index at which a receiver or TSIG key of the cluster last changed; 0 if it is in the file."""
    return 0 if context.tables.is_in_file(kind, name) else SEALED_KINDS[kind].index_of(context.state(), name)
