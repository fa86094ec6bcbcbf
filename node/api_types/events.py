"""Events and the audit log."""

from collections.abc import Mapping, Sequence
from typing import Annotated

import msgspec
from msgspec import UNSET, Struct, UnsetType

from node.api_types.field_types import Index, Timestamp, doc
from node.api_types.plans import PlanChange


class EventRow(Struct):
    """A committed event."""

    index: Index
    number: Annotated[int, doc("the position among the events with the same log index")]
    at: Timestamp
    kind: str
    subject: str
    text: str
    actor: str
    reason: str
    data: Mapping[str, str]


class RecordChange(msgspec.Struct, frozen=True):
    """Records that a zone lost and gained, as text."""

    zone: str
    serial_from: int
    serial_to: int
    removed: tuple[str, ...]
    added: tuple[str, ...]
    more: int
    """Number of further records."""


class EventPage(Struct):
    """Events, oldest first."""

    items: list[EventRow]
    next: Annotated[str | None, doc("the value to send as `after` to get the next page")]
    gap: Annotated[
        bool | UnsetType, doc("true if some events after the requested index may no longer be kept")
    ] = UNSET
    previous: Annotated[str | UnsetType, doc("the value to send as `before`, if there are earlier events")] = (
        UNSET
    )
    complete_since: Annotated[
        str | UnsetType | None, doc("if events were deleted: the time from which all are kept")
    ] = UNSET


class LogEntry(Struct):
    """The changes of a log entry."""

    index: Index
    node: str
    at: Timestamp
    actor: str
    reason: str
    events: list[EventRow]
    records: Sequence[RecordChange]
    notes: Annotated[Sequence[str], doc("missing information")]


class AuditEvent(Struct):
    """A committed event of an entry."""

    kind: str
    subject: str
    text: str


class AuditRequest(Struct):
    """What the author of an entry asked for."""

    kind: Annotated[str, doc("an event kind, or a request kind such as change.undone")]
    subject: str
    data: Mapping[str, str]
    text: str


class AuditEntryRow(Struct):
    """A change: who, what, when and why."""

    number: Annotated[int, doc("the sequence number of the entry, which continues after a restore")]
    index: Index
    at: Timestamp
    actor: str
    reason: str
    request: AuditRequest
    events: Annotated[list[AuditEvent], doc("the first 20 events")]
    changes: list[PlanChange]
    can_undo: bool
    before_restore: Annotated[bool, doc("it came from a backup, so a later change may have the same index")]
    is_partial: Annotated[bool, doc("`name` left out changes of other names, which an undo reverts too")] = (
        False
    )
