"""Wakes requests that wait for a change."""

import asyncio

from node.cluster.cluster import Cluster
from node.state.state import Changed, State


class Watchers:
    """Lets requests wait for the next change of the State."""

    def __init__(self, cluster: Cluster) -> None:
        self._next_change = asyncio.Event()
        self._unsubscribe = cluster.subscribe(self._wake)
        self.closed = False

    async def wait(self, timeout_s: float) -> bool:
        """Wait for the next change; say whether there was one in time."""
        if self.closed or timeout_s <= 0:
            return False
        try:
            await asyncio.wait_for(self._next_change.wait(), timeout_s)
        except TimeoutError:
            return False
        return not self.closed

    def close(self) -> None:
        """End all waiting, now and from now on."""
        self.closed = True
        self._unsubscribe()
        self._next_change.set()

    def _wake(self, _state: State, _changed: Changed | None) -> None:
        # Those who wait now hold the old event; later ones wait for the next change on a new one.
        self._next_change.set()
        self._next_change = asyncio.Event()
