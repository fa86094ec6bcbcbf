"""A simulated cluster without random faults."""

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from typing import Any

from node.state.model.command import Entry, encode
from raft.consensus.pysyncobj_adapter import Node
from raft.future import RaftFuture
from raft.membership import MembershipChange
from raft.proposal import Committed, Outcome
from tests.sim.network import NetworkConditions
from tests.sim.records import put
from tests.sim.simulation import SimulatedCluster

NO_FAULTS = NetworkConditions(slow=0.0)
SLOW_NETWORK = NetworkConditions(delay_s=(0.04, 0.041), slow=0.0)
NAMES = ("n1", "n2", "n3")


class FaultFreeCluster(SimulatedCluster):
    def __init__(self, seed: int, nodes: int, snapshot_entries: int, conditions: NetworkConditions) -> None:
        super().__init__(seed, nodes, conditions, snapshot_entries=snapshot_entries)
        self.number = 0

    def wait(self, condition: Callable[[], bool], seconds: float = 5.0) -> float:
        """Run until the condition holds; return the virtual seconds."""
        begin_s = self.now_s
        assert self.run_until(begin_s + seconds, condition), "not in time"
        return self.now_s - begin_s

    def find_leader(self) -> str:
        self.wait(lambda: self.leader() is not None)
        found = self.leader()
        assert found is not None
        return found

    def followers(self) -> list[str]:
        leader = self.find_leader()
        return [name for name in self.running() if name != leader]

    def propose(self, name: str, timeout_s: float = 3.0, command: bytes = b"") -> RaftFuture:
        """Propose a command, or the next value of a key."""
        self.number += 1
        command = command or encode(Entry(put("k", str(self.number)), self.wall_ms(name)))
        future: RaftFuture = RaftFuture()
        driver = self.driver(name)
        self.in_node(name, lambda: self.propose_checked(driver, command, future, timeout_s))
        return future

    def change(self, name: str, change: MembershipChange) -> RaftFuture:
        future: RaftFuture = RaftFuture()
        driver = self.driver(name)
        self.in_node(name, lambda: driver.dispatcher.change_members(change, future, 3.0))
        return future

    def read(self, name: str, timeout_s: float = 3.0) -> RaftFuture:
        future: RaftFuture = RaftFuture()
        driver = self.driver(name)
        self.in_node(name, lambda: driver.dispatcher.read_index(future, timeout_s))
        return future

    def outcome(self, future: RaftFuture, seconds: float = 5.0) -> Outcome:
        self.wait(future.done, seconds)
        return future.result()

    def write(self, name: str, count: int = 1) -> None:
        for _ in range(count):
            outcome = self.outcome(self.propose(name))
            assert isinstance(outcome, Committed)
            self.checker.acknowledged_index = max(self.checker.acknowledged_index, outcome.index)

    def peer(self, name: str, other: str) -> Node:
        return next(node for node in self.driver(name).core.members.voters if node.id == other)

    def in_turn(self, name: str) -> AbstractContextManager[None]:
        """Run the block as the node."""
        return self._as(self.machines[name])

    def sent_by(self, name: str) -> list[dict[str, Any]]:
        """Return a list that gets every message that a node sends from now on."""
        sent: list[dict[str, Any]] = []
        transport = self.network.transports[name]
        send = transport.send

        def watch(node: Node, message: dict[str, Any], *, bulk: bool = False) -> bool:
            sent.append({"to": node.id, **message})
            return send(node, message, bulk=bulk)

        transport.send = watch  # type: ignore[method-assign]
        return sent


@contextmanager
def fault_free_cluster(
    snapshot_entries: int = 1000, seed: int = 1, conditions: NetworkConditions = NO_FAULTS, nodes: int = 3
) -> Iterator[FaultFreeCluster]:
    """Start a cluster with a leader and one committed entry."""
    cluster = FaultFreeCluster(seed, nodes, snapshot_entries, conditions)
    with cluster.installed():
        for name in cluster.names:
            cluster.start(name)
        cluster.write(cluster.find_leader())
        yield cluster
