"""Limits and lost connections of forwarded requests."""

import asyncio
from collections.abc import Iterator

import pytest

from raft.consensus.membership_changes import MembershipChanges
from raft.consensus.pysyncobj_adapter import Message, Node
from raft.consensus.request_dispatcher import READS_MAX, RequestDispatcher
from raft.consensus.timeouts import ELECTION_TIMEOUT_S
from raft.future import RaftFuture
from raft.membership import MembershipChange, encode_change
from raft.proposal import Committed, NotCommitted, Unknown
from raft.settings import RaftSettings
from tests.raft.single_core import Clock, CoreHarness, membership_of


@pytest.fixture(name="harness")
def _harness(clock: Clock) -> CoreHarness:
    return CoreHarness(clock)


@pytest.fixture(name="dispatcher")
def _dispatcher(harness: CoreHarness) -> Iterator[RequestDispatcher]:
    loop = asyncio.new_event_loop()
    settings = RaftSettings("n1", {}, "", "test", None, None)
    yield RequestDispatcher(settings, loop, harness.core, MembershipChanges(harness.core), lambda: None)
    loop.close()


def _lead(harness: CoreHarness) -> None:
    harness.win_election()
    harness.acknowledge("n2", harness.core.engine.last_index)


def test_forwarded_reads_are_limited(harness: CoreHarness, dispatcher: RequestDispatcher) -> None:
    _lead(harness)
    for number in range(READS_MAX + 1):
        dispatcher.on_request(harness.peers["n2"], {"type": "read_index", "number": number})
    dispatcher.run()
    assert [(reply["number"], reply["index"]) for _, reply in harness.transport.take()] == [(READS_MAX, None)]
    harness.tick()
    harness.acknowledge("n2", 2)
    dispatcher.run()
    assert [reply["index"] for _, reply in harness.transport.take()] == [2] * READS_MAX
    dispatcher.on_request(harness.peers["n2"], {"type": "read_index", "number": READS_MAX + 1})
    assert harness.transport.take() == []


def test_connection_lost_while_forwarding(harness: CoreHarness, dispatcher: RequestDispatcher) -> None:
    """The proposal is unknown; the read is repeated."""
    harness.append("n2", 1, (1, 0))

    def lose_connection(node: Node, _message: Message, *, bulk: bool = False) -> bool:
        dispatcher.on_disconnected(node)
        return False

    harness.transport.send = lose_connection  # type: ignore[method-assign]
    written = RaftFuture()
    read = RaftFuture()
    dispatcher.propose(b"x", written, 5.0)
    assert isinstance(written.result(0), Unknown)
    dispatcher.read_index(read, 5.0)
    assert not read.done()
    dispatcher.close()
    assert isinstance(read.result(0), NotCommitted)


def test_proposals_wait_during_a_leadership_transfer(
    harness: CoreHarness, dispatcher: RequestDispatcher
) -> None:
    _lead(harness)
    log = harness.core.engine.log
    assert harness.core.leadership.transfer()
    harness.transport.take()
    request = {"type": "propose", "command": b"theirs", "number": 1}
    dispatcher.propose(b"ours", RaftFuture(), 5.0)
    dispatcher.on_request(harness.peers["n2"], request)
    dispatcher.run()
    assert log[2:] == []
    assert [reply["index"] for _, reply in harness.transport.take()] == [None]
    harness.clock.now_s += ELECTION_TIMEOUT_S
    dispatcher.run()
    dispatcher.on_request(harness.peers["n2"], request)
    assert [command for command, _, _ in log[2:]] == [b"\0ours", b"\0theirs"]


def test_leader_says_that_it_is_busy(
    harness: CoreHarness, dispatcher: RequestDispatcher, monkeypatch: pytest.MonkeyPatch
) -> None:
    _lead(harness)
    monkeypatch.setattr("raft.consensus.leadership.UNCOMMITTED_BYTES_MAX", 0)
    monkeypatch.setattr("raft.consensus.request_dispatcher.READS_MAX", 0)
    dispatcher.on_request(harness.peers["n2"], {"type": "propose", "command": b"x", "number": 1})
    dispatcher.on_request(harness.peers["n2"], {"type": "read_index", "number": 2})
    assert [(reply["index"], reply.get("busy")) for _, reply in harness.transport.take()] == [(None, True)] * 2


@pytest.mark.parametrize("reply_type", ["proposed", "read_index_reply"])
@pytest.mark.parametrize(("members", "reason"), [({"busy": True}, "busy"), ({}, "no-leader")])
def test_follower_tells_a_busy_leader_from_none(
    harness: CoreHarness, dispatcher: RequestDispatcher, reply_type: str, members: Message, reason: str
) -> None:
    harness.append("n2", 1, (1, 0))
    future = RaftFuture()
    if reply_type == "proposed":
        dispatcher.propose(b"x", future, 5.0)
    else:
        dispatcher.read_index(future, 5.0)
    ((_, request),) = harness.transport.take()
    harness.clock.now_s += 5.0
    reply = {"type": reply_type, "number": request["number"], "index": None, "term": 1}
    dispatcher.on_request(harness.peers["n2"], reply | members)
    dispatcher.run()
    outcome = future.result(0)
    assert isinstance(outcome, NotCommitted)
    assert outcome.reason == reason


