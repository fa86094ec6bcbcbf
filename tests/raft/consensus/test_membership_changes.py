"""Which membership changes a leader refuses, and which it makes by itself."""

from typing import Any
from unittest.mock import patch

import pytest

from raft.consensus.member_tracker import REMOVED_S
from raft.consensus.membership_changes import MembershipChanges
from raft.consensus.pysyncobj_adapter import LEADER
from raft.membership import MembershipChange, RefusedChange
from tests.raft.single_core import Clock, CoreHarness, membership_of


def start_leader(clock: Clock, nodes: int = 3) -> tuple[CoreHarness, MembershipChanges]:
    """Return a leader whose followers have its whole log, which records all data directories."""
    harness = CoreHarness(clock, nodes=nodes)
    harness.core.members.data_dir_id = "data of n1"
    harness.transport.data_dir_ids = {name: f"data of {name}" for name in harness.peers}
    harness.win_election()
    for name in harness.peers:
        harness.acknowledge(name, harness.core.engine.last_index)
    return harness, MembershipChanges(harness.core)


@pytest.mark.parametrize("kind", ["remove", "replace"])
@pytest.mark.parametrize(("nodes", "spare"), [(3, 0), (4, 1), (5, 1), (6, 2)])
def test_change_needs_a_majority_of_the_remaining_voters(
    clock: Clock, kind: Any, nodes: int, spare: int
) -> None:
    harness, changes = start_leader(clock, nodes)
    for node in list(harness.peers.values())[2 : 2 + spare]:
        harness.transport._onNodeDisconnected(node)
    harness.receive("n3", type="halted", index=1, reason="the disk is full")
    with pytest.raises(RefusedChange, match=r"quorum would be lost.*n3"):
        changes.propose(MembershipChange(kind, "n2"))
    harness.receive("n3", type="ping", sent_us=0)
    changes.propose(MembershipChange(kind, "n2"))
    assert "n2" not in harness.core.members.log.current.voters


@pytest.mark.parametrize("kind", ["promote", "record"])
def test_nobody_can_ask_for_a_change_that_the_leader_decides(clock: Clock, kind: Any) -> None:
    _, changes = start_leader(clock)
    with pytest.raises(RefusedChange, match="leader alone"):
        changes.propose(MembershipChange(kind, "n2"))


@pytest.mark.parametrize("kind", ["remove", "replace"])
def test_leader_leaves_its_own_change_to_the_next_one(clock: Clock, kind: Any) -> None:
    """It appends nothing meanwhile, or its successor could not win (Raft thesis §3.10)."""
    harness, changes = start_leader(clock)
    assert changes.propose(MembershipChange(kind, "n1")) is None
    assert [message["type"] for _, message in harness.transport.take()] == ["timeout_now"]
    harness.transport.own_key_id = "new"
    changes.run()
    assert not changes.is_pending
    clock.now_s += 1.0
    changes.run()
    assert changes.is_pending


def test_new_leader_changes_nothing_before_its_first_commit(clock: Clock) -> None:
    harness = CoreHarness(clock)
    harness.win_election()
    assert MembershipChanges(harness.core).propose(MembershipChange("remove", "n2")) is None


def test_request_that_appends_nothing_waits_for_no_term(clock: Clock) -> None:
    harness, changes = start_leader(clock)
    added = MembershipChange("add", "n4", "127.0.0.1:7304")
    changes.propose(added)
    index = harness.core.engine.last_index
    harness.tick()
    harness.acknowledge("n2", index)
    assert changes.propose(added) == (index, 0)
    assert changes.propose(MembershipChange("lead", "n1")) == (index, 0)


def test_leader_drops_a_removed_node(clock: Clock) -> None:
    harness, changes = start_leader(clock)
    changes.propose(MembershipChange("remove", "n2"))
    harness.tick()
    harness.acknowledge("n3", harness.core.engine.last_index)
    clock.now_s += REMOVED_S + 0.1
    changes.run()
    assert harness.core.members.connected == {harness.peers["n3"]}


