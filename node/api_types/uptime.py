"""The uptime of services and ALIAS records."""

from typing import Annotated

from msgspec import Struct

from node.api_types.field_types import doc
from node.api_types.stats import MissingNode


class UptimeRow(Struct):
    """How the visitors of a name were served on the days of a report."""

    name: str
    zone: str
    uptime: Annotated[
        float | None,
        doc("`served_s` in percent of `served_s` and `down_s`, rounded down; null without a check or data"),
    ]
    served_s: Annotated[int, doc("also while some servers were down")]
    down_s: Annotated[int, doc("no address, a dead one, or a fallback after a failure")]
    maintenance_s: int
    unknown_s: Annotated[int, doc("nothing checked the name, no node watched it, or it did not exist")]

    @property
    def uptime_text(self) -> str:
        """The uptime as people read it, such as ``99.998%``."""
        return "-" if self.uptime is None else f"{self.uptime:g}%"


class UptimePage(Struct):
    """The uptime of names, in canonical order."""

    items: list[UptimeRow]
    next: Annotated[str | None, doc("the value to send as `after` to get the next page")]
    first_day: Annotated[str, doc("the first UTC day of the report, such as 2026-11-01")]
    last_day: Annotated[str, doc("the last one; if it is today, it counts until now")]
    missing: Annotated[list[MissingNode], doc("the voters whose history could not be used")]
