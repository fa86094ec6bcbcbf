"""Statistics of queries."""

from typing import Annotated

from msgspec import Struct

from node.responses.field_types import doc


class MissingNode(Struct):
    """A node whose traffic is missing or out of date."""

    node: str
    reason: Annotated[str, doc("why, in words")]


class LastQueried(Struct):
    """When a name was last queried. Days begin at midnight UTC."""

    name: str
    days_ago: Annotated[int | None, doc("day of the last known query: 0 is today; null if none is known")]
    unused_s: Annotated[int, doc("time for which it was certainly not queried")]
    text: Annotated[str, doc("such as: today, 3 days ago, not in 30 days, unknown")]
    reason: Annotated[
        str, doc("why nothing is known about the time before unused_s; empty if it was queried then")
    ]
    sentence: Annotated[str, doc("the same as a sentence")]
