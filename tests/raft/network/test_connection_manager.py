"""Source addresses of connections, and limits for unauthenticated ones."""

import asyncio
import select
import socket

import pytest

from raft.identity import peer_node
from raft.network.connection import Connection
from raft.network.connection_manager import PENDING_CONNECTIONS_MAX, ConnectionManager, socket_address
from tests.raft.transports import TransportNode, closing, node_of, until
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


@pytest.fixture(name="hanging_dials")
def _hanging_dials(monkeypatch: pytest.MonkeyPatch) -> None:
    """A firewall drops the packets to port 1."""
    dial = ConnectionManager.dial

    async def dial_or_hang(manager: ConnectionManager, name: str, ip_address: str, port: int) -> Connection:
        if port == 1:
            manager._begin(name, f"{ip_address}:{port}")
            await asyncio.Event().wait()
        return await dial(manager, name, ip_address, port)

    monkeypatch.setattr(ConnectionManager, "dial", dial_or_hang)


@pytest.mark.usefixtures("hanging_dials")
def test_peer_connects_while_the_dial_to_it_hangs() -> None:
    async def run() -> None:
        a = TransportNode("a")
        b = TransportNode("b")
        async with closing(a, b):
            a.transport.addNode(peer_node("b", "127.0.0.1:1"))
            await until(lambda: a.transport._connections.pending)
            b.add_peer(a)
            await until(lambda: a.transport.last_contact(node_of(a, "b")))
            assert a.events == [("connected", "b")]

    asyncio.run(run())


@pytest.mark.usefixtures("hanging_dials")
def test_removal_of_a_node_ends_only_the_dial_to_that_node() -> None:
    """The name may be back at once with another address or role, which a begun handshake would not check."""

    async def run() -> None:
        a = TransportNode("a")
        pending = a.transport._connections.pending
        async with closing(a):
            for name in ("b", "c"):
                a.transport.addNode(peer_node(name, "127.0.0.1:1"))
            await until(lambda: len(pending) == 2)
            a.transport.dropNode(node_of(a, "b"))
            assert [connection.peer for connection in pending] == ["c"]

    asyncio.run(run())


@pytest.mark.usefixtures("hanging_dials")
def test_strangers_with_the_address_of_a_peer_do_not_end_the_dial_to_it(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Behind NAT, all connections seem to come from one address."""
    monkeypatch.setattr("raft.network.connection_manager.PENDING_CONNECTIONS_MAX", 2)

    async def run() -> None:
        a = TransportNode("a")
        pending = a.transport._connections.pending
        async with closing(a):
            a.transport.addNode(peer_node("b", "127.0.0.1:1"))
            await until(lambda: pending)
            with (
                socket.create_connection(("127.0.0.1", a.port)),
                socket.create_connection(("127.0.0.1", a.port)),
            ):
                await until(lambda: a.refusals)
                assert "b" in [connection.peer for connection in pending]

    asyncio.run(run())


def test_connection_that_is_dropped_right_after_its_accept_leaves_no_socket_open(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Otherwise a flood would use up the node's file descriptors."""
    monkeypatch.setattr("raft.network.connection_manager.PENDING_CONNECTIONS_MAX", 1)

    async def run() -> None:
        a = TransportNode("a")
        async with closing(a):
            # Both wait in the kernel, so the node accepts them in one turn of its event loop.
            address = ("127.0.0.1", a.port)
            with socket.create_connection(address) as first, socket.create_connection(address):
                await until(lambda: select.select([first], [], [], 0)[0], deadline_s=10)
                assert first.recv(1) == b""

    asyncio.run(run())
