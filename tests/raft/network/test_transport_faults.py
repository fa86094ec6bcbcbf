"""Unauthenticated clients, changed records, broken networks and slow peers."""

import asyncio
import random
import socket
import struct
import subprocess
import sys
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import pytest

from node.certificates.issuing import create_ca
from raft.identity import peer_node
from raft.network.connection_manager import PENDING_CONNECTIONS_MAX
from raft.network.tls import SecretCredentials
from raft.settings import TlsFiles
from tests.raft.transports import SECRET, TransportNode, closing, until
from tests.support.raft.certificates import files_of

pytestmark = pytest.mark.usefixtures("both_event_loops")

Change = Callable[[int, bytes], list[bytes]]


@pytest.fixture(params=["secret", "tls"])
def security(request: pytest.FixtureRequest, tmp_path: Path) -> tuple[bytes | TlsFiles, bytes | TlsFiles]:
    """The security of node a and of node b."""
    if request.param == "secret":
        return SECRET, SECRET
    authority = create_ca("c1")
    return files_of(tmp_path, "a", authority), files_of(tmp_path, "b", authority)


class Proxy:
    """Passes TLS records to the target, changed; passes the answers back unchanged."""

    def __init__(self, change: Change) -> None:
        self.change = change
        self.passes = asyncio.Event()
        self.passes.set()
        self.connections = 0
        self.target = 0
        self._server: asyncio.Server | None = None
        self._tasks: set[asyncio.Task[None]] = set()

    async def start(self, port: int) -> str:
        self.target = port
        self._server = await asyncio.start_server(self._connected, "127.0.0.1", 0)
        return f"127.0.0.1:{self._server.sockets[0].getsockname()[1]}"

    async def _connected(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.connections += 1
        number = self.connections
        far_reader, far_writer = await asyncio.open_connection("127.0.0.1", self.target)
        there = asyncio.create_task(self._pass_records(reader, far_writer, number))
        back = asyncio.create_task(self._pass_back(far_reader, writer))
        self._tasks |= {there, back}
        await asyncio.wait([there, back], return_when=asyncio.FIRST_COMPLETED)
        writer.close()
        far_writer.close()

    async def _pass_records(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, connection: int
    ) -> None:
        count = 0
        with suppress(asyncio.IncompleteReadError, ConnectionError):
            while True:
                head = await reader.readexactly(5)  # RFC 8446 section 5.1
                record = head + await reader.readexactly(int.from_bytes(head[3:]))
                await self.passes.wait()
                for out in self.change(count, record) if connection == 1 else [record]:
                    writer.write(out)
                count += 1

    async def _pass_back(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(ConnectionError):
            while data := await reader.read(65536):
                await self.passes.wait()
                writer.write(data)

    async def stop(self) -> None:
        assert self._server is not None
        self._server.close()
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)


@asynccontextmanager
async def between(change: Change) -> AsyncIterator[tuple[TransportNode, TransportNode, Proxy]]:
    """Connect a to b through a proxy. b cannot dial a."""
    a = TransportNode("a")
    b = TransportNode("b")
    proxy = Proxy(change)
    async with closing(a, b):
        a.transport.addNode(peer_node("b", await proxy.start(b.port)))
        b.transport.addNode(peer_node("a", "127.0.0.1:1"))
        try:
            yield a, b, proxy
        finally:
            await proxy.stop()


def repeat(count: int, record: bytes) -> list[bytes]:
    return [record, record] if count == 8 else [record]


def leave_out(count: int, record: bytes) -> list[bytes]:
    return [] if count == 8 else [record]


def flip(count: int, record: bytes) -> list[bytes]:
    return [record[:10] + bytes((record[10] ^ 1,)) + record[11:]] if count == 8 else [record]


def cut(count: int, record: bytes) -> list[bytes]:
    return [record[:3] + struct.pack(">H", len(record) - 10) + record[5:-5]] if count == 8 else [record]


def insert(count: int, record: bytes) -> list[bytes]:
    return [record[:3] + struct.pack(">H", 30) + bytes(30), record] if count == 8 else [record]


def swapping() -> Change:
    held: list[bytes] = []

    def change(count: int, record: bytes) -> list[bytes]:
        if count == 8:
            held.append(record)
            return []
        return [record, held.pop()] if held else [record]

    return change


@pytest.mark.parametrize(
    "change",
    [repeat, leave_out, flip, cut, insert, swapping()],
    ids=["repeat", "omit", "flip", "cut", "insert", "swap"],
)
def test_changed_records_end_the_connection(change: Change) -> None:
    async def run() -> None:
        async with between(change) as (a, b, proxy):
            to_b = a.transport._peers["b"].node
            await until(lambda: a.transport.is_connected(to_b))
            for number in range(20):
                a.transport.send(to_b, {"text": number})
                a.transport.push()  # one record each
            await until(lambda: ("disconnected", "a") in b.events)
            assert list(range(len(b.messages))) == b.texts()
            assert len(b.messages) < 20
            assert any("sent an invalid message" in reason for _, reason in b.refusals)
            await until(lambda: proxy.connections >= 2 and a.transport.is_connected(to_b))
            before = len(b.messages)
            assert a.transport.send(to_b, {"text": "again"})
            await until(lambda: b.texts()[before:] == ["again"])

    asyncio.run(run())


def test_silent_connection_is_closed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raft.network.transport.PING_INTERVAL_S", 0.1)
    monkeypatch.setattr("raft.network.transport.SILENCE_MAX_S", 2.0)

    async def run() -> None:
        async with between(lambda _count, record: [record]) as (a, b, proxy):
            to_b = a.transport._peers["b"].node
            await until(lambda: ("connected", "a") in b.events and a.transport.is_connected(to_b))
            first = a.transport.last_contact(to_b)
            assert first is not None
            await until(lambda: (a.transport.last_contact(to_b) or 0) > first + 2.5)
            assert a.events == [("connected", "b")], "pings keep an idle connection"
            proxy.passes.clear()
            await until(lambda: ("disconnected", "b") in a.events and ("disconnected", "a") in b.events)
            heard = a.transport.last_contact(to_b)
            assert heard is not None
            proxy.passes.set()
            await until(lambda: a.transport.is_connected(to_b))
            later = a.transport.last_contact(to_b)
            assert later is not None
            assert later > heard

    asyncio.run(run())


def test_peer_that_does_not_read_is_disconnected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raft.network.connection.BACKLOG_BYTES_MAX", 4 << 20)

    async def run() -> None:
        async with between(lambda _count, record: [record]) as (a, _, proxy):
            to_b = a.transport._peers["b"].node
            await until(lambda: a.transport.is_connected(to_b))
            proxy.passes.clear()
            sent = 0
            while a.transport.send(to_b, {"text": b"x" * (256 << 10)}):
                sent += 1
                assert sent < 200
                await asyncio.sleep(0)
            assert sent >= 15
            assert a.transport.backlog_bytes(to_b) == 0
            assert any("is not reading" in reason for _, reason in a.refusals)

    asyncio.run(run())


def connect_and_send(port: int, data: bytes) -> socket.socket:
    """Connect, send without waiting, and keep the connection."""
    connection = socket.create_connection(("127.0.0.1", port))
    connection.setblocking(False)
    with suppress(BlockingIOError, ConnectionError):
        connection.send(data)
    return connection


async def wait_for_message(node: TransportNode, number: int) -> None:
    """Wait until this number was the last one to arrive."""
    await until(lambda: node.messages and node.texts()[-1] == number)


def garbage(rng: random.Random) -> bytes:
    return rng.choice(
        [
            rng.randbytes(rng.randrange(2000)),
            struct.pack(">I", rng.randrange(70_000)) + rng.randbytes(rng.randrange(300)),
            struct.pack(">I", 2**31) + rng.randbytes(20_000),
            b"GET / HTTP/1.1\r\nHost: x\r\n\r\n",
            b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03" + rng.randbytes(400),
            b"\0\0\0\x20\1raftlog\1" + rng.randbytes(23),
            b"",
        ]
    )


def test_messages_arrive_during_a_flood_of_connections(
    security: tuple[bytes | TlsFiles, bytes | TlsFiles],
) -> None:
    async def run() -> None:
        a = TransportNode("a", security=security[0])
        b = TransportNode("b", security=security[1])
        async with closing(a, b):
            to_b = a.add_peer(b)
            to_a = b.add_peer(a)
            await until(lambda: a.transport.is_connected(to_b) and b.transport.is_connected(to_a))
            rng = random.Random(3)
            connections = []
            for number in range(100):
                connections.append(connect_and_send(b.port, garbage(rng)))
                if number % 5 == 0:
                    assert a.transport.send(to_b, {"text": number})
                    await wait_for_message(b, number)
                assert len(b.transport._connections.pending) <= PENDING_CONNECTIONS_MAX
            assert b.texts() == list(range(0, 100, 5))
            assert a.events[-1] == ("connected", "b")
            for connection in connections:
                connection.close()
            await until(lambda: not b.transport._connections.pending)
            assert 1 <= len(b.refusals) < 40, "refusals are logged with a limit"

    asyncio.run(run())


def test_idle_handshakes_time_out(
    security: tuple[bytes | TlsFiles, bytes | TlsFiles],
) -> None:
    async def run() -> None:
        b = TransportNode("b", security=security[1])
        async with closing(b):
            connections = [connect_and_send(b.port, b"\0") for _ in range(100)]
            await until(lambda: len(b.transport._connections.pending) == PENDING_CONNECTIONS_MAX)
            a = TransportNode("a", security=security[0])
            async with closing(a):
                to_b = a.add_peer(b)
                b.add_peer(a)
                await until(lambda: a.transport.is_connected(to_b))
                for connection in connections:
                    with suppress(OSError):
                        connection.send(b"\0")
                await until(lambda: not b.transport._connections.pending)
                assert a.transport.is_connected(to_b)
            for connection in connections:
                connection.close()

    asyncio.run(run())


def test_hello_is_limited_to_64_kib() -> None:
    async def run() -> None:
        b = TransportNode("b")
        async with closing(b):
            reader, writer = await asyncio.open_connection(
                "127.0.0.1", b.port, ssl=SecretCredentials(SECRET).dialling
            )
            writer.write(struct.pack(">I", 64 * 1024 + 1))
            assert (await asyncio.wait_for(reader.read(), 20))[4:] == b"\3bad-frame"
            writer.close()
            assert any("65537 bytes where at most 65536" in reason for _, reason in b.refusals)

    asyncio.run(run())


FEW_FILES = """
import asyncio, resource, sys
import raft.network.transport
from tests.raft.transports import TransportNode, closing
from raft.identity import peer_node

raft.network.transport.SILENCE_MAX_S = 60.0

async def run():
    b = TransportNode("b")
    resource.setrlimit(resource.RLIMIT_NOFILE, (24, 24))
    b.transport.addNode(peer_node("a", sys.argv[1]))
    b.on_message = lambda node, message: b.transport.send(node, message)
    print(b.address, flush=True)
    async with closing(b):
        await asyncio.get_running_loop().run_in_executor(None, sys.stdin.read)

asyncio.run(run())
"""


def start_process(program: str, argument: str) -> "subprocess.Popen[str]":
    return subprocess.Popen(
        [sys.executable, "-c", program, argument],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
        cwd=Path(__file__).parents[3],
    )


def test_node_accepts_again_after_running_out_of_file_descriptors() -> None:
    async def run() -> None:
        a = TransportNode("a")
        process = start_process(FEW_FILES, a.address)
        assert process.stdin is not None
        assert process.stdout is not None
        try:
            async with closing(a):
                loop = asyncio.get_running_loop()
                address = (await loop.run_in_executor(None, process.stdout.readline)).strip()
                to_b = peer_node("b", address)
                a.transport.addNode(to_b)
                await until(lambda: a.transport.is_connected(to_b))
                connections = [connect_and_send(int(address.rpartition(":")[2]), b"\0") for _ in range(60)]
                for number in range(20):
                    assert a.transport.send(to_b, {"text": number})
                    await wait_for_message(a, number)
                for connection in connections:
                    connection.close()
                reader, writer = await asyncio.open_connection(
                    "127.0.0.1", int(address.rpartition(":")[2]), ssl=SecretCredentials(SECRET).dialling
                )
                writer.write(struct.pack(">I", 2**31))
                assert b"bad-frame" in await asyncio.wait_for(reader.read(), 60)
                writer.close()
        finally:
            process.stdin.close()
            process.wait(10)
            process.stdout.close()

    asyncio.run(run())
