"""Runs UDP workers and waits for their answers."""

import asyncio
import socket
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path

from node.dns.query_types import QueryClient, Send
from node.dns.respond import respond
from node.dns.worker.supervisor import SupervisorSettings
from node.dns.worker.udp_workers import UdpWorkers
from node.state.state import Changed
from node.zone.name import Name, from_text
from node.zone.rrset import RRset
from node.zone.zone import Replacement, Zone, with_changes
from tests.support.dns.zones import UDP, view, zones
from tests.support.ports import free_port

ZONE = "www A 192.0.2.1\nal CNAME www\n" + "".join(f"h{number} A 192.0.2.7\n" for number in range(50))
WWW = from_text("www.example.")


class MainProcess:
    """The main process's part: zones, and responses to forwarded queries."""

    def __init__(self, directory: Path, *, udp_workers: int = 1, ready: bool = True) -> None:
        self.zones: dict[Name, Zone] = zones({"example.": ZONE})
        self.ready = ready
        self.forwarded: list[bytes] = []
        self.workers = UdpWorkers(
            SupervisorSettings(directory, udp_workers, orphan_life_s=30),
            lambda: view(self.zones, ready=self.ready),
            self.answer,
        )

    def answer(self, query: bytes, address: str) -> bytes | None:
        self.forwarded.append(query)
        outcome = respond(query, QueryClient(address, "udp"), view(self.zones, ready=self.ready))
        return outcome.packet if isinstance(outcome, Send) else None

    def put(self, rrset: RRset) -> None:
        apex = from_text("example.")
        self.zones = {apex: with_changes(self.zones[apex], [Replacement(rrset.name, rrset.type, rrset)], 2)}
        self.workers.publish(self.zones, Changed(names=((apex, rrset.name), (apex, apex)), zones=(apex,)))


def free_address() -> str:
    return f"127.0.0.1:{free_port()}"


@asynccontextmanager
async def running(main: MainProcess, address: str) -> AsyncIterator[socket.socket]:
    """Run UDP workers; yield a client's socket."""
    await main.workers.start((address,))
    client = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    client.setblocking(False)
    host, _, port = address.rpartition(":")
    client.connect((host, int(port)))
    try:
        yield client
    finally:
        client.close()
        await main.workers.stop()


async def ask(client: socket.socket, query: bytes, timeout_s: float = 30.0) -> bytes:
    loop = asyncio.get_running_loop()
    await loop.sock_sendall(client, query)
    return await asyncio.wait_for(loop.sock_recv(client, 4096), timeout_s)


async def until(condition: Callable[[], Awaitable[bool]], timeout_s: float = 30.0) -> None:
    deadline = time.monotonic() + timeout_s
    while not await condition():
        assert time.monotonic() < deadline, "the condition did not come true in time"
        await asyncio.sleep(0.01)


async def until_answers(client: socket.socket, query: bytes, expected: bytes) -> None:
    """Wait until a query gets this response."""

    async def is_there() -> bool:
        return await ask(client, query) == expected

    await until(is_there)


def expected(main: MainProcess, query: bytes) -> bytes:
    outcome = respond(query, UDP, view(main.zones))
    assert isinstance(outcome, Send)
    return outcome.packet
