"""Lets the zones take turns at a limited number of lookups."""

import asyncio
import contextlib
from collections import Counter
from collections.abc import AsyncIterator, Collection

from node.zone.name import Name


class LookupTurns:
    """Limits the lookups that run at once. Use it in one event loop.

    A zone may start a lookup only while it occupies fewer places than remain free. Of 64 places, the first zone
    whose names hang gets 32, the second 16 and the third 8. So some remain for the next zone.
    """

    def __init__(self, count: int) -> None:
        self._free = count
        self._running: Counter[Name] = Counter()
        self._waiting: dict[Name, dict[asyncio.Future[Name], None]] = {}
        """The waiting lookups of each zone; the next zone comes first."""

    @contextlib.asynccontextmanager
    async def turn(self, zones: Collection[Name]) -> AsyncIterator[None]:
        """Wait until any of these zones may start a lookup, so that a busy zone cannot delay a shared name."""
        granted: asyncio.Future[Name] = asyncio.get_running_loop().create_future()
        for zone in zones:
            self._waiting.setdefault(zone, {})[granted] = None
        self._grant()
        try:
            await granted
            yield
        finally:
            for zone in zones:
                self._waiting.get(zone, {}).pop(granted, None)
            if granted.done() and not granted.cancelled():
                self._free += 1
                self._running -= Counter([granted.result()])
                self._grant()

    def _grant(self) -> None:
        while self._free:
            zone = next((zone for zone in self._waiting if self._running[zone] < self._free), None)
            if zone is None:
                return
            queue = self._waiting.pop(zone)
            if not queue:
                continue
            self._waiting[zone] = queue  # the zone goes to the end of the line
            first = next(iter(queue))
            del queue[first]
            if not first.done():  # else it was cancelled, or had its turn in another zone
                self._free -= 1
                self._running[zone] += 1
                first.set_result(zone)
