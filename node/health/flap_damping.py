"""Flap damping and failback: when a recovered endpoint is published again.

An endpoint on hold is up, but it is only published if nothing better is left. Applying an entry reads no clock, so
a hold begins without an end. The leader sets the end (``ApplySchedule``) and ends the hold.
"""

import re
from collections.abc import Sequence
from typing import Annotated, Literal

import msgspec

from node.util.field_types import Duration, parse_duration_ms, typed_duration, write_duration
from node.util.fields import Key, Spec, Typed, to_data
from node.util.times import is_in_future
from node.util.validation import Text

FailbackKind = Literal["auto", "after", "manual"]
HoldKind = Literal["flapping", "failback"]
CHANGES_MAX = 100
TIME_MS_MAX = 7 * 86_400_000


class FlapLimit(Spec, frozen=True):
    """An endpoint whose verdict changes too often is held until it is steady."""

    changes: Annotated[
        int,
        Key(
            "how many changes between up and down within `per` keep the endpoint out of DNS",
            ge=2,
            le=CHANGES_MAX,
            public=True,
        ),
    ] = 6
    per_ms: Annotated[
        Duration, Key("period in which changes are counted", name="per", ge=1_000, le=TIME_MS_MAX, public=True)
    ] = 600_000
    hold_ms: Annotated[
        Duration,
        Key(
            "time without changes before the endpoint returns to DNS",
            name="hold",
            ge=1_000,
            le=TIME_MS_MAX,
            public=True,
        ),
    ] = 300_000


class Failback(msgspec.Struct, frozen=True, omit_defaults=True):
    """When a recovered endpoint is published again: at once, after some time, or when an operator says so."""

    kind: FailbackKind = "auto"
    after_ms: int = 0


class Hold(msgspec.Struct, frozen=True, omit_defaults=True):
    """Why an endpoint that is up is not published."""

    kind: HoldKind
    index: int
    """Log index of the verdict that started it."""
    at_ms: int
    until_ms: int = 0
    """End in milliseconds since 1970 UTC; 0 until the leader has set it, or if only an operator ends it."""


def changes_within(limit: FlapLimit, changes: Sequence[int], at_ms: int) -> tuple[int, ...]:
    """Return the times of recent verdict changes with this one, in ms since 1970 UTC.

    If a node's clock is a little behind, its change counts as made at the time of the latest one. Changes in the future
    are forgotten: they would stay recent until their time has come.
    """
    changes = [change_ms for change_ms in changes if not is_in_future(change_ms, at_ms)]
    now_ms = max([at_ms, *changes])
    recent = [change_ms for change_ms in changes if now_ms - change_ms < limit.per_ms]
    return (*recent, now_ms)[-limit.changes :]


def hold_duration_ms(hold: Hold, limit: FlapLimit | None, failback: Failback) -> int:
    """Return the duration of a hold, 0 if only an operator ends it."""
    if hold.kind == "flapping":
        # Without a limit the hold ends at once. 0 would mean that it waits for an operator.
        return limit.hold_ms if limit is not None else 1
    return failback.after_ms if failback.kind == "after" else 0


def allows_hold(hold: Hold, limit: FlapLimit | None, failback: Failback) -> bool:
    """Return whether a service with these settings can have such a hold."""
    return limit is not None if hold.kind == "flapping" else failback.kind != "auto"


def read_failback(text: str) -> Failback:
    """Parse ``auto``, ``manual`` or a duration. Raises ``ValueError``."""
    if text == "auto":
        return Failback("auto")
    if text == "manual":
        return Failback("manual")
    if not text[:1].isdigit():
        raise ValueError(f'"{text}" is not a failback setting: auto, manual, or a time like 10m')
    return Failback("after", parse_duration_ms(text))


def write_failback(failback: Failback) -> str:
    """Write a failback as ``read_failback`` reads it."""
    return write_duration(failback.after_ms) if failback.kind == "after" else failback.kind


def is_valid_failback(failback: Failback) -> bool:
    """Return whether a failback setting has a delay exactly when its kind needs one."""
    if failback.kind == "after":
        return 0 < failback.after_ms <= TIME_MS_MAX
    return failback.after_ms == 0


def _read_limit(value: bool | FlapLimit) -> FlapLimit | None:
    if value is True:
        raise ValueError("must be false or a table, not true")
    return value or None


def _write_limit(limit: FlapLimit | None) -> object:
    return False if limit is None else to_data(limit)


def _typed_limit(text: str) -> object:
    """Parse ``6/10m/5m`` or ``off``."""
    if text == "off":
        return False
    match = re.fullmatch(r"([0-9]{1,6})/([^/]+)/([^/]+)", text)
    if match is None:
        raise ValueError(f'"{text}" is not a flap limit; write 6/10m/5m or off')
    return {"changes": int(match[1]), "per": typed_duration(match[2]), "hold": typed_duration(match[3])}


FlapLimitOrOff = Annotated[
    FlapLimit | None, Text(_read_limit, _write_limit, bool | FlapLimit), Typed("CHANGES/PER/HOLD", _typed_limit)
]
FailbackText = Annotated[Failback, Text(read_failback, write_failback), Typed("WHEN", typed_duration)]
