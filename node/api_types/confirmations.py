"""Which servers answer DNS queries with the changes up to a log index."""

from typing import Annotated

from msgspec import Struct

from node.api_types.field_types import Index, doc


class ConfirmedServers(Struct):
    """The servers that have the changes. Clients that are limited to zones get numbers for all but the nodes."""

    nodes: Annotated[list[str], doc("node names, excluding stopped nodes whose DNS port is closed")]
    secondaries: Annotated[list[str], doc("as ip:port")]
    push_targets: list[str]


class Confirmation(Struct):
    """The result of waiting for all servers."""

    index: Annotated[Index, doc("the servers were asked for the changes up to this log index")]
    confirmed: ConfirmedServers
    unconfirmed: Annotated[
        dict[str, str],
        doc('why a server has not confirmed, by "NODE", "secondary IP:PORT" or "push target NAME"'),
    ]
    unchecked: Annotated[
        str, doc("a warning about name servers that were not checked; empty if there are none")
    ]
