"""Source addresses of connections, and limits for unauthenticated ones."""

import asyncio

import pytest

from raft.identity import peer_node
from raft.network.connection_manager import PENDING_CONNECTIONS_MAX, socket_address
from tests.raft.transports import TransportNode, closing, until
from tests.support.ports import needs_ipv6

pytestmark = pytest.mark.usefixtures("both_event_loops")


@pytest.fixture(autouse=True)
def _keep_silent_connections(monkeypatch: pytest.MonkeyPatch) -> None:
    """Extend the handshake timeout, so that only the connection limit closes silent connections."""
    monkeypatch.setattr("raft.network.connection.HANDSHAKE_MAX_S", 120.0)


@pytest.mark.parametrize(
    ("address", "text"),
    [
        (("192.0.2.1", 7300), "192.0.2.1:7300"),
        (("2001:db8::1", 7300, 0, 0), "[2001:db8::1]:7300"),
        (("::ffff:192.0.2.1", 7300, 0, 0), "192.0.2.1:7300"),
    ],
)
def test_ipv4_mapped_address_is_written_as_ipv4(address: tuple[str, int], text: str) -> None:
    """RFC 4291 section 2.5.5.2"""
    assert socket_address(address[:2]) == text


@needs_ipv6
def test_peer_addresses_are_preferred_on_a_dual_stack_socket() -> None:
    async def run() -> None:
        b = TransportNode("b", bind="[::]:0")
        async with closing(b):
            b.transport.addNode(peer_node("a", "127.0.0.1:1"))
            peers = [await asyncio.open_connection("127.0.0.1", b.port) for _ in range(2)]
            await until(lambda: b.transport._connections.pending)
            strangers = [
                await asyncio.open_connection("::1", b.port) for _ in range(PENDING_CONNECTIONS_MAX + 8)
            ]
            await until(lambda: any("too many" in reason for _, reason in b.refusals))
            addresses = {f"127.0.0.1:{writer.get_extra_info('sockname')[1]}" for _, writer in peers}
            assert addresses <= {each.address for each in b.transport._connections.pending}
            for _, writer in (*peers, *strangers):
                writer.close()

    asyncio.run(run())


def test_failed_dial_leaves_nothing_behind() -> None:
    """A leftover would time out, and blame a node that is merely down."""

    async def run() -> None:
        a = TransportNode("a")
        async with closing(a):
            with pytest.raises(ConnectionRefusedError):
                await a.transport._connections.dial("b", "127.0.0.1", 1)
            assert a.transport._connections.pending == {}
            assert a.refusals == []

    asyncio.run(run())


def test_address_with_most_connections_loses_one_first() -> None:
    async def run() -> None:
        b = TransportNode("b")
        async with closing(b):
            reader, _ = await asyncio.open_connection("127.0.0.1", b.port, local_addr=("127.0.0.3", 0))
            crowd = [
                await asyncio.open_connection("127.0.0.1", b.port, local_addr=("127.0.0.2", 0))
                for _ in range(PENDING_CONNECTIONS_MAX + 8)
            ]
            await until(lambda: any("too many" in reason for _, reason in b.refusals))
            hosts = [each.address.rpartition(":")[0] for each in b.transport._connections.pending]
            assert hosts.count("127.0.0.3") == 1
            assert not reader.at_eof()
            for _, writer in crowd:
                writer.close()

    asyncio.run(run())
