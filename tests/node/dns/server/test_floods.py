"""While the main process has no time, datagrams are shed and connections wait. The tests decide when it has."""

import asyncio
import math
import socket
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path

import dns.message
import pytest
from structlog.testing import capture_logs

from node.dns.rate_limit import LimiterSettings
from node.dns.server.dns_server import DnsServer, DnsSettings
from node.dns.server.shedding_report import QUERIES_SHED, REPORT_S, SheddingReport
from node.dns.sockets import read_address
from node.dns.time_share import TURN_S
from node.dns.worker import process, stats, supervisor
from node.dns.worker.backlog import PLACES, WAIT_S_MAX, shed_response
from node.dns.worker.policy import Policy
from node.dns.worker.supervisor import SupervisorSettings
from node.dns.worker.udp_workers import UdpWorkers
from node.util.faults import faults
from tests.support.dns.workers import ask
from tests.support.dns.zones import view, zones

ZONES = zones({"one.": "old DNAME two.\n", "two.": "www A 192.0.2.1\n"})
FLOOD = dns.message.make_query("www.old.one.", "A").to_wire()
OTHER_ZONE = dns.message.make_query("www.two.", "NSEC").to_wire()


@pytest.fixture(autouse=True)
def without_pings(monkeypatch: pytest.MonkeyPatch) -> None:
    """Turn off the supervisor's pings, which would make a worker clear its backlog."""
    monkeypatch.setattr(supervisor, "_PING_INTERVAL_S", math.inf)
    monkeypatch.setattr(supervisor, "_HUNG_S", math.inf)


class Node:
    """A server with a simulated clock that answers only while ``has_time``."""

    def __init__(self, *, has_workers: bool = False) -> None:
        self.has_time = True
        self.now_s = 0.0
        self.server = DnsServer(DnsSettings(("127.0.0.1:0",), datagrams=not has_workers), lambda: view(ZONES))
        self.share = self.server.share
        self.share.clock_s = self._tick
        self.share.budget.wait_s = lambda: 0.0 if self.has_time else TURN_S  # type: ignore[method-assign]
        self.workers: UdpWorkers | None = None

    def _tick(self) -> float:
        self.now_s += 1e-6
        return self.now_s

    def shed_count(self) -> int:
        return self.share.shed + (self.workers.count(stats.SHED) if self.workers else 0)


async def until(condition: Callable[[], object], pause_s: float = 0.001) -> None:
    while not condition():  # noqa: ASYNC110 - no event tells
        await asyncio.sleep(pause_s)


@asynccontextmanager
async def running(node: Node, folder: Path) -> AsyncIterator[socket.socket]:
    """Yield a client's UDP socket."""
    server = node.server
    await server.start()
    if not server.settings.datagrams:
        settings = SupervisorSettings(folder, 1, orphan_life_s=30)
        node.workers = UdpWorkers(settings, server.view, server.answer_datagram, share=node.share)
        await node.workers.start(server.addresses)
    try:
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as client:
            client.setblocking(False)
            client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 2**20)
            client.connect(("127.0.0.1", read_address(server.addresses[0]).port))
            async with asyncio.timeout(60):
                await until(lambda: node.workers is None or node.workers.is_shown)
                yield client
    finally:
        if node.workers:
            await node.workers.stop()
        await server.stop()


@pytest.mark.usefixtures("reader")
@pytest.mark.parametrize("has_workers", [False, True])
def test_flood_is_shed_and_other_zone_goes_first(tmp_path: Path, has_workers: bool) -> None:
    async def run() -> None:
        node = Node(has_workers=has_workers)
        loop = asyncio.get_running_loop()
        async with running(node, tmp_path) as client:
            for _ in range(PLACES):  # each response frees its place
                answer = await ask(client, FLOOD)
                assert shed_response(FLOOD) != answer
            node.has_time = False
            sent = 0
            while not node.shed_count():
                client.send(FLOOD)
                sent += 1
                await until(lambda: node.share.waiting + node.shed_count() == sent)  # noqa: B023
            assert sent == PLACES // 2 + 1
            assert shed_response(FLOOD) == await loop.sock_recv(client, 4096)
            client.send(OTHER_ZONE)
            await until(lambda: node.share.waiting == sent)
            node.has_time = True
            responses = [await loop.sock_recv(client, 4096) for _ in range(sent)]
            assert sent - 1 == responses.count(answer)
            assert responses[:2] != [answer, answer]

    asyncio.run(run())


