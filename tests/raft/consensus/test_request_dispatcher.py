"""Limits and lost connections of forwarded requests."""

import asyncio
from collections.abc import Iterator

import pytest

from raft.consensus.membership_changes import MembershipChanges
from raft.consensus.pysyncobj_adapter import Message, Node
from raft.consensus.request_dispatcher import READS_MAX, RequestDispatcher
from raft.consensus.timeouts import ELECTION_TIMEOUT_S
from raft.future import RaftFuture
from raft.proposal import NotCommitted, Unknown
from raft.settings import RaftSettings
from tests.raft.single_core import Clock, CoreHarness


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
