"""Connections and messages between nodes."""

import asyncio
import errno
import time
from typing import Any
from unittest.mock import Mock, patch

import pytest

from raft.errors import RaftError
from raft.identity import peer_node
from raft.network import connection
from raft.network.connection_manager import is_assigned
from tests.raft.transports import SECRET, TransportNode, closing, until

pytestmark = pytest.mark.usefixtures("both_event_loops")
MODES = pytest.mark.parametrize("security", [SECRET, None], ids=["secret", "loopback"])


@MODES
def test_messages_arrive_in_order(security: bytes | None) -> None:
    async def run() -> None:
        a = TransportNode("a", security=security)
        b = TransportNode("b", security=security)
        async with closing(a, b):
            to_b = a.add_peer(b)
            to_a = b.add_peer(a)
            await until(lambda: a.transport.is_connected(to_b) and b.transport.is_connected(to_a))
            values: dict[str, Any] = {"type": "x", "entries": [(b"\0c", 1, 2**60)], "none": None, "yes": True}
            assert a.transport.send(to_b, values)
            for number in range(1000):
                assert a.transport.send(to_b, {"text": number})
            assert b.transport.send(to_a, {"text": "back"})
            await until(lambda: len(b.messages) == 1001 and a.messages)
            assert b.messages.pop(0) == ("a", {**values, "entries": [[b"\0c", 1, 2**60]]})
            assert b.texts() == list(range(1000))
            assert a.messages == [("b", {"text": "back"})]

    asyncio.run(run())


@MODES
def test_message_size_is_limited_to_16_mib(security: bytes | None) -> None:
    async def run() -> None:
        a = TransportNode("a", security=security)
        b = TransportNode("b", security=security)
        async with closing(a, b):
            to_b = a.add_peer(b)
            b.add_peer(a)
            await until(lambda: a.transport.is_connected(to_b))
            assert a.transport.send(to_b, {"text": b"x" * (15 << 20)})
            await until(lambda: b.messages)
            assert len(b.messages[0][1]["text"]) == 15 << 20
            with pytest.raises(ValueError, match="above the limit"):
                a.transport.send(to_b, {"text": b"x" * (17 << 20)})

    asyncio.run(run())


@pytest.mark.parametrize("names", [("a", "b"), ("b", "a")])
def test_simultaneous_dials_end_in_one_connection(
    names: tuple[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raft.network.peer._YIELD_S", 0.0)

    async def run() -> None:
        first = TransportNode(names[0])
        second = TransportNode(names[1])
        async with closing(first, second):
            one = first.add_peer(second)
            other = second.add_peer(first)
            await until(lambda: first.transport.is_connected(one) and second.transport.is_connected(other))
            await until(
                lambda: not first.transport._connections.pending and not second.transport._connections.pending
            )
            assert first.transport.send(one, {"text": 1})
            assert second.transport.send(other, {"text": 2})
            await until(lambda: first.messages and second.messages)
            assert first.events == [("connected", second.name)]
            assert second.events == [("connected", first.name)]
            assert [] == first.refusals == second.refusals

    asyncio.run(run())


def test_restarted_peer_is_connected_again() -> None:
    async def run() -> None:
        a = TransportNode("a")
        b = TransportNode("b")
        async with closing(a):
            to_b = a.add_peer(b)
            b.add_peer(a)
            await until(lambda: a.transport.is_connected(to_b))
            bind = b.address
            async with closing(b):
                pass
            await until(lambda: ("disconnected", "b") in a.events)
            assert not a.transport.send(to_b, {"text": 1})
            again = TransportNode("b", bind=bind)
            async with closing(again):
                again.add_peer(a)
                await until(lambda: a.transport.is_connected(to_b))
                assert a.events[:2] == [("connected", "b"), ("disconnected", "b")]
                assert a.events[-1] == ("connected", "b")
            assert a.refusals == []

    asyncio.run(run())


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"security": SECRET[::-1]}, "a different shared secret"),
        ({"security": None}, "a different shared secret, none"),
        ({"cluster": "c2"}, "another cluster"),
        ({"role": "replica"}, "a different role"),
        ({"name": "c"}, "is not a known member"),
        ({"name": "a"}, "same name as this node"),
    ],
    ids=["secret", "mode", "cluster", "role", "unknown", "own-name"],
)
def test_wrong_peer_is_refused_with_a_reason(changes: dict[str, Any], reason: str) -> None:
    async def run() -> None:
        a = TransportNode("a")
        stranger = TransportNode(**{"name": "b", **changes})
        async with closing(a, stranger):
            known = peer_node("b", "127.0.0.1:1")
            a.transport.addNode(known)
            to_a = peer_node("a" if stranger.name != "a" else "z", a.address)
            stranger.transport.addNode(to_a)
            await until(lambda: any(reason in text for _, text in a.refusals))
            await until(
                lambda: any("refuses this node" in text or reason in text for _, text in stranger.refusals)
            )
            assert not a.transport.is_connected(known)
            assert not stranger.transport.is_connected(to_a)
            assert [] == a.events == stranger.events

    asyncio.run(run())


