"""The form of an explanation, and of a service's health. ``qdns`` imports them, so this module has no State."""

from collections.abc import Mapping
from typing import Annotated, Literal

import msgspec
from msgspec import Meta

Condition = Literal[
    "down",
    "ipv4_down",
    "failing",
    "no_address",
    "degraded",
    "maintenance",
    "fallback",
    "overridden",
    "checking",
    "unused",
    "up",
]
HealthSeverity = Literal["critical", "warning", "note", "ok"]
SEVERITY_OF_CONDITION: Mapping[Condition, HealthSeverity] = {
    "down": "critical",
    "ipv4_down": "critical",
    "failing": "critical",
    "no_address": "warning",
    "degraded": "warning",
    "maintenance": "note",
    "fallback": "note",
    "overridden": "note",
    "checking": "ok",
    "unused": "ok",
    "up": "ok",
}
"""The worst comes first."""
Impact = Literal["down", "fallback", "degraded", "served", "unknown"]
"""What the visitors of a name get; see ``node.state.name_health``."""
IMPACT_TEXTS: Mapping[Impact, str] = {
    "down": "visitors get no address, or one that is down",
    "fallback": "visitors get a fallback",
    "degraded": "visitors are served, but by fewer servers than usual",
    "served": "visitors are served",
    "unknown": "nothing checks what visitors get",
}


class CauseRow(msgspec.Struct, frozen=True):
    """A server that has failed the check of a service."""

    service: Annotated[str, Meta(description="the service that checks it, which may be a pool")]
    address: str
    site: str
    planned: Annotated[bool, Meta(description="whether a maintenance covers it")]
    flapping: Annotated[bool, Meta(description="whether it is up at the moment, but on hold")]


class ServiceHealth(msgspec.Struct, frozen=True):
    """How a service is, judged by what DNS answers."""

    state: Condition
    severity: HealthSeverity
    summary: Annotated[str, Meta(description="one sentence for people")]
    has_address: Annotated[bool, Meta(description="whether clients get any address")] = True
    fallback: Annotated[
        tuple[str, ...], Meta(description="the part of the answer that is a fallback, also that of a pool")
    ] = ()
    failed: Annotated[
        tuple[str, ...], Meta(description="the endpoints that are down and have no override")
    ] = ()
    dead: Annotated[
        tuple[str, ...], Meta(description="the endpoints that are in DNS although they are down")
    ] = ()
    awaited: Annotated[tuple[str, ...], Meta(description="the endpoints that wait for a first verdict")] = ()
    impact: Annotated[Impact, Meta(description="what visitors get, also through pools")] = "unknown"
    causes: Annotated[
        tuple[CauseRow, ...],
        Meta(description="the failed servers of the service and its pools, in the client's zones"),
    ] = ()

    @property
    def is_down(self) -> bool:
        """Whether a failure keeps visitors from all endpoints, at least those without IPv6."""
        return self.state in ("down", "ipv4_down")

    @property
    def is_still_down(self) -> bool:
        """Whether its outage lasts until an endpoint gets its first verdict."""
        return self.is_down and bool(self.awaited)

    @property
    def is_remarkable(self) -> bool:
        """Whether ``text`` says more than that the service is up."""
        return self.state != "up" or bool(self.awaited)


class Line(msgspec.Struct, frozen=True):
    """One sentence; lines of more ``depth`` explain the one above them."""

    depth: int
    text: str


class EndpointExplanation(msgspec.Struct, frozen=True):
    """Whether an endpoint is published, the reason in one word, and all details."""

    address: str
    published: bool
    reason: str
    lines: tuple[Line, ...]
    host: str = ""
    """For an address of a host name, that name."""


class Explanation(msgspec.Struct, frozen=True):
    """Why a query gets its response."""

    index: int
    name: str
    type: str
    kind: str
    """answer, nodata, nxdomain, referral, outside ..."""
    rcode: int
    records: tuple[str, ...]
    """Records of the answer section as text, without TTL."""
    lines: tuple[Line, ...]
    endpoints: tuple[EndpointExplanation, ...] = ()
    ttls: tuple[int, ...] = ()
    """The TTL of each record of an answer."""
