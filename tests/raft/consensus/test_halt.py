"""A replica that cannot apply an entry halts; a voter ends."""

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from raft.consensus.halt import Halt
from raft.errors import EXIT_WRONG_SETUP
from raft.node import RaftNode
from raft.proposal import Committed
from raft.state_machine import CannotApply
from tests.raft.nodes import RecordingStateMachine, ThreeNodes
from tests.support.wait import wait_until


class OldStateMachine(RecordingStateMachine):
    def apply(self, index: int, command: bytes) -> object:
        if command == b"new":
            raise CannotApply("too old")
        return super().apply(index, command)


@pytest.fixture(name="cluster")
def _cluster(tmp_path: Path) -> Iterator[ThreeNodes]:
    cluster = ThreeNodes(tmp_path)
    yield cluster
    cluster.stop()


def start_with_old_node(cluster: ThreeNodes, exit_codes: list[int], replicas: frozenset[str]) -> int:
    """Start ns3 with an old state machine after an entry that it cannot apply; return that entry's index."""
    cluster.settings = {name: replace(each, replicas=replicas) for name, each in cluster.settings.items()}
    cluster.start()
    wait_until(lambda: cluster.nodes["ns3"].status().ready, "the first start")
    cluster.stop("ns3")
    outcomes = [cluster.propose(cluster.leader(), text) for text in ("first", "new", "last")]
    machine = cluster.state_machines["ns3"] = OldStateMachine()
    cluster.nodes["ns3"] = RaftNode(cluster.settings["ns3"], machine, on_fatal=exit_codes.append)
    cluster.nodes["ns3"].start()
    assert isinstance(outcomes[1], Committed)
    return outcomes[1].index


def test_replica_halts_and_gets_no_more_entries(cluster: ThreeNodes, monkeypatch: pytest.MonkeyPatch) -> None:
    exit_codes: list[int] = []
    halt = Halt(start_with_old_node(cluster, exit_codes, frozenset({"ns3"})) - 1, "too old")
    voters = [cluster.nodes[name] for name in ("ns1", "ns2")]
    replica = cluster.nodes["ns3"]
    wait_until(lambda: all(voter.status().learners[0].halt == halt for voter in voters), "the voters know")
    recipients = set()
    for voter in voters:
        outbox = voter._driver.core.outbox

        def send(node, message, send=outbox.send):
            if message["type"] == "append_entries":
                recipients.add(node.id)
            return send(node, message)

        monkeypatch.setattr(outbox, "send", send)
    assert isinstance(cluster.propose(cluster.leader(), "later"), Committed)
    assert recipients
    assert "ns3" not in recipients
    assert replica.status().halt == halt
    assert halt.applied_index == replica.status().applied_index
    assert cluster.state_machines["ns3"].commands == [b"first"]
    assert exit_codes == []

    cluster.stop("ns3")
    cluster.start("ns3")
    wait_until(lambda: len(cluster.state_machines["ns3"].commands) == 4, "the upgraded replica catches up")
    wait_until(lambda: all(voter.status().learners[0].halt is None for voter in voters), "the voters know")


def test_voter_ends(cluster: ThreeNodes) -> None:
    exit_codes: list[int] = []
    start_with_old_node(cluster, exit_codes, frozenset())
    wait_until(lambda: exit_codes, "the end of the voter")
    assert exit_codes == [EXIT_WRONG_SETUP]
