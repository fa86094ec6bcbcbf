"""Faults that a peer, or a stop at the wrong moment, must not cause."""

from pathlib import Path
from unittest.mock import patch

import pytest
from msgspec import Raw

from raft.consensus.election import DEGRADED_TIMEOUTS
from raft.consensus.messages import TERM_STEP_MAX
from raft.consensus.pysyncobj_adapter import CANDIDATE, LEADER, Message, Node
from raft.consensus.timeouts import ELECTION_TIMEOUT_S
from raft.membership import MembershipChange
from raft.network.frames import FRAME_BYTES_MAX
from raft.proposal import Committed
from tests.raft.nodes import RaftCluster
from tests.raft.single_core import Clock, CoreHarness, acknowledgement, rejection
from tests.sim.fault_free import NO_FAULTS, FaultFreeCluster, fault_free_cluster
from tests.support.wait import wait_until


def add_replica(cluster: FaultFreeCluster, name: str) -> None:
    leader = cluster.find_leader()
    cluster.fresh_machine(name, "replica")
    cluster.start(name)
    change = MembershipChange("add", name, cluster.address(name), "replica")
    assert isinstance(cluster.outcome(cluster.change(leader, change)), Committed)
    cluster.run_until(cluster.now_s + 2.0)


def assert_leader_survives(folder: Path, messages: list[Message]) -> None:
    """Let a real replica send these messages to its leader."""
    cluster = RaftCluster(folder)
    try:
        cluster.bootstrap("n1")
        change = MembershipChange("add", "n2", cluster.addresses["n2"], "replica")
        assert isinstance(cluster.change("n1", change), Committed)
        replica = cluster.start("n2", "n1", replica="n2")
        wait_until(lambda: replica.status().ready, "the replica")
        core = cluster.core("n2")
        driver = replica._driver
        assert driver is not None
        for message in messages:
            driver._loop.call_soon_threadsafe(core.outbox.send, core.engine.leader, message)
        replica.read_index().result(60)  # follows on the same connection
        assert cluster.core("n1").fault is None
        assert isinstance(cluster.propose("n1", "after"), Committed)
        assert cluster.exit_codes == {}
    finally:
        for name in list(cluster.nodes):
            cluster.stop(name)


def test_replica_cannot_end_the_leader_with_a_large_request_number(tmp_path: Path) -> None:
    assert_leader_survives(tmp_path, [{"type": "read_index", "number": bytes(FRAME_BYTES_MAX - 32)}])


def test_replica_cannot_end_the_leader_with_nested_lists(tmp_path: Path) -> None:
    """At some depth a message can be decoded, but not printed."""
    nested = [Raw(b"\x91" * depth + b"\x00") for depth in range(900, 1000)]
    assert_leader_survives(tmp_path, [{"type": "ping", "sent_us": value} for value in nested])


@pytest.mark.parametrize("term", [2**63 - 1, 2**64 - 1])
def test_largest_term_does_not_end_the_cluster(term: int) -> None:
    with fault_free_cluster() as cluster, patch("raft.consensus.core.logger"):
        leader = cluster.find_leader()
        follower = cluster.followers()[0]
        with cluster.in_turn(leader):
            cluster.driver(leader).core.on_message(cluster.peer(leader, follower), rejection(term, 0, 1))
        cluster.run_until(cluster.now_s + 3.0)
        cluster.write(cluster.find_leader())


def test_entry_with_a_negative_term_does_not_end_a_follower() -> None:
    with fault_free_cluster() as cluster, patch("raft.consensus.core.logger"):
        leader = cluster.find_leader()
        follower = cluster.followers()[0]
        cluster.run_until(cluster.now_s + 1.0)
        core = cluster.driver(follower).core
        engine = core.engine
        message = {"type": "append_entries", "term": engine.term, "round": 1, "commit_index": 1}
        message |= {"prevLogIdx": engine.last_index, "prevLogTerm": engine.last_term}
        message["entries"] = [(b"\0x", engine.last_index + 1, -1)]
        with cluster.in_turn(follower):
            core.on_message(cluster.peer(follower, leader), message)
        assert core.fault is None


def test_rejection_does_not_make_the_match_index_negative(clock: Clock) -> None:
    harness = CoreHarness(clock)
    harness.win_election()
    harness.acknowledge("n2", 2)
    harness.receive("n2", **rejection(1, harness.core.sender.round, -(2**63)))
    assert harness.core.engine.match_index[harness.peers["n2"]] >= 0


def test_replica_learns_the_last_commit_of_a_voter_that_stops() -> None:
    cluster = FaultFreeCluster(3, 1, 1_000, NO_FAULTS)
    with cluster.installed():
        cluster.start("n1")
        add_replica(cluster, "n2")
        cluster.write("n1", 2)
        cluster.run_until(cluster.now_s + 0.005)
        sent = cluster.sent_by("n1")
        cluster.stop("n1")
        cluster.run_until(cluster.now_s + 5.0)
        # The simulation drops the last messages of a node that stops, so those count as delivered.
        known = [
            cluster.driver("n2").core.engine.applied_index,
            *(message.get("commit_index", 0) for message in sent),
        ]
        assert cluster.checker.acknowledged_index == max(known)


