"""Planned drains and maintenances."""

from typing import Annotated

from msgspec import Struct

from node.api_types.field_types import Index, Timestamp, doc


class ScheduledRow(Struct):
    """A drain or maintenance that is planned, and has not begun."""

    id: str
    action: Annotated[str, doc("`drain` or `maintenance`")]
    from_at: Timestamp
    until_at: Timestamp
    services: list[str]
    endpoints: Annotated[
        list[str], doc("for a drain: its selectors in each service, which are matched at the start")
    ]
    author: str
    reason: str
    allow_empty: bool
    blocked: Annotated[str, doc("why it has not begun although it is due; empty otherwise")]
    index: Index

    @property
    def targets(self) -> list[str]:
        """The selectors of a drain, or the services of a maintenance."""
        return self.endpoints or self.services
