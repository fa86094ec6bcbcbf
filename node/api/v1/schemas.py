"""Types of the JSON answers of /v1."""

from typing import Annotated, Literal, TypedDict

import msgspec

from node.api.http.field_types import Index, Timestamp
from node.util.fields import Spec

_Source = Annotated[str, msgspec.Meta(description="cluster: in the log; file: in this node's configuration")]


class Token(TypedDict):
    """A token without its secret."""

    name: str
    scopes: list[str]
    source: Annotated[
        str,
        msgspec.Meta(description="cluster: in the log; user: of a user; file: in this node's configuration"),
    ]
    created_at: Timestamp
    created_by: str
    expires_at: Timestamp
    expired: bool
    last_used_on: Annotated[
        str | None,
        msgspec.Meta(
            description="the last day, in UTC, on which its secret was shown; null where none is known"
        ),
    ]
    index: Index


class TsigKey(TypedDict):
    """A TSIG key without its secret."""

    name: str
    algorithm: str
    grant: Annotated[list[str], msgspec.Meta(description="updates that it may send: a name pattern and types")]
    transfer: Annotated[bool, msgspec.Meta(description="whether it may transfer all zones")]
    source: _Source
    problem: Annotated[str, msgspec.Meta(description="why this node cannot use it; empty if it can")]
    index: Index


class Receiver(TypedDict):
    """A notification receiver and its progress."""

    receiver: str
    kind: str
    destination: str
    source: _Source
    state: Annotated[
        str, msgspec.Meta(description="new, ok, failing, or unreadable if this node cannot use it")
    ]
    failures: int
    delivered: int
    abandoned: int
    last_at: Timestamp
    node: str
    detail: str
    index: Annotated[int, msgspec.Meta(description="log index of its last change; 0 if it is in the file")]


class ReceiverTest(TypedDict):
    """Result of a test notification."""

    receiver: str
    node: str
    detail: str


class TsigTestResult(TypedDict):
    """Whether a server has the same TSIG key."""

    server: str
    ok: bool
    detail: str


class TsigTest(TypedDict):
    """Results of signed queries from one node."""

    node: str
    servers: list[TsigTestResult]


class Attempt(TypedDict):
    """A node's last attempt to update a push target."""

    node: str
    index: Index
    ok: bool
    at: Timestamp
    detail: str


class PushFailure(TypedDict):
    """Records that a push target refused."""

    zone: str
    name: str
    type: Annotated[str, msgspec.Meta(description="empty for the whole zone")]
    code: Annotated[str, msgspec.Meta(description="one word for the reason")]
    detail: str


class PushTarget(TypedDict):
    """A push target and its progress."""

    target: str
    kind: str
    server: str
    zones: list[str]
    state: Literal["idle", "synced", "partial", "behind", "failing", "paused", "held"]
    records: Annotated[str, msgspec.Meta(description="services or all")]
    ownership: Annotated[str, msgspec.Meta(description="addresses or name")]
    fence: bool
    apex_ns: bool
    min_interval_ms: int
    max_withdrawal_percent: int
    held: Annotated[
        str, msgspec.Meta(description="why an operator must release the push; empty if it is not held")
    ]
    applied_index: Annotated[int, msgspec.Meta(description="log index that the target has")]
    desired_index: Annotated[int, msgspec.Meta(description="log index that it should have")]
    behind_s: float
    done_at: Timestamp
    detail: str
    failed: Annotated[int, msgspec.Meta(description="how many RRsets could not be delivered")]
    failures: Annotated[list[PushFailure], msgspec.Meta(description="the first 100 of them")]
    attempts: list[Attempt]
    index: Index


class Records(TypedDict):
    """The records of one name and type on a push target."""

    ttl: int
    records: list[str]


class PushChange(TypedDict):
    """An RRset that a push would replace."""

    zone: str
    name: str
    type: str
    before: Records | None
    after: Records | None
    problem: Annotated[str, msgspec.Meta(description="why the target cannot hold it; empty if it can")]


class PushDiff(TypedDict):
    """Differences between a push target and its desired records."""

    target: str
    changes: list[PushChange]
    note: Annotated[str, msgspec.Meta(description="which records are not compared; may be empty")]


SPEC_IN_ROW: dict[type, type[Spec]] = {}
"""Rows that have the keys of a ``Spec`` beside their own."""
