"""The form of an explanation. ``qdns explain`` imports it, so this module does not import the State."""

import msgspec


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