def test_one_far_voter_does_not_keep_an_isolated_leader_in_office(clock: Clock) -> None:
    """Its near followers elect another leader after 0.3 to 0.45 s."""
    harness = CoreHarness(clock, nodes=5)
    harness.win_election()
    harness.receive("n5", type="pong", clock_ms=0, sent_us=round((clock.now_s - 0.5) * 1e6))
    for name in harness.peers:
        harness.receive(name, **acknowledgement(1, 1, 2))
    begin_s = clock.now_s
    while harness.core.engine.leader is not None:
        harness.tick(0.05)
    assert clock.now_s - begin_s <= DEGRADED_TIMEOUTS * ELECTION_TIMEOUT_S + 0.1


def test_replica_does_not_depose_the_leader() -> None:
    with fault_free_cluster() as cluster:
        add_replica(cluster, "n4")
        leader = cluster.find_leader()
        core = cluster.driver(leader).core
        term = core.engine.term
        (replica,) = core.members.learners
        message = acknowledgement(term + 1000, 0, 1) | {"granted": True, "asked": 1, "commit_index": 1}
        message |= {"last_log_index": 999, "last_log_term": term, "transfer": True}
        with cluster.in_turn(leader):
            for kind in ("next_node_idx", "response_vote", "pre_vote_reply", "request_vote", "append_entries"):
                core.on_message(replica, message | {"type": kind})
            assert core.engine.role == LEADER
            assert core.engine.term == term


def test_only_votes_of_voters_for_this_term_count(clock: Clock) -> None:
    harness = CoreHarness(clock)
    core = harness.core
    for _ in range(2):
        core.election.start()
    core.on_message(Node("guest"), {"type": "response_vote", "term": 2})
    harness.receive("n2", type="response_vote", term=1)
    assert core.engine.role == CANDIDATE
    harness.receive("n2", type="response_vote", term=2)
    assert core.engine.role == LEADER


def test_voter_of_an_earlier_election_counts_again(clock: Clock) -> None:
    harness = CoreHarness(clock, nodes=5)
    harness.core.election.start()
    harness.receive("n2", type="response_vote", term=1)
    harness.core.election.start()
    for name in ("n2", "n3"):
        harness.receive(name, type="response_vote", term=2)
    assert harness.core.engine.role == LEADER
    assert harness.core.election.count == 2


def test_only_the_leader_can_force_an_election(clock: Clock) -> None:
    harness = CoreHarness(clock)
    harness.append("n2", 2, (1, 0))
    harness.receive("n3", type="timeout_now", term=2)
    harness.receive("n2", type="timeout_now", term=1)
    assert harness.core.engine.term == 2
    harness.receive("n2", type="timeout_now", term=2)
    assert harness.core.engine.term == 3


def test_follower_cannot_acknowledge_what_was_not_sent(clock: Clock) -> None:
    harness = CoreHarness(clock)
    harness.win_election()
    sender = harness.core.sender
    engine = harness.core.engine
    harness.acknowledge("n2", engine.last_index + 1, round=sender.round + 100)
    assert engine.match_index[harness.peers["n2"]] == 0
    number = sender.request_round()
    harness.tick()
    assert not sender.is_round_acknowledged(number)
    harness.acknowledge("n2", engine.last_index)
    assert sender.is_round_acknowledged(number)


def test_new_node_can_join_after_a_peer_has_raised_the_term() -> None:
    """The term of the cluster is then more than ``TERM_STEP_MAX`` ahead of an empty node's."""
    with fault_free_cluster() as cluster, patch("raft.consensus.core.logger"):
        leader = cluster.find_leader()
        follower = cluster.followers()[0]
        core = cluster.driver(leader).core
        with cluster.in_turn(leader):
            core.on_message(cluster.peer(leader, follower), rejection(core.engine.term + TERM_STEP_MAX, 0, 1))
        cluster.run_until(cluster.now_s + 5.0)
        cluster.write(cluster.find_leader())
        assert core.engine.term > TERM_STEP_MAX
        add_replica(cluster, "n4")
        assert cluster.driver("n4").core.engine.applied_index >= cluster.checker.acknowledged_index


def test_halted_replica_does_not_keep_the_log_of_the_leader_long() -> None:
    with (
        fault_free_cluster(snapshot_entries=10) as cluster,
        patch("raft.storage.compaction.TRAILING_ENTRIES", 2),
    ):
        add_replica(cluster, "n4")
        replica = cluster.driver("n4").core
        leader = cluster.find_leader()
        with cluster.in_turn("n4"):
            replica.halts.apply_fault = "too old"
            replica.halts.announce(replica.engine.applied_index)
        cluster.write(leader, 40)
        cluster.run_until(cluster.now_s + 1.0)
        assert cluster.driver(leader).core.engine.base_index > replica.engine.last_index