def test_without_authentication_only_loopback_addresses_are_allowed() -> None:
    async def run() -> None:
        with pytest.raises(RaftError, match="can be reached from other machines") as caught:
            TransportNode("a", security=None, bind="0.0.0.0:0")
        assert caught.value.exit_code == 3
        a = TransportNode("a", security=None)
        async with closing(a):
            with pytest.raises(RaftError, match="can be reached"):
                a.transport.addNode(peer_node("b", "192.0.2.1:7300"))

    asyncio.run(run())


def test_short_secret_is_refused() -> None:
    async def run() -> None:
        with pytest.raises(RaftError, match="openssl rand -hex 32"):
            TransportNode("a", security=b"hunter2")

    asyncio.run(run())


def test_address_in_use_is_an_error() -> None:
    async def run() -> None:
        a = TransportNode("a")
        async with closing(a):
            with pytest.raises(
                RaftError, match=f"cannot listen at {a.address}: Address already in use"
            ) as caught:
                TransportNode("b", bind=a.address)
            assert caught.value.exit_code == 75

    asyncio.run(run())


def test_newer_process_replaces_the_older_one() -> None:
    async def run() -> None:
        a = TransportNode("a")
        old = TransportNode("b")
        new = TransportNode("b")
        async with closing(a, old, new):
            to_b = a.add_peer(old)
            old.add_peer(a)
            await until(lambda: a.transport.is_connected(to_b))
            to_a = new.add_peer(a)
            await until(lambda: new.transport.is_connected(to_a))
            await until(lambda: any("replaced by a newer process" in reason for _, reason in a.refusals))
            await until(lambda: any("replaced by a newer process" in reason for _, reason in old.refusals))
            assert new.transport.send(to_a, {"text": "new"})
            await until(lambda: a.messages)
            assert a.transport.is_connected(to_b)

    asyncio.run(run())


def test_replaced_process_connects_again_when_the_newer_one_ends() -> None:
    async def run() -> None:
        a = TransportNode("a")
        original = TransportNode("b")
        clone = TransportNode("b")
        async with closing(a, original, clone):
            a.add_peer(original)
            to_a = original.add_peer(a)
            await until(lambda: original.transport.is_connected(to_a))
            clone.add_peer(a)
            await until(lambda: any("replaced by a newer process" in reason for _, reason in original.refusals))
            clone.transport.destroy()
            await until(lambda: original.transport.send(to_a, {"text": "back"}) and a.messages)

    asyncio.run(run())


def test_replica_connects_as_readonly_node() -> None:
    async def run() -> None:
        a = TransportNode("a")
        r = TransportNode("r", role="replica")
        async with closing(a, r):
            a.add_peer(r)
            r.add_peer(a)
            await until(lambda: a.events and r.events)
            assert a.events == [("replica", "r")]
            assert r.events == [("connected", "a")]

    asyncio.run(run())


def test_small_messages_overtake_bulk_messages() -> None:
    async def run() -> None:
        a = TransportNode("a")
        b = TransportNode("b")
        async with closing(a, b):
            to_b = a.add_peer(b)
            b.add_peer(a)
            await until(lambda: a.transport.is_connected(to_b))
            for number in range(40):
                assert a.transport.send(to_b, {"text": number, "data": b"x" * (256 << 10)}, bulk=True)
            assert a.transport.send(to_b, {"text": "heartbeat"})
            await until(lambda: len(b.messages) == 41)
            assert b.texts().index("heartbeat") < 10
            assert [text for text in b.texts() if text != "heartbeat"] == list(range(40))
            await until(lambda: a.transport.backlog_bytes(to_b) == 0)

    asyncio.run(run())


