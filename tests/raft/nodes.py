"""Real Raft nodes on loopback: a single one, three, or a cluster whose members change."""

import zlib
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

from raft.consensus.core import Core
from raft.consensus.pysyncobj_adapter import LEADER, NEVER_S
from raft.membership import Membership, MembershipChange
from raft.node import RaftNode
from raft.proposal import Committed, Outcome
from raft.settings import RaftSettings
from tests.support.ports import free_port, free_ports
from tests.support.secrets import CLUSTER_SECRET
from tests.support.wait import wait_until

NAMES = ("ns1", "ns2", "ns3")
SECRET = CLUSTER_SECRET.encode()


class RecordingStateMachine:
    """Its state is the list of commands; a result is the length of the list."""

    def __init__(self) -> None:
        self.commands: list[bytes] = []
        self.indexes: list[int] = []
        self.memberships: list[Membership] = []

    def apply(self, index: int, command: bytes) -> object:
        self.commands.append(command)
        self.indexes.append(index)
        return len(self.commands)

    def change_members(self, index: int, membership: Membership) -> object:
        self.memberships.append(membership)
        return membership

    def snapshot(self) -> Iterator[bytes]:
        return iter(list(self.commands))

    def digest(self) -> Callable[[], str]:
        commands = list(self.commands)
        return lambda: str(zlib.crc32(b"".join(commands)))

    def prepare(self, pieces: Iterable[bytes]) -> list[bytes]:
        return list(pieces)

    def install(self, prepared: list[bytes]) -> None:
        self.commands = prepared


def trust_connected_nodes(node: RaftNode) -> None:
    """Let a started node miss its leader, or its followers, only when their connections end.

    A busy machine holds up a thread for longer than the election timeout, and an election leaves outcomes unknown.
    """
    assert node._driver is not None
    core = node._driver.core
    engine = core.engine
    members = core.members
    before_tick = core.election.before_tick

    def extend_timeouts() -> None:
        before_tick()
        if engine.leader in members.connected:
            engine.reset_election_timer()
        elif engine.role == LEADER and len(members.voters & members.connected) + 1 >= members.majority:
            engine.set_leader_timeout(NEVER_S)

    core.election.before_tick = extend_timeouts  # type: ignore[method-assign]


def wait_for_leader(nodes: Iterable[RaftNode]) -> str:
    """Wait until all nodes that have not halted follow one of them, and have applied its log; return its name.

    Until then, a second candidate may depose it, and a follower may forward a request to the former leader.
    """
    nodes = list(nodes)
    leader = ""

    def is_followed() -> bool:
        nonlocal leader
        statuses = [status for node in nodes if (status := node.status()).halt is None]
        for status in statuses:
            if status.role == "leader" and status.has_quorum:
                leader = status.node
                expected = (leader, status.term, status.last_index)
                return all((other.leader, other.term, other.applied_index) == expected for other in statuses)
        return False

    wait_until(is_followed, "all nodes follow one leader")
    return leader


class ThreeNodes:
    """Nodes ns1 to ns3 with their data in one folder."""

    def __init__(self, folder: Path) -> None:
        addresses = {name: f"127.0.0.1:{port}" for name, port in zip(NAMES, free_ports(3), strict=True)}
        self.settings = {
            name: RaftSettings(name, addresses, addresses[name], "test", folder / name, SECRET)
            for name in NAMES
        }
        self.state_machines: dict[str, RecordingStateMachine] = {}
        self.nodes: dict[str, RaftNode] = {}

    def start(self, *names: str) -> None:
        for name in names or NAMES:
            self.state_machines[name] = RecordingStateMachine()
            self.nodes[name] = RaftNode(self.settings[name], self.state_machines[name])
            self.nodes[name].start()
            trust_connected_nodes(self.nodes[name])

    def stop(self, *names: str) -> None:
        for name in names or tuple(self.nodes):
            self.nodes.pop(name).stop()

    def leader(self) -> str:
        return wait_for_leader(self.nodes.values())

    def find_leader(self) -> str | None:
        roles = {name: node.status() for name, node in self.nodes.items()}
        return next((name for name, each in roles.items() if each.role == "leader" and each.has_quorum), None)

    def followers(self) -> list[str]:
        leader = self.leader()
        return [name for name in self.nodes if name != leader]

    def propose(self, name: str, text: str, timeout_s: float = 30.0) -> Outcome:
        return self.nodes[name].propose(text.encode(), timeout_s).result(60)


@contextmanager
def running_node(settings: RaftSettings, machine: RecordingStateMachine) -> Iterator[RaftNode]:
    node = RaftNode(settings, machine)
    node.start()
    try:
        yield node
    finally:
        node.stop()


def single_node_settings(data_dir: Path | None = None) -> RaftSettings:
    return RaftSettings("solo", {"solo": "127.0.0.1:0"}, "127.0.0.1:0", "test", data_dir, None)


class RaftCluster:
    """Up to four nodes: the first ones bootstrap the cluster, others are added."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.addresses = {name: f"127.0.0.1:{free_port()}" for name in ("n1", "n2", "n3", "n4")}
        self.state_machines: dict[str, RecordingStateMachine] = {}
        self.nodes: dict[str, RaftNode] = {}
        self.exit_codes: dict[str, int] = {}

    def settings(self, name: str, known: tuple[str, ...], unreachable: str = "") -> RaftSettings:
        members = {each: self.addresses[each] for each in dict.fromkeys((*known, name))}
        if unreachable:
            members[unreachable] = "127.0.0.1:9"
        return RaftSettings(name, members, members[name], "test", self.folder / name, SECRET)

    def start(
        self, name: str, *known: str, replica: str = "", unreachable: str = "", is_forced: bool = False
    ) -> RaftNode:
        """``unreachable`` is a node with a wrong address in this one's configuration."""
        settings = replace(self.settings(name, known, unreachable), is_bootstrap_forced=is_forced)
        if replica:
            settings = replace(settings, replicas=frozenset({replica}))
        self.state_machines[name] = RecordingStateMachine()
        self.nodes[name] = RaftNode(
            settings, self.state_machines[name], on_fatal=lambda code: self.exit_codes.__setitem__(name, code)
        )
        self.nodes[name].start()
        trust_connected_nodes(self.nodes[name])
        return self.nodes[name]

    def bootstrap(self, *names: str) -> None:
        for name in names:
            self.start(name, *names)
        wait_for_leader(self.nodes[name] for name in names)

    def stop(self, name: str) -> None:
        self.nodes.pop(name).stop()

    def leader(self) -> str | None:
        states = {name: node.status() for name, node in self.nodes.items()}
        return next((name for name, each in states.items() if each.role == "leader" and each.has_quorum), None)

    def core(self, name: str) -> Core:
        driver = self.nodes[name]._driver
        assert driver is not None
        return driver.core

    def change(self, by: str, change: MembershipChange) -> Outcome:
        return self.nodes[by].change_members(change, 30).result(60)

    def propose(self, by: str, text: str) -> Outcome:
        """Propose a text, and again if it is not committed: on a busy machine the leader may change meanwhile."""
        for _ in range(5):
            outcome = self.nodes[by].propose(text.encode()).result(60)
            if isinstance(outcome, Committed):
                break
        return outcome

    def voters(self, name: str) -> tuple[str, ...]:
        return self.nodes[name].status().voters

    def add(self, name: str) -> MembershipChange:
        return MembershipChange("add", name, self.addresses[name])


def wait_for_voters(cluster: RaftCluster, *names: str) -> None:
    wait_until(lambda: all(names == cluster.voters(each) for each in names), f"the voters {names}")
