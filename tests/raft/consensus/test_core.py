"""``Core`` and invalid, repeated or hostile messages of peers."""

import pickle
from pathlib import Path
from typing import Any

import pytest
from pysyncobj.node import Node

from raft.consensus.messages import TERM_STEP_MAX
from raft.consensus.pysyncobj_adapter import LEADER, REGULAR
from raft.consensus.timeouts import ELECTION_TIMEOUT_S
from raft.errors import RaftError
from raft.membership import MembershipChange, apply_change, encode_membership
from raft.node import RaftNode
from raft.settings import WITNESS_TAG, RaftSettings
from tests.raft.nodes import RecordingStateMachine
from tests.raft.single_core import Clock, CoreHarness, acknowledgement, membership_of
from tests.support.wait import wait_until


def test_pysyncobj_membership_entry_is_refused(clock: Clock) -> None:
    harness = CoreHarness(clock)
    entry = (b"\x02" + pickle.dumps(["rem", "n3", Node("n3")]), 2, 1)
    message = {"type": "append_entries", "term": 1, "round": 1, "commit_index": 2, "entries": [entry]}
    assert harness.receive("n2", prevLogIdx=1, prevLogTerm=0, **message) == []
    assert {str(node.id) for node in harness.core.members.voters} == {"n2", "n3"}
    assert harness.core.engine.last_index == 1


def test_entry_is_applied_once_if_apply_raises(clock: Clock) -> None:
    harness = CoreHarness(clock)
    harness.win_election()
    harness.core.leadership.append(b"five")
    applied: list[int] = []

    def apply(index: int, _term: int, _command: bytes | None) -> None:
        applied.append(index)
        if index == 3:
            raise RuntimeError

    harness.host.apply = apply  # type: ignore[method-assign]
    harness.tick()
    with pytest.raises(RuntimeError):
        harness.acknowledge("n2", 3)
    harness.tick()
    assert applied == [2, 3]


def test_empty_command_is_applied_without_effect(clock: Clock) -> None:
    harness = CoreHarness(clock)
    harness.append("n2", 1, (1, 0), (b"", 2, 1), (b"\0x", 3, 1), commit=3)
    assert harness.host.applied == [(2, None), (3, b"x")]


unpickled: list[int] = []


def _note_unpickled() -> tuple[bytes, int, int]:
    unpickled.append(1)
    return b"\0x", 2, 1


class Payload:
    """Runs code when unpickled."""

    def __reduce__(self) -> tuple[Any, ...]:
        return _note_unpickled, ()


def test_messages_are_never_unpickled(clock: Clock) -> None:
    unpickled.clear()
    payload = pickle.dumps(Payload())
    message = {"type": "append_entries", "term": 1, "commit_index": 1, "prevLogIdx": 1, "prevLogTerm": 0}
    harness = CoreHarness(clock)
    for part, data in (("start", b""), ("finish", payload)):
        harness.receive("n2", **message, entries=[], transmission=part, data=data, round=1)
    assert unpickled == []
    harness.append("n2", 1, (1, 0), (REGULAR + payload, 2, 1), commit=2)
    assert unpickled == []
    assert harness.host.applied == [(2, payload)]


def test_entries_of_a_nonvoter_are_refused(clock: Clock) -> None:
    harness = CoreHarness(clock)
    message = {"type": "append_entries", "term": 9, "commit_index": 1, "prevLogIdx": 1, "prevLogTerm": 0}
    harness.transport._onMessageReceived(Node("guest"), message | {"entries": [(b"\0x", 2, 9)], "round": 1})
    harness.tick()
    assert harness.core.engine.last_index == 1
    assert harness.core.engine.term == 0


def test_vote_is_refused_to_a_nonvoter_and_while_a_leader_is_heard(clock: Clock) -> None:
    harness = CoreHarness(clock)
    request = {"type": "request_vote", "term": 9, "last_log_index": 9, "last_log_term": 8}
    harness.transport._onMessageReceived(Node("guest"), request)
    harness.append("n2", 1, (1, 0))
    assert harness.receive("n3", **request) == []
    assert harness.core.engine.term == 1
    assert harness.receive("n3", **request, transfer=True) == [("n3", {"type": "response_vote", "term": 9})]


def test_committed_entry_is_never_replaced(clock: Clock) -> None:
    harness = CoreHarness(clock)
    harness.append("n2", 1, (1, 0), (b"\0x", 2, 1), commit=2)
    with pytest.raises(RaftError, match="contradicts entry 2"):
        harness.append("n3", 2, (1, 0), (b"\0y", 2, 2))
    assert harness.core.engine.log[-1][0] == b"\0x"


