"""Every TCP connection has TCP_NODELAY: no answer waits 40 ms for the other side's delayed acknowledgement."""

import asyncio
import socket
from collections.abc import Callable

import pytest

from node.api.http.sockets import open_listener
from node.dns.sockets import open_stream, read_address
from node.probe.protocols.transport import open_socket
from raft.network.connection_manager import Listener


def has_nodelay(connection: socket.socket) -> bool:
    """Say whether the kernel sends small segments at once."""
    return connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY) != 0


class Accepted(asyncio.Protocol):
    """Reports through ``seen`` whether an accepted socket has ``TCP_NODELAY``."""

    def __init__(self, seen: asyncio.Future[bool]) -> None:
        self.seen = seen

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Read the option."""
        self.seen.set_result(has_nodelay(transport.get_extra_info("socket")))
        transport.close()


@pytest.mark.parametrize("is_inherited", [False, True], ids=["bound", "inherited"])
@pytest.mark.parametrize(
    "listen",
    [lambda: open_listener("127.0.0.1:0"), lambda: open_stream(read_address("127.0.0.1:0"))],
    ids=["http", "dns"],
)
def test_accepted_connections(listen: Callable[[], socket.socket], is_inherited: bool) -> None:
    """A listening socket that was bound here, or came as a descriptor from systemd, accepts with it."""

    async def run() -> bool:
        bound = listen()
        if is_inherited:
            bound = socket.socket(fileno=bound.detach())
        loop = asyncio.get_running_loop()
        seen = loop.create_future()
        async with await loop.create_server(lambda: Accepted(seen), sock=bound), asyncio.timeout(10):
            _, writer = await asyncio.open_connection(*bound.getsockname())
            writer.close()
            return await seen

    assert asyncio.run(run())


def test_connections_between_nodes() -> None:
    """The Raft listener accepts with it."""

    async def run() -> bool:
        loop = asyncio.get_running_loop()
        seen = loop.create_future()
        listener = Listener(loop, lambda accepted, _address: seen.set_result(accepted))
        host, _, port = listener.open("127.0.0.1:0").rpartition(":")
        async with asyncio.timeout(10):
            _, writer = await asyncio.open_connection(host, int(port))
            with await seen as accepted:
                writer.close()
                listener.close()
                return has_nodelay(accepted)

    assert asyncio.run(run())


def test_probes() -> None:
    """A probe's connection has it: a request follows the TLS handshake at once."""
    with open_socket("127.0.0.1") as opened:
        assert has_nodelay(opened)
