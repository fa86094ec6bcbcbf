"""Writes take effect once while leaders change or fail."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

import pytest

from node.cli.client import Client
from node.cli.errors import ExitCode, Failure
from node.state.model.command import ChangeZone, Member, PutZone, Seed
from node.state.model.command_types import PutRRset
from node.state.state import Accepted, State
from node.zone.name import from_text
from raft.proposal import Committed, NotCommitted
from tests.live.cluster.in_process import InProcessCluster, Node, until
from tests.raft.nodes import NAMES
from tests.support.state.machine import SETTINGS, ZONE, rrset

pytestmark = [pytest.mark.live, pytest.mark.safety]
WRITERS = 4
WRITES_EACH = 50


def address(number: int) -> str:
    return f"192.0.2.{number + 1}"


def test_proposals_are_applied_once_during_leadership_transfers(tmp_path: Path) -> None:
    async def write(node: Node, name: str, number: int) -> None:
        command = ChangeZone(ZONE, (PutRRset(rrset(name, "A", address(number))),))
        outcome = await node.cluster.propose(command, timeout_s=20.0)
        while isinstance(outcome, NotCommitted):  # certainly nowhere, so it is a new write
            outcome = await node.cluster.propose(command, timeout_s=20.0)
        assert isinstance(outcome, Committed), outcome
        assert isinstance(outcome.result, Accepted)
        assert outcome.result.changed

    async def hand_over(cluster: InProcessCluster) -> None:
        (await cluster.leader()).transfer_leadership()
        await asyncio.sleep(0.02)

    asyncio.run(run_writers(tmp_path, write, hand_over))


def test_requests_are_applied_once_while_leaders_fail(tmp_path: Path) -> None:
    """The client retries on other nodes with the same idempotency key."""

    async def write(node: Node, name: str, number: int) -> None:
        urls = [node.url, *(each for each in all_urls if each != node.url)]
        client = Client(tuple(urls), token=None, timeout_s=5.0, environ={})
        path = f"/v1/zones/example.org/rrsets/{name}.example.org/A"
        while True:
            try:
                reply = await asyncio.to_thread(client.write, "PUT", path, {"rdatas": [address(number)]})
            except Failure as failure:
                if failure.code is not ExitCode.NO_QUORUM:  # which says that nothing was changed
                    raise
            else:
                assert reply["changed"]
                return

    async def crash(cluster: InProcessCluster) -> None:
        all_urls[:] = [node.url for node in cluster.nodes]
        leader = await cluster.leader()
        await leader.crash()
        reached = leader.cluster.state.index + 20
        await leader.start()
        with contextlib.suppress(TimeoutError):  # the writers may have come to their end
            async with asyncio.timeout(10.0):
                await until(lambda: cluster.nodes[0].cluster.state.index > reached)

    all_urls: list[str] = []
    asyncio.run(run_writers(tmp_path, write, crash))


async def run_writers(
    folder: Path,
    write: Callable[[Node, str, int], Awaitable[None]],
    fault: Callable[[InProcessCluster], Awaitable[None]],
) -> None:
    """Write through changing nodes during the faults, and check the records."""
    seed = Seed(tuple(Member(name) for name in NAMES), (PutZone(ZONE, SETTINGS),))
    async with asyncio.timeout(120), InProcessCluster(folder) as cluster:
        while not isinstance(await (await cluster.leader()).cluster.propose(seed), Committed):
            pass
        before = await cluster.wait_same_state()
        async with repeat_during(lambda: fault(cluster)) as times:

            async def one_by_one(writer: int) -> None:
                for number in range(WRITES_EACH):
                    await write(cluster.nodes[(writer + number) % len(NAMES)], f"w{writer}", number)
                    await asyncio.sleep(0.02)

            await asyncio.gather(*(one_by_one(writer) for writer in range(WRITERS)))
        assert times[0] >= 3
        check_applied_once(before, await cluster.wait_same_state())


@contextlib.asynccontextmanager
async def repeat_during(act: Callable[[], Awaitable[None]]) -> AsyncIterator[list[int]]:
    """Repeat ``act`` during the block; yields the number of calls in a list."""
    times = [0]
    over = asyncio.Event()

    async def again() -> None:
        while not over.is_set():
            await act()
            times[0] += 1

    acting = asyncio.create_task(again())
    try:
        yield times
    finally:
        over.set()
        await acting


def check_applied_once(before: State, after: State) -> None:
    """The serial rose once per write, and the values are in order."""
    zone = after.zones[ZONE]
    assert zone.serial - before.zones[ZONE].serial == WRITERS * WRITES_EACH
    for writer in range(WRITERS):
        owner = from_text(f"w{writer}", ZONE)
        written = [each for delta in zone.history for each in delta.added if each.name == owner]
        assert [rrset(f"w{writer}", "A", address(number)).rdatas for number in range(WRITES_EACH)] == [
            each.rdatas for each in written
        ]
