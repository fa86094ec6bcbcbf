"""Receivers of notifications."""

from typing import Annotated, Literal

import msgspec
from msgspec import Struct

from node.responses.field_types import Source, Timestamp

ReceiverCondition = Literal["new", "unused", "ok", "failing", "unreadable"]


class NotifyStatus(Struct):
    """A notification receiver without its secrets, and its progress."""

    name: str
    kind: str
    destination: str
    source: Source
    state: Annotated[
        ReceiverCondition,
        msgspec.Meta(
            description="new: not active yet; unused: nothing was delivered yet; unreadable: this node cannot use it"
        ),
    ]
    failures: int
    delivered: int
    abandoned: int
    last_at: Timestamp
    node: str
    detail: str


class ReceiverTest(msgspec.Struct):
    """Result of a test notification."""

    receiver: str
    node: str
    detail: str
