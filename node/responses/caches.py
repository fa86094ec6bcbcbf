"""How long resolvers may keep records that have changed, and whether a server is still in use."""

from typing import Annotated

from msgspec import Struct

from node.responses.field_types import Index, doc


class ServedRecord(Struct):
    """An RRset that resolvers get, or got."""

    name: str
    type: Annotated[str, doc("ANY: any record of the zone with this name. SOA: its negative responses")]
    ttl: int


class CacheWait(Struct):
    """How long resolvers may keep former answers."""

    left_s: Annotated[int, doc("seconds until they have forgotten them; 0 if they have")]
    until_at: Annotated[str | None, doc("when that is or was; null if no such answer is remembered")]
    records: Annotated[list[ServedRecord], doc("the first that they may still have, the latest end first")]


class ServerUse(Struct):
    """Where DNS sends clients to an address or host name, and how long caches may do so."""

    server: Annotated[str, doc("empty for all former records")]
    index: Index
    published: Annotated[list[ServedRecord], doc("the first RRsets that have it")]
    published_count: int
    is_remembered: Annotated[bool, doc("whether a former record is known to have had it")]
    cached: CacheWait
    own_addresses: Annotated[list[str], doc("the A and AAAA records of a host name, which do not count")]
    zones: Annotated[list[str], doc("the zones to ask /v1/confirmation for; empty for all")]
    registrations: Annotated[
        dict[str, str],
        doc("for each name in `published` whose own addresses are an endpoint, one of its services"),
    ]
