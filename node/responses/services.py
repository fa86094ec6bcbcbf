"""Services and their endpoints."""

from typing import Annotated, Any

from msgspec import Struct

from node.health.terms import HealthVerdict, HostStatus, Mode, OverrideKind
from node.responses.field_types import Index, Timestamp, doc, reference
from node.responses.writes import Written


class VoteRow(Struct):
    """Health vote of a node."""

    node: str
    up: bool
    latency_ms: Annotated[int, doc("of the probe that changed the vote, not the latest")]
    evidence: str
    at: Timestamp


class WithdrawnVoteRow(Struct):
    """Why a node cannot check an endpoint, and so does not vote on it."""

    node: str
    evidence: str
    at: Timestamp


class OverrideRow(Struct):
    """Drain or forced verdict of an endpoint."""

    kind: OverrideKind
    author: str
    reason: str
    since_at: Timestamp
    until_at: Timestamp
    automated: bool
    index: Index


class HoldRow(Struct):
    """Why an endpoint that is up is not published yet."""

    kind: str
    since_at: Timestamp
    until_at: Timestamp
    index: Index


class MaintenanceRow(Struct):
    """An active or planned maintenance."""

    active: bool
    author: str
    reason: str
    from_at: Timestamp
    until_at: Timestamp
    index: Index


class EndpointRow(Struct):
    """An endpoint: the keys of its definition, and health votes, verdict and publication."""

    # The fields of ``Endpoint``, which is slow to import. OpenAPI takes their descriptions from there.
    address: str
    name: str
    priority: int
    weight: int
    probe_from: tuple[str, ...]
    probe_address: str
    site: str
    tags: tuple[str, ...]

    verdict: HealthVerdict
    published: bool
    reason: Annotated[str, doc("one word for why it is published or not")]
    since_at: Timestamp
    votes: list[VoteRow]
    withdrawn_votes: list[WithdrawnVoteRow]
    override: OverrideRow | None
    hold: HoldRow | None


class LookupRow(Struct):
    """What one node found for a host name."""

    node: str
    addresses: list[str]
    text: Annotated[str, doc("the addresses, or why there are none")]
    outvoted: Annotated[bool, doc("whether a majority found something else")]
    at: Annotated[Timestamp, doc("when the result last changed")]


class HostRow(Struct):
    """An endpoint or fallback that is a host name."""

    name: str
    state: HostStatus
    addresses: Annotated[list[str], doc("those that count; an unresolved name keeps its last ones for an hour")]
    text: Annotated[str, doc("where they come from, or why there are none")]
    unresolved_at: Timestamp
    lookups: list[LookupRow]


class ServiceSummary(Struct):
    """A service in the status."""

    fqdn: str
    zone: str
    types: list[str]
    ttl: int
    ttl_now: int
    mode: Mode
    fail_open: bool
    published: Annotated[list[str], doc("the endpoints or fallbacks that are in DNS: addresses and host names")]
    changed_at: Timestamp
    checked: Annotated[bool, doc("false with the health check `none`: the nodes do not vote")]
    endpoints: list[EndpointRow]
    hosts: list[HostRow]
    maintenance: MaintenanceRow | None


class ServiceRow(ServiceSummary):
    """A service with its definition."""

    definition: Annotated[dict[str, Any], reference("ServiceSpec")]
    check_text: Annotated[str, doc("the health check in one line")]
    index: Index


class ServiceWritten(Written):
    """Result of creating or replacing a service."""

    longer_ttl_s: Annotated[
        int, doc("seconds for which resolvers may keep its name with a former, longer TTL")
    ] = 0


class FlapLimitKeys(Struct):
    """The key ``flap_limit`` of a definition."""

    changes: int
    per: str
    hold: str


class ServiceKeys(Struct):
    """Those keys of ``ServiceRow.definition`` that ``qdns`` reads, as operators write them."""

    interval: str
    timeout: str
    rise: int
    fall: int
    rule: int | str
    min_voters: int
    fail_open: int | str
    flap_limit: FlapLimitKeys | bool
    failback: str
    prefer: str
    selection: str
    when_down: str
    fallback: list[str]
    separate_families: bool
    family: str
    answer: str
    ttl_min: int