def test_restart_between_snapshot_and_journal_compaction_loses_nothing(tmp_path: Path) -> None:
    settings = RaftSettings("solo", {"solo": "127.0.0.1:0"}, "127.0.0.1:0", "test", tmp_path, None)
    commands = [b"%d" % number for number in range(10)]
    assert _run(settings, commands) == commands
    before_compaction = (tmp_path / "journal").read_bytes()
    _run(RaftSettings("solo", settings.members, settings.bind, "test", tmp_path, None, snapshot_entries=5), [])
    assert (tmp_path / "snapshot").exists()
    (tmp_path / "journal").write_bytes(before_compaction)
    assert _run(settings, []) == commands


def _run(settings: RaftSettings, commands: list[bytes]) -> list[bytes]:
    """Run a single node and propose the commands; return all applied ones."""
    machine = RecordingStateMachine()
    node = RaftNode(settings, machine)
    node.start()
    try:
        for command in commands:
            node.propose(command).result(60)
        wait_until(lambda: node.status().ready, "the node is ready")
        if settings.snapshot_entries < 100:
            wait_until(lambda: node.status().snapshot_index > 1, "a snapshot")
    finally:
        node.stop()
    return machine.commands


def test_emptied_node_votes_only_for_a_candidate_that_knows_its_data_directory(clock: Clock) -> None:
    harness = CoreHarness(clock)
    harness.core.members.data_dir_id = "new"
    request = {"type": "request_vote", "term": 9, "last_log_index": 9, "last_log_term": 8}
    assert harness.receive("n2", **request, data_dir_id="old") == []
    assert harness.receive("n2", **request, data_dir_id="new") == [("n2", {"type": "response_vote", "term": 9})]


def test_every_change_of_leader_is_reported(clock: Clock) -> None:
    """PySyncObj itself says nothing if a leader steps down for want of a majority."""
    harness = CoreHarness(clock)
    harness.win_election()
    assert harness.host.changes == 1
    while harness.core.engine.leader is not None:
        harness.tick(0.1)
    assert harness.host.changes == 2
    assert harness.core.engine.election_deadline_s >= clock.now_s + ELECTION_TIMEOUT_S
    harness.append("n2", 2, (2, 1))
    harness.core.halt_for_disk("the disk is full")
    assert harness.host.changes == 4


@pytest.mark.parametrize(
    "entry", [("text", 2, 2), (b"\0y", 2, "2"), (b"\0y", 2.0, 2), (b"\0y", 3, 2), (b"\0y", 2, 3)]
)
def test_malformed_entry_changes_nothing(clock: Clock, entry: Any) -> None:
    harness = CoreHarness(clock, [(b"x", 1)])
    message = {"type": "append_entries", "term": 2, "round": 1, "commit_index": 1, "entries": [entry]}
    assert harness.receive("n2", prevLogIdx=1, prevLogTerm=0, **message) == []
    assert harness.core.engine.log[-1] == (b"\0x", 2, 1)


@pytest.mark.parametrize("kind", ["request_vote", "pre_vote_reply", "append_entries", "next_node_idx"])
def test_term_that_is_no_integer_is_not_adopted(clock: Clock, kind: str) -> None:
    harness = CoreHarness(clock)
    fields = {"last_log_index": 9, "last_log_term": 8, "asked": 1, "granted": True, "commit_index": 1}
    harness.receive("n2", **acknowledgement(0, 0, 1) | fields | {"type": kind, "term": 9.5})
    assert harness.core.engine.term == 0


def test_late_message_keeps_newer_entries(clock: Clock) -> None:
    """They are not committed yet, but this node has acknowledged them."""
    harness = CoreHarness(clock)
    entries = [(b"\0x", index, 1) for index in (2, 3, 4)]
    harness.append("n2", 1, (1, 0), *entries)
    for late in (entries[:1], []):
        reply = harness.append("n2", 1, (1, 0), *late, commit=4)
        assert harness.core.engine.log[1:] == entries
        assert reply["next_node_idx"] == 2 + len(late)
        assert harness.core.engine.commit_index == 2


@pytest.mark.parametrize(("commit", "previous", "wanted"), [(1, 6, 3), (1, 5, 3), (3, 6, 4), (1, 9, 7)])
def test_rejection_asks_for_the_uncommitted_entries_of_the_conflicting_term(
    clock: Clock, commit: int, previous: int, wanted: int
) -> None:
    """The entries 3 to 6 are of term 2 (Raft §5.3)."""
    harness = CoreHarness(clock, [(b"x", term) for term in (1, 2, 2, 2, 2)])
    harness.append("n2", 2, (6, 2), commit=commit)
    assert harness.append("n3", 3, (previous, 3), commit=9)["next_node_idx"] == wanted
    assert harness.core.known_commit_index == 9


