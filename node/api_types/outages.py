"""The outages of services."""

from typing import Annotated

from msgspec import Struct

from node.api_types.field_types import Timestamp, doc


class FailedEndpoint(Struct):
    """An endpoint that was down during an outage."""

    address: str
    name: Annotated[str, doc("its present name, if it has one")]
    reason: str


class OutageAnswer(Struct):
    """What DNS answered during a part of an outage."""

    kind: Annotated[
        str, doc("failed (endpoints), fallback, unchecked (endpoints without a verdict) or nothing")
    ]
    records: Annotated[list[str], doc("the first addresses, or the target of the CNAME")]
    text: str


class OutageRow(Struct):
    """A time in which a service was down, at least for visitors without IPv6."""

    id: Annotated[str, doc("its position in the list")]
    service: str
    zone: str
    start: Annotated[Timestamp, doc("null if it began before the stored events")]
    end: Annotated[Timestamp, doc("null if it still lasts, or if its end is not stored")]
    duration_s: Annotated[float | None, doc("until now if it still lasts; null if a time is unknown")]
    outcome: Annotated[
        str, doc("ongoing, recovered, removed (the service), unused (its endpoints), no_ipv4 or unknown")
    ]
    only_ipv4: Annotated[bool, doc("whether IPv6 worked all the time")]
    endpoints: Annotated[list[FailedEndpoint], doc("the first failed endpoints; empty if they are not stored")]
    more_endpoints: Annotated[int, doc("the number of further failed endpoints")]
    answers: Annotated[list[OutageAnswer], doc("each answer once, in order; empty if they are not stored")]
    is_alias: Annotated[
        bool, doc("whether `service` is an ALIAS; the details are empty if the client may not read its target")
    ] = False


class OutagePage(Struct):
    """Outages, oldest first."""

    items: list[OutageRow]
    next: Annotated[str | None, doc("the value to send as `after` to get the next page")]
    complete_since: Annotated[Timestamp, doc("outages that ended before this time may be missing")]
