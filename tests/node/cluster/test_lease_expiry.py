"""Leases in a cluster with three real Raft logs."""

import asyncio
import time
from collections.abc import Awaitable, Callable
from pathlib import Path

from node.cluster.cluster import Cluster
from node.cluster.lease_ttl import PERIOD_S, LeaseAwareZones
from node.state.model.command import ChangeZone, Member, PutZone, Seed
from node.state.model.command_types import LeaseRequest, PutRRset
from node.state.state import Changed, State
from node.zone.lease import LeaseKey
from node.zone.name import from_text
from node.zone.rrset import A
from raft.settings import RaftSettings
from tests.support.ports import free_port
from tests.support.state.machine import SETTINGS, ZONE, rrset

NAMES = ("n1", "n2", "n3")
HOST = from_text("host.example.org")
KEY = LeaseKey(ZONE, HOST, A)


class Node:
    """A member whose clock for leases can be advanced."""

    def __init__(self, name: str, addresses: dict[str, str], directory: Path) -> None:
        settings = RaftSettings(name, addresses, addresses[name], "test", directory / name, None)
        self.cluster = Cluster(settings, lambda _: None)
        self.advanced_s = 0.0
        self.served = LeaseAwareZones(self.cluster, lambda: time.monotonic() + self.advanced_s)
        self.expired_at: list[int] = []
        self._task: asyncio.Task[None] | None = None

    async def start(self) -> None:
        await self.cluster.start()
        self.cluster.subscribe(self.served.state_changed)
        self.cluster.subscribe(self._state_changed)
        self.served.state_changed(self.cluster.state, None)
        self._task = asyncio.create_task(self.served.run())

    async def stop(self) -> None:
        if self._task is not None:
            self._task.cancel()
            self._task = None
            await self.cluster.stop()

    def answers(self) -> bool:
        zone = self.served.zones.get(ZONE)
        return zone is not None and zone.get(HOST, A) is not None

    def _state_changed(self, _state: State, changed: Changed | None) -> None:
        events = changed.events if changed is not None else ()
        self.expired_at += [event.index for event in events if event.kind == "lease.expired"]


async def until(condition: Callable[[], bool]) -> None:
    async with asyncio.timeout(60):
        while not condition():  # noqa: ASYNC110 - the nodes have no common event
            await asyncio.sleep(0.02)


def run_with_nodes(directory: Path, scenario: Callable[[list[Node]], Awaitable[None]]) -> None:
    """Run a scenario in which all nodes answer for a record with a lease of ten minutes."""

    async def main() -> None:
        addresses = {name: f"127.0.0.1:{free_port()}" for name in NAMES}
        nodes = [Node(name, addresses, directory) for name in NAMES]
        try:
            for node in nodes:
                await node.start()
            await until(lambda: any(node.cluster.status().role == "leader" for node in nodes))
            members = tuple(Member(name) for name in NAMES)
            await nodes[0].cluster.propose(Seed(members, (PutZone(ZONE, SETTINGS),)))
            change = PutRRset(rrset("host", "A", "192.0.2.7"))
            await nodes[1].cluster.propose(ChangeZone(ZONE, (change,), leases=(LeaseRequest(KEY, 600),)))
            await until(lambda: all(node.answers() for node in nodes))
            await scenario(nodes)
        finally:
            for node in nodes:
                await node.stop()

    asyncio.run(main())


def test_lease_expires_at_same_index_on_all_nodes(tmp_path: Path) -> None:
    async def scenario(nodes: list[Node]) -> None:
        async with asyncio.timeout(60):
            while not all(node.expired_at for node in nodes):
                for node in nodes:  # again, since a node restarts its leases when it learns of a leader
                    node.advanced_s += 601
                await asyncio.sleep(2 * PERIOD_S)
        assert len({tuple(node.expired_at) for node in nodes}) == 1
        assert not any(node.answers() for node in nodes)

    run_with_nodes(tmp_path, scenario)


def test_node_without_quorum_stops_answering_after_lease(tmp_path: Path) -> None:
    async def scenario(nodes: list[Node]) -> None:
        alone = next(node for node in nodes if node.cluster.status().role != "leader")
        for node in nodes:
            if node is not alone:
                await node.stop()
        await until(lambda: not alone.cluster.status().has_quorum)
        assert alone.answers()
        async with asyncio.timeout(60):
            while alone.answers():  # a change of leader restarts the lease
                alone.advanced_s += 1300
                await asyncio.sleep(2 * PERIOD_S)
        assert alone.cluster.state.zones[ZONE].get(HOST, A) is not None
        assert not alone.expired_at

    run_with_nodes(tmp_path, scenario)
