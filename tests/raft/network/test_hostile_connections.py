"""Peers and strangers that misuse a connection."""

import asyncio
import contextlib
import ssl
from pathlib import Path

import pytest

from node.certificates.issuing import create_ca, issue
from raft.errors import Refusal
from raft.identity import NodeIdentity, peer_node
from raft.network.handshake import Handshake, refusal_payload
from raft.network.tls import FileCredentials
from raft.settings import TlsFiles
from tests.raft.transports import TransportNode, closing, node_of, until
from tests.support.raft.certificates import files_of

pytestmark = pytest.mark.usefixtures("both_event_loops")


@pytest.mark.parametrize(
    "holder",
    [
        NodeIdentity("c2", "b", "voter"),
        NodeIdentity("c1", "removed", "voter"),
        NodeIdentity("c1", "b", "admin"),
    ],
    ids=["cluster", "name", "role"],
)
def test_dialler_sends_no_hello_to_another_certificate_of_its_ca(tmp_path: Path, holder: NodeIdentity) -> None:
    """The hello has IDs, and its tags have the node's API token."""
    authority = create_ca("c1")
    pair = issue(authority, holder)
    files = TlsFiles(tmp_path / "other-ca.pem", tmp_path / "other.pem", tmp_path / "other.key")
    files.authority.write_bytes(authority.certificate)
    files.certificate.write_bytes(pair.certificate)
    files.key.write_bytes(pair.key)
    received: list[bytes] = []

    async def record(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        received.append(await reader.read(4096))
        writer.close()

    async def run() -> None:
        a = TransportNode("a", security=files_of(tmp_path, "a", authority), tags={"token": "hidden"})
        context = FileCredentials(files, holder).accepting
        async with await asyncio.start_server(record, "127.0.0.1", 0, ssl=context) as server, closing(a):
            a.transport.addNode(peer_node("b", f"127.0.0.1:{server.sockets[0].getsockname()[1]}"))
            await until(lambda: received and a.refusals)

    asyncio.run(run())
    assert b"hidden" not in received[0]


async def connect(a: TransportNode, b: TransportNode) -> None:
    a.add_peer(b)
    b.transport.addNode(peer_node("a", "127.0.0.1:1"))
    await until(lambda: a.events and b.events)


def test_close_notify_ends_the_connection(monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise later bytes would pile up unread, and count as signs of life."""
    monkeypatch.setattr("raft.network.transport.PING_INTERVAL_S", 3600.0)

    async def run() -> None:
        a = TransportNode("a")
        b = TransportNode("b")
        async with closing(a, b):
            await connect(a, b)
            connection = a.transport._peers["b"].current
            assert connection is not None
            assert connection.transport is not None
            a.transport.send(node_of(a, "b"), {"text": "last"})
            connection.push()
            with contextlib.suppress(ssl.SSLWantReadError):
                connection.tls._tls.unwrap()
            connection.transport.write(connection.tls.take_output() + bytes(1000))
            await until(lambda: ("disconnected", "a") in b.events)
            assert b.texts() == ["last"]

    asyncio.run(run())


def test_strangers_neither_flood_the_log_nor_hide_a_member(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raft.errors.REPEAT_S", 3600.0)

    async def run() -> None:
        problems: list[Refusal] = []
        a = TransportNode("a", refused=lambda _, refusal: problems.append(refusal))
        b = TransportNode("b", cluster="c2")
        async with closing(a, b):
            for number in range(300):
                source = (f"127.1.{number // 200}.{number % 200 + 1}", 0)
                reader, writer = await asyncio.open_connection("127.0.0.1", a.port, local_addr=source)
                writer.write(b"GET / HTTP/1.1\r\n\r\n")
                await reader.read()
                writer.close()
            a.add_peer(b)
            await until(lambda: problems)
            assert "another cluster" in a.refusals[-1][1]
            assert len(a.refusals) == 17

    asyncio.run(run())


def test_refusal_before_a_hello_changes_no_status(monkeypatch: pytest.MonkeyPatch) -> None:
    """A removed replica could otherwise raise the alert about another cluster."""
    monkeypatch.setattr(Handshake, "start", lambda _self: refusal_payload(Refusal("cluster-id", "")))

    async def run() -> None:
        problems: list[Refusal] = []
        a = TransportNode("a", refused=lambda _, refusal: problems.append(refusal))
        removed = TransportNode("removed", role="replica")
        async with closing(a, removed):
            await removed.transport._connections.dial("a", "127.0.0.1", a.port)
            await until(lambda: a.refusals)
            assert problems == []

    asyncio.run(run())
