"""Flap damping and failback: when a recovered endpoint is published again.

An endpoint on hold is up, but it is only published if nothing better is left. Applying an entry reads no clock, so
a hold begins without an end. The leader sets the end (``ApplySchedule``) and ends the hold.
"""

from collections.abc import Sequence
from typing import Literal

import msgspec

from node.times import is_in_future

FailbackKind = Literal["auto", "after", "manual"]
HoldKind = Literal["flapping", "failback"]
CHANGES_MAX = 100
TIME_MS_MAX = 7 * 86_400_000


class FlapLimit(msgspec.Struct, frozen=True, omit_defaults=True):
    """An endpoint with ``changes`` verdict changes within ``per_ms`` is held until it is steady for ``hold_ms``."""

    changes: int = 6
    per_ms: int = 600_000
    hold_ms: int = 300_000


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
    now_ms = max(at_ms, *changes, 0) if changes else at_ms
    recent = [each for each in changes if now_ms - each < limit.per_ms]
    return (*recent, now_ms)[-limit.changes :]


def hold_duration_ms(hold: Hold, limit: FlapLimit | None, failback: Failback) -> int:
    """Return the duration of a hold, 0 if only an operator ends it."""
    if hold.kind == "flapping":
        return limit.hold_ms if limit is not None else 1
    return failback.after_ms if failback.kind == "after" else 0


def allows_hold(hold: Hold, limit: FlapLimit | None, failback: Failback) -> bool:
    """Return whether a service with these settings can have such a hold."""
    return limit is not None if hold.kind == "flapping" else failback.kind != "auto"


def read_failback(text: str, milliseconds: int | None) -> Failback:
    """Parse ``auto``, ``manual``, or a duration that was parsed as ``milliseconds``. Raises ``ValueError``."""
    if text in ("auto", "manual"):
        return Failback("auto" if text == "auto" else "manual")
    if milliseconds is None:
        raise ValueError(f'"{text}" is no failback: auto, manual, or a time like 10m')
    return Failback("after", milliseconds)


def flap_problem(limit: FlapLimit | None, failback: Failback) -> str | None:
    """Return why the settings are invalid, or None."""
    if (failback.kind == "after") != (failback.after_ms > 0) or failback.after_ms > TIME_MS_MAX:
        return "failback is auto, manual, or after a time of at most 7 days"
    if limit is None:
        return None
    if not 2 <= limit.changes <= CHANGES_MAX:
        return f"flap_limit takes 2 to {CHANGES_MAX} changes"
    if not 1_000 <= limit.per_ms <= TIME_MS_MAX or not 1_000 <= limit.hold_ms <= TIME_MS_MAX:
        return "the times of flap_limit are between 1 second and 7 days"
    return None