@pytest.mark.usefixtures("reader")
@pytest.mark.parametrize("has_workers", [False, True])
def test_datagram_is_shed_after_a_long_wait(tmp_path: Path, has_workers: bool) -> None:
    async def run() -> None:
        node = Node(has_workers=has_workers)
        async with running(node, tmp_path) as client:
            node.has_time = False
            asking = asyncio.create_task(ask(client, FLOOD))
            await until(lambda: node.share.waiting)
            node.has_time, node.now_s = True, WAIT_S_MAX + 1
            assert await asking == shed_response(FLOOD)
            assert node.shed_count() == 1

    asyncio.run(run())


@pytest.mark.usefixtures("reader")
def test_shedding_after_a_long_wait_has_the_rate_limit(tmp_path: Path) -> None:
    async def run() -> None:
        node = Node(has_workers=True)
        async with running(node, tmp_path) as client:
            assert node.workers
            node.workers.apply_policy(Policy(LimiterSettings(responses_per_s=0, slip=0, exempt=())))
            node.has_time = False
            client.send(FLOOD)
            await until(lambda: node.share.waiting)
            node.has_time, node.now_s = True, WAIT_S_MAX + 1
            await until(node.shed_count)
            # This server has no limit for its own responses, and the worker keeps their order.
            assert (await ask(client, OTHER_ZONE))[12 : len(OTHER_ZONE)] == OTHER_ZONE[12:]

    asyncio.run(run())


async def fill_places(node: Node, client: socket.socket) -> None:
    """Send queries until one is shed."""
    node.has_time = False
    sent = 0
    while not node.shed_count():
        client.send(FLOOD)
        sent += 1
        await until(lambda: node.share.waiting + node.shed_count() == sent)  # noqa: B023


