"""Rolling upgrades: new commands are refused until all nodes can read them."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path

import pytest

from node.cluster.cluster import Cluster, Machine
from node.cluster.leader_tasks import LeaderTasks, LeaderTaskSettings
from node.state import machine, snapshot
from node.state.model.command import ClearVotes, Command, Entry, Member, PutZone, Seed, SetFormat, encode
from node.state.node_tags import NodeTags
from node.state.state import Accepted, Refused, State
from raft.errors import RaftError
from raft.membership import RaftMember
from raft.proposal import Committed, NotCommitted, Outcome
from raft.settings import RaftSettings
from tests.raft.nodes import NAMES, SECRET
from tests.support.cluster.fake_log import LEADER, PEER, Clock, FakeLog
from tests.support.ports import free_ports
from tests.support.state.machine import SETTINGS, ZONE
from tests.support.state.next_format import pretend_new_commands

SEED = Seed(tuple(Member(name) for name in NAMES))
PUT_ZONE = PutZone(ZONE, SETTINGS)


@pytest.fixture(name="later", autouse=True)
def _later(monkeypatch: pytest.MonkeyPatch) -> None:
    """Pretend that PutZone came with format 2."""
    pretend_new_commands(monkeypatch, PutZone)


class TestApply:
    """A log with commands that some versions cannot read."""

    def test_new_command_is_refused_by_all_versions(self) -> None:
        data = encode(Entry(PUT_ZONE, 0))
        results = [machine.apply(State(), 1, data, newest) for newest in (1, 2)]
        assert results[0] == results[1]
        assert isinstance(results[0].result, Refused)
        assert (
            "commands of format 2 are not allowed yet, the cluster is at format 1" in results[0].result.detail
        )

    def test_new_command_is_accepted_after_set_format(self) -> None:
        state = machine.apply(State(), 1, encode(Entry(SetFormat(2), 0)), 2).state
        applied = machine.apply(state, 2, encode(Entry(PUT_ZONE, 0)), 2)
        assert isinstance(applied.result, Accepted)
        assert ZONE in applied.state.zones

    def test_old_node_stops_at_set_format(self) -> None:
        """With exit code 3, also after a restart."""
        node = Machine(lambda _: None, newest=1)
        for _ in range(2):
            with pytest.raises(
                RaftError, match=r"has format 2, .* reads formats up to 1: upgrade this node"
            ) as raised:
                node.apply(1, encode(Entry(SetFormat(2), 0)))
            assert raised.value.exit_code == 3
            assert node.state == State()
        assert node.skipped is None

    def test_old_node_rejects_newer_snapshot(self) -> None:
        newer = Machine(lambda _: None, newest=2)
        newer.apply(1, encode(Entry(SetFormat(2), 0)))
        older = Machine(lambda _: None, newest=1)
        with pytest.raises(RaftError, match=r"has format 2, .* upgrade this node") as raised:
            older.prepare(newer.snapshot())
        assert raised.value.exit_code == 3

    def test_format_never_decreases(self) -> None:
        state = machine.apply_entry(State(), 1, Entry(SetFormat(3), 0)).state
        assert 3 == state.format == machine.apply_entry(state, 2, Entry(SetFormat(2), 0)).state.format
        for number in (0, -1, 256):
            assert isinstance(machine.apply_entry(state, 2, Entry(SetFormat(number), 0)).result, Refused)


class TestLeader:
    """The leader gives a new cluster the newest format that all nodes read."""

    @staticmethod
    def do(
        reads: dict[str, int | None], newest: int = 2, *, is_empty: bool = True, after_s: float = 0
    ) -> object:
        """Return the formats that the leader proposes. A peer that reads None is not connected."""
        peers = tuple(
            replace(PEER, name=name, connected=reads is not None, tags=NodeTags("", reads or 0).encode())
            for name, reads in reads.items()
        )
        replicas = (RaftMember("replica", "127.0.0.9:7300", "replica"),)
        log = FakeLog(replace(LEADER, peers=peers[:2], learners=peers[2:], members=replicas))
        if not is_empty:
            asyncio.run(log.propose(SEED))
        clock = Clock()
        tasks = LeaderTasks(
            log, lambda: SEED, LeaderTaskSettings(), monotonic_s=clock, own=NodeTags("", newest)
        )
        for _ in range(2):
            asyncio.run(tasks.run_once())
            clock.now_s += after_s
        return [each.format for each in log.proposed if isinstance(each, SetFormat)]

    def test_format_readable_by_all_nodes(self) -> None:
        """Including learners."""
        assert self.do({"ns2": 2, "ns3": 2}) == [2]
        assert self.do({"ns2": 2, "ns3": 3, "edge": 2}) == [2]

    def test_upgrade_is_left_to_the_operator(self) -> None:
        assert self.do({"ns2": 2, "ns3": 2}, is_empty=False, after_s=1000) == []

    def test_leader_with_outdated_state_finishes_no_upgrade(self) -> None:
        seeded = machine.apply_entry(State(), 1, Entry(SEED, 0)).state
        entry = Entry(SetFormat(2, only_if_empty=True), 0)
        assert [machine.apply_entry(state, 2, entry).state.format for state in (State(), seeded)] == [2, 1]

    @pytest.mark.parametrize("reads", [{"ns2": 2, "ns3": 1}, {"ns2": 2, "ns3": 2, "edge": 1}])
    def test_format_unreadable_by_one_node(self, reads: dict[str, int | None]) -> None:
        assert self.do(reads, after_s=1000) == []

    @pytest.mark.parametrize("replica_reads", [1, None])
    def test_replica_blocks_no_format(self, replica_reads: int | None) -> None:
        assert self.do({"ns2": 2, "ns3": 2, "replica": replica_reads}) == [2]

    def test_new_cluster_needs_only_majority(self) -> None:
        """After a short wait for the other nodes."""
        assert self.do({"ns2": 2, "ns3": None}) == []
        assert self.do({"ns2": 2, "ns3": None}, after_s=3) == [2]
        assert self.do({"ns2": 1, "ns3": None}, after_s=3) == []

    def test_old_leader_proposes_no_format(self) -> None:
        assert self.do({"ns2": 2, "ns3": 2}, newest=1) == []


class ThreeNodes:
    """Three nodes with real Raft logs, each with its own version."""

    def __init__(self, folder: Path) -> None:
        addresses = {name: f"127.0.0.1:{port}" for name, port in zip(NAMES, free_ports(3), strict=True)}
        self.settings = {
            name: RaftSettings(name, addresses, addresses[name], "test", folder / name, SECRET)
            for name in NAMES
        }
        self.nodes: dict[str, Cluster] = {}
        self.newest: dict[str, int] = {}
        self.ended: dict[str, int] = {}

    async def start(self, name: str, newest: int) -> None:
        def end(code: int) -> None:
            self.ended[name] = code

        self.newest[name] = newest
        settings = replace(self.settings[name], tags=NodeTags("", newest).encode())
        self.nodes[name] = Cluster(settings, end, newest)
        await self.nodes[name].start()

    async def stop(self, name: str) -> None:
        await self.nodes.pop(name).stop()

    async def run_leader_tasks(self) -> None:
        for name, node in list(self.nodes.items()):
            await LeaderTasks(
                node, lambda: SEED, LeaderTaskSettings(), own=NodeTags("", self.newest[name])
            ).run_once()

    async def until(self, condition: Callable[[], object]) -> None:
        async with asyncio.timeout(20):
            while not condition():
                await self.run_leader_tasks()
                await asyncio.sleep(0.02)

    async def propose(self, name: str, command: Command) -> Outcome:
        return await self.nodes[name].propose(command, timeout_s=10)


@asynccontextmanager
async def three_nodes(folder: Path, **newest: int) -> AsyncIterator[ThreeNodes]:
    nodes = ThreeNodes(folder)
    try:
        for name in NAMES:
            await nodes.start(name, newest[name])
        await nodes.until(lambda: all(each.state.seeded for each in nodes.nodes.values()))
        yield nodes
    finally:
        for name in list(nodes.nodes):
            await nodes.stop(name)


def run_with_timeout(main: Callable[[], Awaitable[None]]) -> None:
    asyncio.run(asyncio.wait_for(main(), 60))


def test_rolling_upgrade(tmp_path: Path) -> None:
    """New commands are refused until the upgrade is finished."""

    async def main() -> None:
        async with three_nodes(tmp_path, ns1=2, ns2=2, ns3=1) as nodes:
            for _ in range(5):
                await nodes.run_leader_tasks()
            for name in NAMES:
                outcome = await nodes.propose(name, PUT_ZONE)
                assert isinstance(outcome, NotCommitted)
                assert "needs format 2, but the cluster has format 1" in outcome.detail
            await nodes.stop("ns3")
            for _ in range(5):
                await nodes.run_leader_tasks()
            assert {each.state.format for each in nodes.nodes.values()} == {1}
            await nodes.start("ns3", 2)
            await nodes.propose("ns1", SetFormat(2))
            await nodes.until(lambda: all(each.state.format == 2 for each in nodes.nodes.values()))
            outcome = await nodes.propose("ns3", PUT_ZONE)
            assert isinstance(outcome, Committed)
            assert isinstance(outcome.result, Accepted)
            await nodes.until(lambda: all(ZONE in each.state.zones for each in nodes.nodes.values()))
            assert len({snapshot.digest(each.state) for each in nodes.nodes.values()}) == 1

    run_with_timeout(main)


def test_downgraded_node_stops(tmp_path: Path) -> None:
    """With exit code 3. The other nodes continue."""

    async def main() -> None:
        async with three_nodes(tmp_path, ns1=2, ns2=2, ns3=2) as nodes:
            await nodes.until(lambda: all(each.state.format == 2 for each in nodes.nodes.values()))
            await nodes.stop("ns3")
            await nodes.start("ns3", 1)
            await nodes.until(lambda: "ns3" in nodes.ended)
            assert nodes.ended == {"ns3": 3}
            assert nodes.nodes["ns3"].state.format == 1
            await nodes.stop("ns3")
            assert isinstance(await nodes.propose("ns1", ClearVotes("ns3")), Committed)

    run_with_timeout(main)
