"""TSIG keys."""

from typing import Annotated

import msgspec
from msgspec import Meta, Struct

from node.api_types.field_types import Source


class TsigTestResult(msgspec.Struct):
    """Whether a server has the same TSIG key."""

    server: str
    ok: bool
    detail: str


class TsigKeyStatus(Struct):
    """A TSIG key without its secret."""

    name: str
    algorithm: str
    grant: Annotated[tuple[str, ...], Meta(description="updates that it may send: a name pattern and types")]
    transfer: Annotated[bool, Meta(description="whether it may transfer all zones")]
    source: Source
    problem: Annotated[str, Meta(description="why this node cannot use it; empty if it can")]


class TsigTest(msgspec.Struct):
    """Results of signed queries from one node."""

    node: str
    servers: list[TsigTestResult]