PROPOSAL: Message = {"type": "propose", "number": 1, "command": b"x"}
REMOVAL: Message = {"type": "change", "number": 1, "change": encode_change(MembershipChange("remove", "n3"))}


@pytest.mark.parametrize("message", [PROPOSAL, REMOVAL], ids=["proposal", "removal"])
@pytest.mark.parametrize("obstacle", ["", "follows", "stops", "sent by a replica"])
def test_only_a_running_leader_appends_and_only_for_voters(
    harness: CoreHarness, dispatcher: RequestDispatcher, message: Message, obstacle: str
) -> None:
    _lead(harness)
    if obstacle == "follows":
        harness.append("n2", 2, (2, 1))
    dispatcher.is_stopping = obstacle == "stops"
    sender = Node("n4", role="replica") if obstacle == "sent by a replica" else harness.peers["n2"]
    dispatcher.on_request(sender, message)
    assert harness.core.engine.last_index == (2 if obstacle else 3)


def test_leader_applies_its_size_limit_to_forwarded_proposals(
    harness: CoreHarness, dispatcher: RequestDispatcher
) -> None:
    _lead(harness)
    command = bytes(RaftSettings("n1", {}, "", "test", None, None).proposal_bytes_max + 1)
    dispatcher.on_request(harness.peers["n2"], PROPOSAL | {"command": command})
    assert harness.core.engine.last_index == 2


@pytest.mark.parametrize(
    ("obstacle", "reason"), [("stops", "stopped"), ("disk", "stopped"), ("backlog", "busy")]
)
def test_own_proposal_is_refused_at_once(
    harness: CoreHarness,
    dispatcher: RequestDispatcher,
    monkeypatch: pytest.MonkeyPatch,
    obstacle: str,
    reason: str,
) -> None:
    _lead(harness)
    dispatcher.is_stopping = obstacle == "stops"
    if obstacle == "disk":
        harness.core.halt_for_disk("the disk is full")
    if obstacle == "backlog":
        monkeypatch.setattr("raft.consensus.leadership.UNCOMMITTED_BYTES_MAX", 0)
    future = RaftFuture()
    dispatcher.propose(b"x", future, 5.0)
    outcome = future.result(0)
    assert isinstance(outcome, NotCommitted)
    assert outcome.reason == reason


def test_new_node_forwards_a_proposal_before_its_log_lists_it(
    harness: CoreHarness, dispatcher: RequestDispatcher
) -> None:
    harness.append("n2", 1, (1, 0), (membership_of(n2="voter", n3="voter"), 2, 1))
    dispatcher.propose(b"x", RaftFuture(), 5.0)
    assert [(name, message["type"]) for name, message in harness.transport.take()] == [("n2", "propose")]


def test_change_of_members_waits_for_the_first_commit(
    harness: CoreHarness, dispatcher: RequestDispatcher
) -> None:
    harness.win_election()
    dispatcher.change_members(MembershipChange("remove", "n3"), RaftFuture(), 5.0)
    harness.acknowledge("n2", 2)
    harness.tick(0.1)
    dispatcher.run()
    assert harness.core.members.log.current.voters == ("n1", "n2")


def test_new_leader_serves_no_read_before_its_first_commit(
    harness: CoreHarness, dispatcher: RequestDispatcher
) -> None:
    """Its commit index may miss a write that the former leader has confirmed (Raft §8)."""
    harness.win_election()
    dispatcher.on_request(harness.peers["n2"], {"type": "read_index", "number": 1})
    assert harness.transport.take() == [("n2", {"type": "read_index_reply", "number": 1, "index": None})]


def test_read_of_a_deposed_leader_is_repeated_at_its_successor(
    harness: CoreHarness, dispatcher: RequestDispatcher
) -> None:
    """The successor has confirmed entry 3, which the read must see."""
    _lead(harness)
    future = RaftFuture()
    dispatcher.read_index(future, 5.0)
    harness.append("n2", 2, (2, 1), (b"\0x", 3, 2), commit=3)
    dispatcher.leader_changed()
    harness.tick(0.1)
    dispatcher.run()
    ((_, request),) = harness.transport.take()
    dispatcher.on_request(harness.peers["n2"], request | {"type": "read_index_reply", "index": 3})
    assert future.result(0) == Committed(3, None)


@pytest.mark.parametrize("reply_type", ["proposed", "read_index_reply"])
@pytest.mark.parametrize("index", [None, 9])
def test_reply_after_the_timeout_is_ignored(
    harness: CoreHarness, dispatcher: RequestDispatcher, reply_type: str, index: int | None
) -> None:
    dispatcher.on_request(harness.peers["n2"], {"type": reply_type, "number": 1, "index": index, "term": 1})
    assert not dispatcher.has_waiting
