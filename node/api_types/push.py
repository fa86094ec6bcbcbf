"""Push targets: their progress, and their differences from the desired records."""

from typing import Annotated

import msgspec
from msgspec import Meta

from node.api_types.field_types import Index, Timestamp
from node.state.terms import DeliveryWord


class Attempt(msgspec.Struct):
    """A node's last attempt to update a push target."""

    node: str
    index: Index
    ok: bool
    at: Timestamp
    detail: str


class PushFailure(msgspec.Struct):
    """Records that a push target refused."""

    zone: str
    name: str
    type: Annotated[str, Meta(description="empty for the whole zone")]
    code: Annotated[str, Meta(description="one word for the reason")]
    detail: str


class TargetStatus(msgspec.Struct):
    """The progress of a push target."""

    name: str
    state: DeliveryWord
    applied_index: Annotated[int, Meta(description="log index that the target has")]
    desired_index: Annotated[int, Meta(description="log index that it should have")]
    behind_s: float
    done_at: Timestamp
    detail: str
    failed: Annotated[int, Meta(description="how many RRsets could not be delivered")]
    failures: Annotated[list[PushFailure], Meta(description="the first 100 RRsets that could not be delivered")]
    attempts: list[Attempt]


class TargetRow(TargetStatus):
    """A push target with those keys of its definition that ``qdns`` reads."""

    type: str
    server: str
    url: str
    zones: list[str]
    records: str
    apex_ns: bool
    fence: bool
    ownership: str
    index: Index


class Records(msgspec.Struct):
    """The records of one name and type on a push target."""

    ttl: int
    records: list[str]


class PushChange(msgspec.Struct):
    """An RRset that a push would replace."""

    zone: str
    name: str
    type: str
    before: Records | None
    after: Records | None
    problem: Annotated[str, Meta(description="why the target cannot hold it; empty if it can")]


class OtherAddresses(msgspec.Struct):
    """Addresses on a push target, at the name of a service or ALIAS, that the cluster does not manage."""

    zone: str
    name: str
    type: str
    records: list[str]


class PushDiff(msgspec.Struct):
    """Differences between a push target and its desired records."""

    target: str
    changes: list[PushChange]
    note: Annotated[str, Meta(description="which records are not compared; may be empty")]
    other_addresses: Annotated[list[OtherAddresses], Meta(description="a push leaves them there")]
