"""Results of proposals, their deadlines and limits."""

import threading
from collections.abc import Callable, Iterator

import pytest
import structlog

from raft.future import _CLEAN_UP_FROM, RaftFuture, RequestDeadlines, RequestLimit
from raft.node import PROPOSED_BYTES_MAX
from raft.proposal import Committed, NotCommitted, Outcome, Unknown
from tests.raft.nodes import RecordingStateMachine, running_node, single_node_settings
from tests.sim.clock import VirtualLoop

LATE = Unknown("late")
STOPPED = NotCommitted("stopped", "the end")


class VirtualTime:
    """A loop of virtual time."""

    def __init__(self) -> None:
        self.now_s = 0.0
        self.loop = VirtualLoop(lambda: self.now_s, lambda: 0.0)

    def turn(self, now_s: float) -> None:
        self.now_s = now_s
        self.loop.turn()


@pytest.fixture(name="time")
def _time() -> Iterator[VirtualTime]:
    time = VirtualTime()
    yield time
    time.loop.close()


def test_first_result_counts() -> None:
    pending = RaftFuture()
    results = list[Outcome]()
    pending.add_done_callback(lambda done: results.append(done.result()))
    assert not pending.done()
    pending.set_result(Committed(1, None))
    pending.set_result(LATE)
    pending.add_done_callback(lambda done: results.append(done.result()))
    assert results == [Committed(1, None)] * 2
    assert pending.done()


def test_failing_callback_is_logged() -> None:
    pending = RaftFuture()
    results = list[Outcome]()
    with structlog.testing.capture_logs() as lines:
        pending.add_done_callback(lambda _: 1 / 0)
        pending.add_done_callback(lambda done: results.append(done.result()))
        pending.set_result(LATE)
        pending.add_done_callback(lambda _: 1 / 0)
    assert results == [LATE]
    assert [line["event"] for line in lines] == ["outcome.callback_failed"] * 2


def test_result_from_another_thread() -> None:
    pending = RaftFuture()
    with pytest.raises(TimeoutError):
        pending.result(0)
    threading.Timer(0.01, pending.set_result, [LATE]).start()
    assert pending.result(10) == LATE


def test_callback_added_during_set_result_is_called_once() -> None:
    pending = RaftFuture()
    calls = list[RaftFuture]()
    settling = threading.Thread(target=pending.set_result, args=(LATE,))

    class Interrupted(list[Callable[[RaftFuture], object]]):
        def append(self, callback: Callable[[RaftFuture], object]) -> None:
            settling.start()
            settling.join(0.1)  # it ends this early only if no lock holds it back
            super().append(callback)

    pending._callbacks = Interrupted()
    pending.add_done_callback(calls.append)
    settling.join()
    assert calls == [pending]


def test_deadlines_in_any_order(time: VirtualTime) -> None:
    deadlines = RequestDeadlines(time.loop)
    waiting = [RaftFuture() for _ in range(4)]
    for pending, timeout_s in zip(waiting, (3.0, 1.0, 2.0, 2.0), strict=True):
        deadlines.add(pending, timeout_s, LATE, STOPPED)
    for now_s, expected in ((0.9, []), (1.0, [1]), (1.9, [1]), (2.0, [1, 2, 3]), (3.5, [0, 1, 2, 3])):
        time.turn(now_s)
        assert [number for number, pending in enumerate(waiting) if pending.done()] == expected
    assert {pending.result() for pending in waiting} == {LATE}


def test_deadline_does_not_replace_a_result(time: VirtualTime) -> None:
    deadlines = RequestDeadlines(time.loop)
    first = RaftFuture()
    second = RaftFuture()
    deadlines.add(first, 1.0, LATE, STOPPED)
    deadlines.add(second, 2.0, LATE, STOPPED)
    first.set_result(Committed(7, None))
    time.turn(1.5)
    assert not second.done()
    time.turn(2.0)
    assert [Committed(7, None), LATE] == [first.result(), second.result()]
    assert time.loop.next_due() == float("inf")  # no timer is left behind


def test_finished_requests_are_removed_before_their_deadline(time: VirtualTime) -> None:
    deadlines = RequestDeadlines(time.loop)
    waiting = RaftFuture()
    deadlines.add(waiting, 3_600.0, LATE, STOPPED)
    for _ in range(10 * _CLEAN_UP_FROM):
        pending = RaftFuture()
        deadlines.add(pending, 5_000.0, LATE, STOPPED)
        pending.set_result(Committed(1, None))
        assert len(deadlines._due) <= _CLEAN_UP_FROM
    time.turn(3_600.0)
    assert waiting.result() == LATE


def test_callback_may_add_a_deadline(time: VirtualTime) -> None:
    deadlines = RequestDeadlines(time.loop)
    first = RaftFuture()
    second = RaftFuture()
    first.add_done_callback(lambda _: deadlines.add(second, 0.0, LATE, STOPPED))
    deadlines.add(first, 1.0, LATE, STOPPED)
    time.turn(1.0)
    time.turn(1.0)
    assert second.done()


def test_number_of_requests_is_limited() -> None:
    limit = RequestLimit(2, 100)
    first = RaftFuture()
    second = RaftFuture()
    third = RaftFuture()
    assert limit.enter(first, 0) is None
    assert limit.enter(second, 0) is None
    refused = limit.enter(third, 0)
    assert isinstance(refused, NotCommitted)
    assert refused.reason == "busy"
    first.set_result(Committed(1, None))
    assert limit.enter(third, 0) is None


def test_request_bytes_are_limited_but_one_command_is_always_accepted() -> None:
    limit = RequestLimit(9, 100)
    first = RaftFuture()
    assert limit.enter(first, 101) is None
    assert limit.enter(RaftFuture(), 1) is not None
    first.set_result(Committed(1, None))
    assert limit.enter(RaftFuture(), 60) is None
    assert limit.enter(RaftFuture(), 41) is not None
    assert limit.enter(RaftFuture(), 40) is None


def test_proposals_are_refused_while_apply_blocks() -> None:
    resume = threading.Event()
    is_blocked = threading.Event()

    class Slow(RecordingStateMachine):
        def apply(self, index: int, command: bytes) -> object:
            is_blocked.set()
            resume.wait(10)
            return super().apply(index, command)

    with running_node(single_node_settings(), Slow()) as replica:
        command = bytes(4 * 1024 * 1024)
        futures = [replica.propose(command, 20)]
        assert is_blocked.wait(10)
        count = PROPOSED_BYTES_MAX // len(command)
        futures += [replica.propose(command, 20) for _ in range(count + 3)]
        refused = [each.result(0) for each in futures if each.done()]
        assert len(refused) == 4
        assert all(isinstance(each, NotCommitted) and each.reason == "busy" for each in refused)
        resume.set()
        taken = [each.result(20) for each in futures if each.result(20) not in refused]
        assert len(taken) == count
        assert all(isinstance(each, Committed) for each in taken)
        assert isinstance(replica.read_index().result(10), Committed)