@pytest.mark.usefixtures("reader")
def test_worker_without_the_compiled_reader_truncates(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    rejecting = "import node.dns.worker.native as native; native.rejection_reason = lambda: 'test'; from {}"
    monkeypatch.setattr(process, "_PROGRAM", process._PROGRAM.replace("from {}", rejecting))
    monkeypatch.setattr(faults, "_faults", {})

    async def run() -> None:
        node = Node(has_workers=True)
        async with running(node, tmp_path) as client:
            await fill_places(node, client)
            assert any("passes all queries" in fault.text for fault in faults.present())
            assert shed_response(FLOOD) == await asyncio.get_running_loop().sock_recv(client, 4096)

    asyncio.run(run())


@pytest.mark.usefixtures("reader")
def test_messages_without_an_immediate_response_free_their_places(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def run() -> None:
        node = Node(has_workers=True)
        dropped = list[bytes]()
        monkeypatch.setattr(node.server, "answer_datagram", lambda packet, _address: dropped.append(packet))
        async with running(node, tmp_path) as client:
            for count in range(10, PLACES, 10):
                for _ in range(10):
                    client.send(FLOOD)
                await until(lambda: len(dropped) + node.shed_count() == count)  # noqa: B023
            assert node.shed_count() == 0

    asyncio.run(run())


@pytest.mark.usefixtures("reader")
def test_pings_free_places_only_when_nothing_waits(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Else each worker adds a whole backlog again and again, and the main process does nothing but read."""
    monkeypatch.setattr(supervisor, "_CLEARING_INTERVAL_S", math.inf, raising=False)

    async def run() -> None:
        node = Node(has_workers=True)
        async with running(node, tmp_path) as client:
            await fill_places(node, client)
            assert node.workers
            pinging = node.workers._supervisor
            (slot,) = node.workers.slots

            async def ping_and_ask() -> None:
                """Ping often, and then send one more query."""
                monkeypatch.setattr(supervisor, "_PING_INTERVAL_S", -1)
                for _ in range(12):
                    heard_at = slot.last_message_at
                    pinging._check_now()
                    await until(lambda: slot.last_message_at > heard_at)  # noqa: B023
                total = node.share.waiting + node.shed_count()
                client.send(FLOOD)
                await until(lambda: node.share.waiting + node.shed_count() > total)

            await ping_and_ask()
            assert node.share.waiting == PLACES // 2
            assert node.shed_count() == 2
            with monkeypatch.context() as losing:
                losing.setattr(process, "_reply", lambda *_: None)
                node.has_time = True
                await until(lambda: not node.share.waiting)
            node.has_time = False
            await ping_and_ask()
            assert node.share.waiting == 1
            assert node.shed_count() == 2

    asyncio.run(run())


@pytest.mark.parametrize(("cost_s", "is_shed"), [(TURN_S / 4, False), (0.05, True)])
def test_burst_is_shed_only_if_it_takes_long(tmp_path: Path, cost_s: float, is_shed: bool) -> None:
    async def run() -> None:
        node = Node()
        answered = []

        def answer(packet: bytes, _: str) -> None:
            node.now_s += cost_s
            answered.append(packet)

        node.server.answer_datagram = answer  # type: ignore[assignment]
        async with running(node, tmp_path) as client:
            for _ in range(256):  # the kernel's smallest usual buffer holds these
                client.send(FLOOD)
            # Look in every turn of the loop: during a real pause, waiting jobs would advance the simulated clock.
            await until(lambda: len(answered) + node.shed_count() + node.share.waiting == 256, pause_s=0)
            assert bool(node.shed_count()) == is_shed
            assert not is_shed or node.now_s < WAIT_S_MAX

    asyncio.run(run())


def test_closed_connection_keeps_no_messages_while_it_waits(tmp_path: Path) -> None:
    """It no longer counts for the limit of connections, so nothing else would limit that memory."""

    async def run() -> None:
        node = Node()
        async with running(node, tmp_path) as client:
            node.has_time, message = False, FLOOD.ljust(60_000, b"\0")
            _, writer = await asyncio.open_connection(*client.getpeername())
            writer.write((len(message).to_bytes(2) + message) * 2)
            await until(
                lambda: any(other.is_queued and other.pending for other in node.server.streams.connections)
            )
            (connection,) = node.server.streams.connections
            connection.abort()
            await until(lambda: connection.transport is None)
            assert node.share.waiting == 1
            assert connection.is_queued is False
            assert connection.pending == b""
            node.has_time = True
            await until(lambda: not node.share.waiting)
            writer.close()

    asyncio.run(run())


def test_connection_waits_and_loses_nothing(tmp_path: Path) -> None:
    async def run() -> None:
        node = Node()
        async with running(node, tmp_path) as client:
            answer = await ask(client, FLOOD)
            node.has_time = False
            reader, writer = await asyncio.open_connection(*client.getpeername())
            writer.write((len(FLOOD).to_bytes(2) + FLOOD) * 500)
            writer.write_eof()
            await until(lambda: node.share.waiting)
            (connection,) = node.server.streams.connections
            assert connection.transport is not None
            assert node.share.waiting == 1
            assert connection.transport.is_reading() is False
            node.has_time = True
            assert await reader.read() == (len(answer).to_bytes(2) + answer) * 500
            writer.close()

    asyncio.run(run())


def test_shedding_is_a_problem_and_is_logged_once_a_minute(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(faults, "_faults", {})
    report = SheddingReport(5, QUERIES_SHED, "dns.shedding")
    with capture_logs() as lines:
        report.update(5, 0)
        assert faults.present() == []
        for total, now_s in ((6, 1), (8, 2), (9, 3), (9, 1 + REPORT_S), (9, 9 * REPORT_S)):
            report.update(total, now_s)
    assert [fault.code for fault in faults.present()] == ["queries_shed"]
    assert [line["messages"] for line in lines] == [1, 3]
