"""Forwards queries to other servers."""

import asyncio
import secrets
from collections.abc import Callable
from dataclasses import dataclass

from node.dns.forward import is_answer_to, is_server_failure, is_truncated
from node.dns.sockets import ListenAddress, read_address

_WRONG_MAX = 16
"""The port is abandoned after this number of wrong messages: an attacker may be guessing the ID."""


@dataclass(frozen=True, slots=True)
class ForwardSettings:
    """Forwarders in order of preference (``ip:port``), and timeouts."""

    servers: tuple[str, ...]
    try_s: float = 1.5
    """Timeout for one server."""
    total_s: float = 5.0
    rounds: int = 2
    pending_max: int = 512
    """Maximum number of pending queries; more get SERVFAIL at once."""


class Forwarder:
    """Forwards queries, without a cache."""

    def __init__(self, settings: ForwardSettings) -> None:
        self.settings = settings
        self._servers = [read_address(server) for server in settings.servers]
        self.pending = 0

    async def ask(self, packet: bytes, *, is_stream: bool) -> bytes | None:
        """Return the response to a query with ID 0, or None if no server answers in time. Never raises.

        A truncated response is requested again over TCP if the client accepts a long one.
        """
        if self.pending >= self.settings.pending_max:
            return None
        self.pending += 1
        failure: bytes | None = None
        try:
            async with asyncio.timeout(self.settings.total_s):
                for server in self._servers * self.settings.rounds:
                    answer = await self._query_server(server, packet, is_stream=is_stream)
                    if answer is not None and not is_server_failure(answer):
                        return answer
                    failure = answer or failure
        except TimeoutError:
            pass
        finally:
            self.pending -= 1
        return failure

    async def _query_server(self, server: ListenAddress, packet: bytes, *, is_stream: bool) -> bytes | None:
        id_ = secrets.randbelow(65_536)
        query = id_.to_bytes(2, "big") + packet[2:]
        try:
            async with asyncio.timeout(self.settings.try_s):
                answer = await query_udp(server, query, lambda data: is_answer_to(query, data, id_))
                if answer is not None and is_stream and is_truncated(answer):
                    return await _query_tcp(server, query, id_)
                return answer
        except TimeoutError, OSError, asyncio.IncompleteReadError:
            return None


async def query_udp(server: ListenAddress, query: bytes, is_response: Callable[[bytes], bool]) -> bytes | None:
    """Send a query from a new random port, and return the response.

    The result is None if nothing listens at the server's address, or if too many wrong messages arrive. The
    socket is connected, so it only receives from this server. Raises ``OSError``.
    """
    loop = asyncio.get_running_loop()
    response: asyncio.Future[bytes | None] = loop.create_future()
    transport, _ = await loop.create_datagram_endpoint(
        lambda: _ResponseWaiter(is_response, response), remote_addr=(server.host, server.port)
    )
    try:
        transport.sendto(query)
        return await response
    finally:
        transport.close()


async def _query_tcp(server: ListenAddress, query: bytes, id_: int) -> bytes | None:
    reader, writer = await asyncio.open_connection(server.host, server.port)
    try:
        writer.write(len(query).to_bytes(2, "big") + query)
        answer = await reader.readexactly(int.from_bytes(await reader.readexactly(2), "big"))
        return answer if is_answer_to(query, answer, id_) else None
    finally:
        writer.close()


class _ResponseWaiter(asyncio.DatagramProtocol):
    """Waits for the response to one query."""

    def __init__(self, is_response: Callable[[bytes], bool], response: "asyncio.Future[bytes | None]") -> None:
        self.is_response = is_response
        self.response = response
        self.wrong = 0

    def datagram_received(self, data: bytes, addr: object) -> None:  # noqa: ARG002 - asyncio's signature
        if self.response.done():
            return
        if self.is_response(data):
            self.response.set_result(data)
            return
        self.wrong += 1
        if self.wrong >= _WRONG_MAX:
            self.response.set_result(None)

    def error_received(self, exc: Exception) -> None:  # noqa: ARG002 - asyncio's signature
        """Stop waiting: nothing listens there."""
        if not self.response.done():
            self.response.set_result(None)