def test_overwritten_entry_is_undone(clock: Clock) -> None:
    harness = CoreHarness(clock)
    members = harness.core.members
    without_n3 = apply_change(members.log.current, MembershipChange("replace", "n3"))
    harness.append("n2", 1, (1, 0), (encode_membership(without_n3), 2, 1))
    assert {node.id for node in members.voters} == {"n2"}
    harness.append("n3", 2, (1, 0), (b"\0x", 2, 2))
    assert {node.id for node in members.voters} == {"n2", "n3"}
    assert harness.host.cuts == [2]


def test_pre_vote_is_refused_while_a_leader_is_heard(clock: Clock) -> None:
    harness = CoreHarness(clock)
    request = {"type": "pre_vote", "term": 9, "last_log_index": 9, "last_log_term": 8}
    harness.append("n2", 1, (1, 0))
    assert [reply["granted"] for _, reply in harness.receive("n3", **request)] == [False]
    clock.now_s += ELECTION_TIMEOUT_S
    assert [reply["granted"] for _, reply in harness.receive("n3", **request)] == [True]


def test_snapshot_message_commits_no_entry_of_a_former_leader(clock: Clock) -> None:
    harness = CoreHarness(clock, [(b"stale", 1)])
    harness.receive("n2", type="append_entries", term=2, round=1, commit_index=90, serialized=None)
    harness.tick()
    assert harness.core.engine.leader is harness.peers["n2"]
    assert harness.host.applied == []


def test_leader_follows_the_leader_of_a_later_term(clock: Clock) -> None:
    """It was cut off during the election, and the entries are the first that it hears of it (Raft §5.1)."""
    harness = CoreHarness(clock)
    harness.win_election()
    harness.append("n2", 2, (1, 0), (b"\0x", 2, 2), commit=2)
    assert harness.host.applied == [(2, b"x")]


@pytest.mark.parametrize(
    "message",
    [
        {"type": ["ping"]},
        {"type": "of a later version"},
        acknowledgement(1, 1, 2),
        acknowledgement(9, 1, 2),
        acknowledgement(2 * TERM_STEP_MAX, 1, 2),
    ],
)
def test_node_that_is_no_member_neither_ends_nor_deposes_the_leader(clock: Clock, message: Any) -> None:
    harness = CoreHarness(clock)
    harness.win_election()
    harness.peers["removed"] = Node("removed")
    harness.receive("removed", **message)
    assert harness.core.engine.role == LEADER
    assert harness.host.applied == []


def test_nothing_is_appended_between_a_fatal_error_and_the_next_tick(clock: Clock) -> None:
    harness = CoreHarness(clock)
    harness.core.fault = OSError("the journal cannot be written")
    with pytest.raises(OSError, match="cannot be written"):
        harness.append("n2", 1, (1, 0), (b"\0x", 2, 1))
    assert harness.core.engine.last_index == 1


@pytest.mark.parametrize(("sender", "learners"), [("n2", {"n4"}), ("replica", set())])
def test_members_are_learned_only_from_voters(clock: Clock, sender: str, learners: set[str]) -> None:
    """A stolen replica could name its accomplice as a voter, whose entries this node would then accept."""
    harness = CoreHarness(clock)
    harness.peers["replica"] = Node("replica", role="replica")
    membership = membership_of(n1="voter", n2="voter", n3="voter", n4="voter")
    harness.receive(sender, type="members", index=9, membership=membership)
    assert {node.id for node in harness.core.members.learners} == learners


@pytest.mark.parametrize(("tags", "tells"), [({}, True), ({WITNESS_TAG: "yes"}, False)])
def test_witness_that_hears_no_server_tells_of_no_majority(
    clock: Clock, tags: dict[str, str], tells: bool
) -> None:
    """The nodes that are left out would stop answering, and nobody would answer in their place."""
    harness = CoreHarness(clock, tags=tags)
    harness.win_election()
    harness.acknowledge("n2", 2)
    assert harness.core.majority_news.can_tell() == tells


@pytest.mark.parametrize(("is_connected", "offset_s"), [(False, 86_400), (True, 0)])
def test_clock_in_a_refused_handshake_counts_only_without_a_connection(
    clock: Clock, monkeypatch: pytest.MonkeyPatch, is_connected: bool, offset_s: int
) -> None:
    """A second process with an expired certificate of the member does not speak for the one that is connected."""
    monkeypatch.setattr("raft.consensus.clocks.wall_clock_ms", lambda: 0)
    harness = CoreHarness(clock)
    if not is_connected:
        harness.transport._onNodeDisconnected(harness.peers["n2"])
    harness.core.clocks.on_handshake("n2", 86_400_000)
    assert harness.core.clocks.compare().offsets_s.get("n2", 0) == pytest.approx(offset_s, abs=1)
