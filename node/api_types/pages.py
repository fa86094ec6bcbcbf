"""Lists, which the API returns in pages."""

import msgspec

from node.api_types.field_types import Row


class Page(msgspec.Struct):
    """One page of a list."""

    items: list[Row]
    next: str | None = None
    """The value of ``after`` for the next page; None on the last one."""
    notes: list[str] = []
    """Sentences about items that the list no longer has."""
