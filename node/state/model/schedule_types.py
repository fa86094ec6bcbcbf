"""Drains and maintenances that are planned for later, and the leader's command about them."""

from typing import Literal

import msgspec

from node.state.model.command_base import BaseCommand
from node.state.model.command_types import Row
from node.zone.name import Name

ScheduledAction = Literal["drain", "maintenance"]
ScheduleKey = tuple[Name, str]
"""The name of a service, and the ID of a plan."""


class ScheduledChange(msgspec.Struct, frozen=True, omit_defaults=True):
    """What a plan does to one of its services."""

    fqdn: Name
    id: str
    action: ScheduledAction
    from_ms: int
    """Start in milliseconds since 1970 UTC."""
    until_ms: int = 0
    """End in milliseconds since 1970 UTC; 0 if an operator ends it."""
    patterns: tuple[str, ...] = ()
    """For a drain: the patterns for endpoints, such as ``site:eu``."""
    author: str = ""
    reason: str = ""
    allow_empty: bool = False
    writable_zones: tuple[Name, ...] | None = None
    """Those of the author; see ``Entry``."""

    @property
    def key(self) -> ScheduleKey:
        """Its key in the State."""
        return self.fqdn, self.id

    def has_ended(self, now_ms: int) -> bool:
        """Return whether its time is over."""
        return 0 < self.until_ms <= now_ms

    def overlaps(self, other: ScheduledChange) -> bool:
        """Return whether both are in force at some time."""
        return not self.has_ended(other.from_ms) and not other.has_ended(self.from_ms)


class ScheduleRow(Row[ScheduledChange], frozen=True):
    """A scheduled change in the log."""

    blocked: str = ""
    """Why the leader's last attempt to start its plan was refused; empty before the first."""
    blocked_services: int = 0
    """How many services the plan had then. The refusal may name one that has left it since."""


class ReportSchedule(BaseCommand, frozen=True):
    """What has become of a plan that is due; refused if one of its services no longer has it.

    ``started`` is a step of the batch that drains or begins the maintenance. It removes the plan, and so does
    ``missed``. A plan that is ``blocked`` stays.
    """

    since_format = 6
    is_step = True
    is_automatic = True

    id: str
    services: tuple[Name, ...]
    outcome: Literal["started", "blocked", "missed"]
    detail: str = ""
    """For ``blocked``: the refusal."""
    seen_index: int = 0
    """For ``started``: the log index of the State from which the other steps were made."""
