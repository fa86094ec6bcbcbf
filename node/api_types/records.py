"""Records, and the results of searches."""

from typing import Annotated, Literal

from msgspec import UNSET, Struct, UnsetType

from node.api_types.caches import ServerUse
from node.api_types.field_types import Index, doc
from node.api_types.writes import Written


class RecordLease(Struct):
    """The lease of a record."""

    rdata: str
    lease_s: int
    lease_left_s: float


class RRsetRow(Struct):
    """All records of one name and type."""

    name: str
    type: str
    ttl: int
    rdatas: Annotated[list[str], doc("in zone file format")]
    comment: Annotated[str | None, doc("the comment of every record; null if they differ")]
    disabled: bool
    managed_by: Annotated[str | None, doc("the service whose verdicts decide it")]
    index: Index
    lease_s: int | None = None
    lease_left_s: float | None = None
    record_leases: list[RecordLease] = []
    ttl_now: Annotated[
        int | UnsetType, doc("the TTL in answers, if an ALIAS or automatic hints follow a lower one")
    ] = UNSET
    addresses: Annotated[list[str] | UnsetType, doc("for an ALIAS: the addresses in answers now")] = UNSET
    disabled_rdatas: Annotated[list[str] | UnsetType, doc("further records, which are not served")] = UNSET
    comments: Annotated[dict[str, str] | UnsetType, doc("by record, if their comments differ")] = UNSET


class RRsetWritten(Written):
    """Result of a change of records."""

    rdatas: Annotated[list[str] | UnsetType, doc("the records of the request, as they were understood")] = UNSET
    replaced_cached_s: Annotated[
        int | UnsetType, doc("if `replace` deleted records: seconds for which resolvers may keep them")
    ] = UNSET


MatchKind = Literal["endpoint", "zone", "record"]


class SearchMatch(Struct):
    """A zone, a record or an endpoint that a search found."""

    kind: MatchKind
    zone: str
    name: str
    type: Annotated[str, doc("empty for a zone")]
    ttl: int | None
    data: str
    note: Annotated[str, doc("the comment, and whether the match is published in DNS")]


class SearchResult(Struct):
    """The first matches of a search."""

    items: list[SearchMatch]
    more: Annotated[bool, doc("whether there are more: add a word or raise the limit")]
    withdrawn: Annotated[ServerUse | None, doc("set only if the search is for a server that is out of DNS")]
