"""Statistics of queries."""

from typing import Annotated

from msgspec import Struct

from node.api_types.field_types import Timestamp, doc


class MissingNode(Struct):
    """A node whose traffic or uptime is missing or out of date."""

    node: str
    reason: Annotated[str, doc("why, in words")]


class TopRow(Struct):
    """The queries with one name, client network or other key."""

    key: Annotated[str, doc("empty for queries outside all zones or classes")]
    queries: int


class Statistics(Struct):
    """The traffic of a period."""

    since: Annotated[Timestamp, doc("start of the period, rounded down to a step of the history")]
    queries: int
    items: list[TopRow]
    is_estimate: Annotated[bool, doc("whether the items come from samples")]
    step_s: int
    rates: Annotated[list[float | None], doc("queries per second in each step; null where unknown")]
    missing: list[MissingNode]


class QueryRow(Struct):
    """A sampled query."""

    time: Timestamp
    node: str
    name: str
    type: str
    rcode: str
    client: Annotated[str, doc("the sender's /24 or /56")]
    class_name: str
    protocol: str
    weight: Annotated[int, doc("number of queries that it stands for")]


class RecentQueries(Struct):
    """The latest sampled queries, oldest first."""

    items: list[QueryRow]
    next: Annotated[str, doc("the value to send as `after` to get newer samples")]
    has_gap: Annotated[bool, doc("whether samples newer than `after` were left out")]
    missing: list[MissingNode]