def test_long_message_is_noticed_while_it_arrives(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(connection, "_PART_EVERY_S", 0.0)

    async def run() -> None:
        a = TransportNode("a")
        b = TransportNode("b")
        async with closing(a, b):
            to_b = a.add_peer(b)
            b.add_peer(a)
            await until(lambda: a.transport.is_connected(to_b))
            assert a.transport.send(to_b, {"text": "long", "data": bytes(8 << 20)})
            await until(lambda: b.part_sizes)
            await until(lambda: b.texts() == ["long"])

    asyncio.run(run())


def test_bytes_are_noticed_before_their_tls_record_is_complete(monkeypatch: pytest.MonkeyPatch) -> None:
    """On a slow link, a record of 16 KiB takes longer than a follower waits for its leader."""
    monkeypatch.setattr(connection, "_PART_EVERY_S", -1.0)

    async def run() -> None:
        a = TransportNode("a")
        b = TransportNode("b")
        async with closing(a, b):
            to_b = a.add_peer(b)
            to_a = b.add_peer(a)
            await until(lambda: a.transport.is_connected(to_b) and b.transport.is_connected(to_a))
            record = a.transport._peers["b"].current.tls.encrypt(bytes(10_000))
            receiving = b.transport._peers["a"].current
            receiving.data_received(record[:1400])
            receiving.data_received(record[1400:2800])
            assert b.part_sizes == [1400, 2800]

    asyncio.run(run())


def test_dropped_node_is_disconnected_and_refused() -> None:
    async def run() -> None:
        a = TransportNode("a")
        b = TransportNode("b")
        async with closing(a, b):
            to_b = a.add_peer(b)
            to_a = b.add_peer(a)
            await until(lambda: a.transport.is_connected(to_b) and b.transport.is_connected(to_a))
            a.transport.dropNode(to_b)
            assert not a.transport.send(to_b, {"text": 1})
            await until(lambda: any("is not a known member" in reason for _, reason in a.refusals))
            assert not b.transport.is_connected(to_a)

    asyncio.run(run())


@pytest.mark.parametrize(("error", "dials"), [(errno.EADDRNOTAVAIL, False), (errno.EMFILE, True)])
def test_clone_of_a_machine_does_not_dial(monkeypatch: pytest.MonkeyPatch, error: int, dials: bool) -> None:
    """It lacks the address of the original, but has its keys and data, and would vote in its place."""

    def is_assigned_with_error(address: str) -> bool:
        with patch("socket.socket.bind", side_effect=OSError(error, "")):
            return is_assigned(address)

    monkeypatch.setattr("raft.network.transport.is_assigned", is_assigned_with_error)

    async def run() -> None:
        clone = TransportNode("a")
        async with closing(clone):
            clone.transport.addNode(peer_node("b", "127.0.0.1:1"))
            assert (clone.transport._peers["b"].task is not None) == dials

    asyncio.run(run())


def test_node_that_was_paused_does_not_take_its_peer_for_silent() -> None:
    """What the peer has sent meanwhile still waits in the socket."""

    async def run() -> None:
        node = TransportNode("a")
        transport = node.transport
        async with closing(node):
            transport.addNode(peer_node("b", "127.0.0.1:1"))
            connection = Mock(heard_at=time.monotonic() - 100)
            transport._peers["b"].use(connection)
            transport._ping_due -= 100
            transport._ping_all()
            connection.abort.assert_not_called()

    asyncio.run(run())


def test_nothing_is_known_of_a_dropped_node() -> None:
    async def run() -> None:
        node = TransportNode("a")
        transport = node.transport
        dropped = peer_node("b", "127.0.0.1:1")
        async with closing(node):
            assert not transport.is_connected(dropped)
            assert transport.backlog_bytes(dropped) == 0
            assert transport.cluster_id_of(dropped) == ""
            assert transport.key_id_of(dropped) == ""
            assert transport.last_contact(dropped) is None

    asyncio.run(run())
