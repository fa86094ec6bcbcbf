"""Another node as the transport sees it: its connection, and the attempts to make one."""

import asyncio
import random
import time
from collections import deque
from collections.abc import Awaitable, Callable
from typing import Final

from pysyncobj.node import Node

from raft.errors import Refusal
from raft.identity import parse_address
from raft.network.connection import Connection
from raft.network.resolver import PeerResolver

DIAL_MAX_S: Final = 2.0
"""Time for the TCP connection to one IP address."""
RETRY_MIN_S: Final = 0.2
RETRY_MAX_S: Final = 2.0
_YIELD_S: Final = 0.1
"""Seconds by which the node that does not choose the connection delays dialling, to let its peer dial first."""
_SUPERSEDED_MAX: Final = 64


class Peer:
    """Another node and its connection; ``decides`` says whether this node chooses among several connections.

    ``dial`` takes the node's name, an IP address and a port. ``report`` takes its name and address, and a problem
    with its host name.
    """

    def __init__(
        self,
        node: Node,
        resolver: PeerResolver,
        dial: Callable[[str, str, int], Awaitable[Connection]],
        report: Callable[[str, str, Refusal], None],
        *,
        decides: bool,
    ) -> None:
        self.node = node
        self.host, self._port = parse_address(node.address)
        self.decides = decides
        self.current: Connection | None = None
        self.task: asyncio.Task[None] | None = None
        self._resolver = resolver
        self._dial = dial
        self._report = report
        self._is_unresolved = False
        """Whether the last lookup failed."""
        self._heard_at: float | None = None
        self._chosen_at = 0.0
        self._changed = asyncio.Event()
        self._superseded: deque[bytes] = deque(maxlen=_SUPERSEDED_MAX)
        """Replaced processes. They are refused, or two that run at once would take the connection in turns."""

    @property
    def heard_at(self) -> float | None:
        """When anything was last heard from the node, on ``time.monotonic``."""
        return self.current.heard_at if self.current is not None else self._heard_at

    def is_superseded(self, instance: bytes) -> bool:
        """Return whether a newer process with the same name has replaced this one, and is still connected."""
        return instance in self._superseded

    def is_redundant(self, connection: Connection) -> bool:
        """Return whether both nodes dialled at once, and this connection came second.

        A connection that began later replaces the one in use, because the peer must have lost that one.
        """
        if self.current is None or self.current.hello is None or connection.hello is None:
            return False
        return (
            connection.begun_at <= self._chosen_at and connection.hello.instance == self.current.hello.instance
        )

    def use(self, connection: Connection) -> None:
        """Use this connection and close the previous one."""
        old = self.current
        self.current = connection
        self._chosen_at = time.monotonic()
        self._changed.set()
        if old is None or old is connection:
            return
        assert old.hello is not None
        assert connection.hello is not None
        if old.hello.instance != connection.hello.instance:
            self._superseded.append(old.hello.instance)
        old.close()

    def lose(self, connection: Connection) -> bool:
        """Note that a connection ended; return whether it was in use."""
        self._changed.set()
        if self.current is not connection:
            return False
        self.current = None
        self._heard_at = connection.heard_at
        self._superseded.clear()  # the newer process may have been a clone that is now switched off
        return True

    def ping(self, silence_max_s: float | None) -> None:
        """Send a sign of life, or close the connection if the peer was silent for too long."""
        if self.current is None:
            return
        if silence_max_s is not None and time.monotonic() - self.current.heard_at > silence_max_s:
            self.current.abort()
        else:
            self.current.ping()

    def stop(self) -> None:
        """Close the connection and stop dialling."""
        if self.task is not None:
            self.task.cancel()
        connection = self.current
        self.current = None
        if connection is not None:
            connection.close()

    async def keep(self) -> None:
        """Dial whenever there is no connection; runs until cancelled.

        The host name is looked up even if the peer has dialled first, so that its addresses are
        known at the next start.
        """
        wait_s = 0.0 if self.decides else _YIELD_S
        retry_s = RETRY_MIN_S
        while True:
            await asyncio.sleep(wait_s)
            await self._try()
            if self.current is not None:
                retry_s = RETRY_MIN_S
                await self._wait(lambda: self.current is None)
            wait_s = retry_s * random.uniform(0.5, 1.0)  # noqa: S311 - spreads dialling, guards nothing
            retry_s = min(2 * retry_s, RETRY_MAX_S)

    async def _try(self) -> None:
        """Look up the host name and dial its addresses in turn, until a connection is in use."""
        resolution = await self._resolver.resolve(self.host)
        was_unresolved = self._is_unresolved
        self._is_unresolved = bool(resolution.error)
        if resolution.error:
            self._report(self.node.id, self.node.address, Refusal("unresolved", resolution.error))
        is_reachable = False
        for ip_address in resolution.addresses:
            if self.current is not None:
                return
            is_reachable |= await self._try_address(ip_address)
        if was_unresolved and not resolution.error and not is_reachable:
            # Otherwise the status would go on blaming the resolver.
            self._report(
                self.node.id, self.node.address, Refusal("unreachable", ", ".join(resolution.addresses))
            )

    async def _try_address(self, ip_address: str) -> bool:
        """Dial, and wait until a connection is in use or this one has ended; False if TCP fails."""
        try:
            async with asyncio.timeout(DIAL_MAX_S):  # wait_for may lose a cancellation (CPython issue 86296)
                connection = await self._dial(self.node.id, ip_address, self._port)
        except OSError, TimeoutError:
            return False
        await self._wait(lambda: connection.closed or self.current is not None)
        return True

    async def _wait(self, condition: Callable[[], bool]) -> None:
        while not condition():
            self._changed.clear()
            await self._changed.wait()