@pytest.mark.parametrize(
    ("entries", "missing", "votes"), [(0, None, False), (200, 101, False), (200, 100, True)]
)
def test_learner_votes_once_it_has_nearly_all_entries(
    clock: Clock, entries: int, missing: int | None, votes: bool
) -> None:
    harness, changes = start_leader(clock)
    core = harness.core
    changes.propose(MembershipChange("replace", "n2"))
    harness.transport._onNodeConnected(harness.peers["n2"])
    harness.receive("n2", type="pong", clock_ms=0, sent_us=0)
    harness.acknowledge("n3", core.engine.last_index)
    changes.run()  # records its data directory
    for _ in range(entries):
        core.leadership.append(b"x")
    harness.tick()
    harness.acknowledge("n3", core.engine.last_index)
    changes.run()
    if missing is not None:
        harness.acknowledge("n2", core.engine.last_index - missing)
    changes.run()
    assert ("n2" in core.members.log.current.voters) == votes


def test_leader_records_no_key_of_a_node_with_another_data_directory(clock: Clock) -> None:
    """That node would vote, although it has forgotten its entries."""
    harness, changes = start_leader(clock)
    harness.transport.data_dir_ids["n2"] = "emptied"
    with patch.object(harness.transport, "key_id_of", lambda node: "new" if node.id == "n2" else ""):
        changes.run()
    assert not changes.is_pending


@pytest.mark.parametrize(
    "change",
    [MembershipChange("lead", "n2"), MembershipChange("remove", "n1"), MembershipChange("replace", "n1")],
)
def test_transfer_is_refused_while_no_follower_is_up_to_date(clock: Clock, change: MembershipChange) -> None:
    harness, changes = start_leader(clock)
    harness.core.leadership.append(b"x")
    with pytest.raises(RefusedChange, match="up to date"):
        changes.propose(change)


def test_leader_changes_its_own_address(clock: Clock) -> None:
    harness, changes = start_leader(clock)
    assert changes.propose(MembershipChange("add", "n1", "127.0.0.1:7301")) is not None
    assert harness.core.members.log.current.members[0].address == "127.0.0.1:7301"


def test_node_that_joins_right_after_its_removal_starts_without_progress(clock: Clock) -> None:
    """With the progress of the former machine, the empty one would be promoted, and count for a majority."""
    harness, changes = start_leader(clock)
    core = harness.core
    changes.propose(MembershipChange("remove", "n2"))
    harness.tick()
    harness.acknowledge("n3", core.engine.last_index)
    assert core.members.accepts_data_dir("n2", "data of n2", 0)  # it must be able to learn of its removal
    changes.propose(MembershipChange("add", "n2", "127.0.0.1:7302"))
    (learner,) = core.members.learners
    assert learner.address == "127.0.0.1:7302"
    assert core.engine.match_index[learner] == 0


def test_machine_that_returns_at_its_address_right_after_its_removal_connects_again(clock: Clock) -> None:
    harness, changes = start_leader(clock)
    for change in (MembershipChange("add", "n4", "127.0.0.1:7304"), MembershipChange("remove", "n4")) * 2:
        changes.propose(change)
        (learner,) = harness.core.members.learners
        if change.kind == "add":
            assert learner not in harness.core.members.connected
            harness.transport._onNodeConnected(learner)
        harness.tick()
        harness.acknowledge("n3", harness.core.engine.last_index)


def test_former_voter_that_is_a_replica_now_cannot_lead(clock: Clock) -> None:
    """This node was down meanwhile, and learns only the result."""
    harness = CoreHarness(clock)
    harness.append("n3", 1, (1, 0), (membership_of(n1="voter", n2="replica", n3="voter"), 2, 1), commit=2)
    (replica,) = harness.core.members.learners
    assert not harness.core.members.may_be_voter(replica)


def test_leader_steps_down_once_its_own_replacement_is_committed(clock: Clock) -> None:
    """Its log was the longest, so it had to lead until then (Raft thesis §4.2.2)."""
    harness = CoreHarness(clock)
    harness.core.members.data_dir_id = "data of n1"
    before = membership_of(n1="voter", n2="voter", n3="voter")
    after = membership_of(n1="learner", n2="voter", n3="voter")
    harness.append("n2", 1, (1, 0), (before, 2, 1), (after, 3, 1), commit=2)
    harness.tick(1.0)
    harness.tick(1.0)
    for message in (
        {"type": "pre_vote_reply", "term": 1, "asked": 2, "granted": True},
        {"type": "response_vote", "term": 2},
    ):
        for name in harness.peers:
            harness.receive(name, **message)
    for name in harness.peers:
        harness.acknowledge(name, 4)
    assert harness.core.engine.role == LEADER
    MembershipChanges(harness.core).run()
    assert harness.core.engine.role != LEADER
