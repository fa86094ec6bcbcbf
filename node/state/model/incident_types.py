"""What the log stores about incidents. ``node.notify.incidents`` has their rules, which need no format."""

import msgspec

from node.state.model.command_base import BaseCommand

ServiceFilter = tuple[str, ...]
"""The sorted patterns of a receiver's ``services``; empty for all names."""


class Incident(msgspec.Struct, frozen=True, omit_defaults=True):
    """An open incident, as the leader has last reported it."""

    start_ms: int
    start_index: int
    """The log index of the State in which the leader found it."""
    services: ServiceFilter = ()
    """The names that it is about. Each filter has its own incidents."""
    outages: bytes = b""
    servers: bytes = b""
    """These two have the packed IDs of its faults. The names of thousands would make each report large."""
    values: dict[str, str] = {}
    """Its latest description. Never changed in place."""
    worst_values: dict[str, str] = {}
    """Its description when the most was down, which its end repeats."""
    escalated_ms: int = 0
    """When it has last paged again, because an old outage got worse; 0 if never."""


class IncidentProgress(msgspec.Struct, frozen=True, omit_defaults=True):
    """How far the leaders are with their reports."""

    reports: int = 0
    events_read: int = 0
    """The outages that the events before this number began have been reported."""


class AlertChoice(msgspec.Struct, frozen=True, omit_defaults=True):
    """How a receiver hears of failures, and of which."""

    has_incidents: bool = False
    """False if it gets single events."""
    services: ServiceFilter = ()


class AlertPeriod(msgspec.Struct, frozen=True, omit_defaults=True):
    """The choice of a receiver from a log index until its next period. Before its first one, it gets single events."""

    index: int
    choice: AlertChoice


class IncidentChange(msgspec.Struct, frozen=True, omit_defaults=True):
    """An incident that begins, changes or ends."""

    id: str
    incident: Incident | None
    """None ends it."""
    event_values: dict[str, str] = {}
    """Without them, no event is added."""


class AlertSwitch(msgspec.Struct, frozen=True, omit_defaults=True):
    """Begin a new ``AlertPeriod`` of a receiver with this log entry."""

    receiver: str
    choice: AlertChoice
    replaces_all: bool = False
    """Whether the earlier periods are forgotten, because no alert from that time is open or waits."""


class ReportIncident(BaseCommand, frozen=True):
    """Store what the leader has found: changes of incidents, or of the way in which receivers hear of them."""

    since_format = 6
    is_automatic = True

    reports: int
    """The number of earlier reports. With another one it is refused, because it may come from a former leader."""
    events_read: int = 0
    """See ``IncidentProgress``; 0 keeps the stored number."""
    changes: tuple[IncidentChange, ...] = ()
    switches: tuple[AlertSwitch, ...] = ()
    events_seen: int = 0
    """``State.events_next`` of the State from which the switches follow."""
