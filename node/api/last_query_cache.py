"""The results of ``last_queried``, and what it keeps between requests."""

import asyncio
import time
from dataclasses import dataclass, field

from node.responses.stats import LastQueried
from node.zone.name import Name


@dataclass(slots=True)
class References:
    """The records of one version of a zone that point at names in it. Nobody changes them once they are complete."""

    log_index: int
    digest: int
    owners: dict[Name, set[Name]] = field(default_factory=dict)
    """The owners of the records, by the name that they point at."""
    covered: dict[Name, list[Name]] = field(default_factory=dict)
    """Targets by the wildcard, delegation or DNAME that answers for them."""
    dnames: dict[Name, Name] = field(default_factory=dict)
    """Targets of DNAME records, by owner."""


@dataclass(slots=True)
class LastQueryCache:
    """Only the event loop changes it. Any thread may call ``get``."""

    references: dict[Name, References] = field(default_factory=dict)
    """By zone; the oldest first."""
    rows: dict[tuple[Name, Name], tuple[float, LastQueried]] = field(default_factory=dict)
    """Monotonic time and result, by zone and name; the oldest first."""
    searches: set[asyncio.Task[None]] = field(default_factory=set)

    def get(self, zone: Name, name: Name, age_s_max: float = 300.0) -> LastQueried | None:
        """Return a recent result of ``refresh_last_queried``, or None."""
        found_s, row = self.rows.get((zone, name), (0.0, None))
        return row if time.monotonic() - found_s <= age_s_max else None
