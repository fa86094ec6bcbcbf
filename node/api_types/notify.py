"""Receivers of notifications."""

from typing import Annotated, Literal

import msgspec
from msgspec import Struct

from node.api_types.field_types import Source, Timestamp, doc
from node.state.terms import Alerts, Severity

ReceiverCondition = Literal["new", "unused", "ok", "failing", "alert_lost", "unreadable"]


class NotifyStatus(Struct, kw_only=True):
    """A notification receiver without its secrets, and its progress."""

    name: str
    kind: str
    destination: str
    severity: Annotated[Severity | None, doc("lowest severity that it gets; null if it is unreadable")]
    services: Annotated[list[str], doc("patterns of the services that it is limited to; empty for no limit")]
    events: Annotated[list[str], doc("patterns of the event names that it gets; empty if it is unreadable")]
    source: Source
    state: Annotated[
        ReceiverCondition,
        msgspec.Meta(
            description="new: not active yet; unused: nothing was delivered yet; "
            "alert_lost: the last alert was dropped or missed some recipients; unreadable: this node cannot use it"
        ),
    ]
    failures: int
    delivered: int
    abandoned: int
    last_at: Timestamp
    node: str
    detail: str
    alerts: Annotated[Alerts | None, doc("how it hears of failures; null if it is unreadable")] = None


class ReceiverTest(msgspec.Struct):
    """Result of a test notification."""

    receiver: str
    node: str
    detail: str
    filters: Annotated[str, doc("the receiver's filters as a text for people; a test ignores them")]
