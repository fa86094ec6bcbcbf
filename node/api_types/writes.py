"""The results of writes."""

from typing import Annotated

import msgspec
from msgspec import Struct

from node.api_types.field_types import Index, doc


class Written(Struct):
    """Result of a write."""

    index: Index
    serial: Annotated[int | None, doc("the zone's serial")]
    changed: Annotated[bool, doc("whether the write changed anything")]


Selected = Annotated[list[str], doc("the zones, services or endpoints that a write with selectors is for")]
Skipped = Annotated[dict[str, str], doc("the matches of its patterns that it leaves out, each with the reason")]
IsPartial = Annotated[
    bool, doc("whether it has skipped a match whose earlier override it would end or shorten")
]


class SelectionWritten(Written):
    """Result of one change of many zones, services or endpoints."""

    selected: Selected
    skipped: Skipped
    is_partial: IsPartial = False
    notes: Annotated[dict[str, str], doc("what some of the selected objects lose, such as tags")] = {}


class MissingAddresses(msgspec.Struct, frozen=True):
    """A host name of a service or ALIAS that lacks addresses."""

    fqdn: str
    host: str
    text: str
    is_failure: bool
    """False if the name is known to have no address; true if it may have some that the cluster lacks."""
