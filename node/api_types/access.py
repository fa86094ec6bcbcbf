"""Users, tokens and quotas."""

from typing import Annotated, Literal

from msgspec import Meta, Struct

from node.api_types.field_types import Timestamp, doc
from node.state.terms import QuotaKind


class JoinTokenStatus(Struct):
    """A join token without the hash of its secret."""

    name: str
    role: Literal["voter", "replica"]
    replaces: str | None
    state: Literal["unused", "used", "expired"]
    used_by: Annotated[str | None, doc("name of the node")]
    created_at: Timestamp
    created_by: str
    expires_at: Timestamp


class TokenStatus(Struct):
    """A token without the hash of its secret."""

    name: str
    scopes: tuple[str, ...]
    source: Annotated[
        Literal["cluster", "user", "file"],
        Meta(description="cluster: in the log; user: of a user; file: in this node's configuration"),
    ]
    created_at: Timestamp
    created_by: str
    expires_at: Timestamp
    expired: bool
    last_used_on: Annotated[str | None, Meta(description="the last day of use, in UTC; null if unknown")]


class UserStatus(Struct):
    """A user without the hash of the password."""

    name: str
    scopes: tuple[str, ...]
    password: Annotated[bool, Meta(description="whether the user has a password")]
    totp: Annotated[bool, Meta(description="whether the password has a second factor")]
    sessions: int
    changed_at: Timestamp
    changed_by: str


class QuotaRow(Struct):
    """The quota of a zone or client; the name * stands for the default."""

    id: str
    kind: QuotaKind
    name: str
    limits: Annotated[dict[str, int], doc("all limits that apply")]
    own: Annotated[dict[str, int], doc("the limits that were set for this name")]
