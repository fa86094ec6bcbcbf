"""How long resolvers may keep records that have changed, and whether a server is still in use."""

from typing import Annotated, Literal

from msgspec import Struct

from node.api_types.field_types import Index, doc


class ServedRecord(Struct):
    """An RRset that resolvers get, or got."""

    name: str
    type: Annotated[str, doc("ANY: any record of the zone with this name. SOA: its negative responses")]
    ttl: int


class CacheWait(Struct):
    """How long resolvers may keep former answers."""

    left_s: Annotated[int, doc("seconds until the former answers expire from caches; 0 if they have expired")]
    until_at: Annotated[
        str | None, doc("when the former answers expire or expired; null if no such answer is remembered")
    ]
    records: Annotated[
        list[ServedRecord],
        doc("RRsets that may still be cached, latest expiry first; a long list is truncated"),
    ]


class ServerUse(Struct):
    """Where DNS sends clients to an address or host name, and how long caches may do so."""

    server: Annotated[str, doc("the address or host name; empty if all former records were requested")]
    index: Index
    published: Annotated[list[ServedRecord], doc("RRsets that lead to the server; a long list is truncated")]
    published_count: int
    is_remembered: Annotated[bool, doc("whether a former record is known to have led to the server")]
    cached: CacheWait
    own_addresses: Annotated[list[str], doc("the A and AAAA records of a host name, which do not count")]
    zones: Annotated[
        list[str],
        doc("the zones that have or had the server, for /v1/confirmation; empty if the server is unknown"),
    ]
    registrations: Annotated[
        dict[str, str],
        doc("for each name in `published` whose own addresses are an endpoint, one of its services"),
    ]
    needed_by: Annotated[
        dict[str, str],
        doc("the services that still depend on the server, each with the reason; it is not safe to switch off"),
    ]
    twins: Annotated[
        list[str],
        doc(
            "the server's addresses of the other family, which count too: endpoints of one service with the same name"
        ),
    ]
    unchecked: Annotated[
        str, doc("where the server may be published although this response does not show it; may be empty")
    ]

    returns_at: Annotated[
        str | None,
        doc("the earliest time at which drains and forces stop keeping it out of a service, if they end"),
    ] = None

    @property
    def obstacle(self) -> Literal["published", "needed", "unknown", "cached"] | None:
        """The first reason not to switch the server off. Without one, all name servers still have to confirm."""
        if self.published:
            return "published"
        if self.needed_by:
            return "needed"
        if not self.zones:
            return "unknown"
        return "cached" if self.cached.left_s else None

    @property
    def own_name(self) -> str:
        """The only name that still has the address, if that may be the server's own; else an empty text.

        Only the operator knows. Asked for by that name, the server is safe in spite of these records.
        """
        names = {record.name for record in self.published}
        has_only_addresses = all(record.type in ("A", "AAAA") for record in self.published)
        is_whole = self.published_count == len(self.published)
        is_plain = has_only_addresses and is_whole and names.isdisjoint(self.needed_by)
        return min(names) if len(names) == 1 and is_plain else ""
