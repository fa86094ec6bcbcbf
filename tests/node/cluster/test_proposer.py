"""Retries of proposals: each is applied once, and its outcome is correct."""

import asyncio

import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.cluster.proposer import LEADERLESS_S, Proposer, RetryPolicy
from node.cluster.write_queue import ClientWriteQueue
from node.state.apply import deduplication
from node.state.machine import apply
from node.state.model.command import (
    CastVotes,
    ChangeZone,
    ClearVotes,
    Command,
    Entry,
    RequestId,
    decode,
    encode,
)
from node.state.model.command_types import PutRRset, ReportPush
from node.state.state import Accepted, State
from raft.proposal import Committed, NotCommitted, Outcome, Unknown
from tests.support.probe.virtual_time import run_virtually
from tests.support.state.machine import ZONE, rrset, seeded

NO_LEADER = NotCommitted("no-leader", "no leader is known")
LOST = Unknown("the leader went")


def put(address: str = "192.0.2.1") -> Command:
    return ChangeZone(ZONE, (PutRRset(rrset("a", "A", address)),))


class FakeReplica:
    """A log that follows a script for each proposal."""

    def __init__(self, *script: tuple[str, Outcome | None]) -> None:
        """Take one pair of delivery and outcome for each proposal.

        The delivery is ``now``, ``late`` (applied only by ``arrive``) or ``never``. The outcome is reported to
        the proposer; None reports what really happened.
        """
        self.state: State = seeded().state
        self.script = list(script)
        self.attempts: list[Entry] = []
        self.late: list[bytes] = []

    async def propose(self, data: bytes, timeout_s: float) -> Outcome:
        assert timeout_s > 0
        self.attempts.append(decode(data))
        delivery, outcome_ = self.script.pop(0) if self.script else ("now", None)
        actual = self.apply(data) if delivery == "now" else NO_LEADER
        if delivery == "late":
            self.late.append(data)
        return outcome_ or actual

    def apply(self, data: bytes) -> Committed:
        applied = apply(self.state, self.state.index + 1, data)
        self.state = applied.state
        return Committed(self.state.index, applied.result)

    def commit_late(self) -> list[object]:
        results = [self.apply(data).result for data in self.late]
        self.late.clear()
        return results


def propose_all(
    replica: FakeReplica, *commands: Command, timeout_s: float = 5.0, request_id: RequestId | None = None
) -> list[Outcome]:
    """Propose these commands concurrently, in virtual time."""
    proposer = Proposer(replica.propose, lambda: replica.state.index, ClientWriteQueue(State))

    async def main() -> list[Outcome]:
        each = (proposer.propose(Entry(command, 1, request_id=request_id), timeout_s) for command in commands)
        return list(await asyncio.gather(*each))

    return run_virtually(main)


def serial(state: State) -> int:
    return state.zones[ZONE].serial


def test_lost_outcome_is_resolved_by_retry() -> None:
    replica = FakeReplica(("now", LOST), ("now", LOST))
    before = replica.state
    (outcome,) = propose_all(replica, put())
    assert isinstance(outcome, Committed)
    assert outcome.result == Accepted(before.index + 1, True, serial(before) + 1)
    assert outcome.index == before.index + 1
    assert len(replica.attempts) == 3
    assert serial(replica.state) == serial(before) + 1
    assert len({each.request_id for each in replica.attempts}) == 1


def test_write_during_change_of_leader() -> None:
    replica = FakeReplica(("never", NO_LEADER), ("never", NO_LEADER))
    (outcome,) = propose_all(replica, put())
    assert isinstance(outcome, Committed)
    assert len(replica.attempts) == 3


def test_late_first_attempt_changes_nothing() -> None:
    replica = FakeReplica(("late", LOST))
    (outcome,) = propose_all(replica, put())
    assert isinstance(outcome, Committed)
    state = replica.state
    assert [outcome.result] == replica.commit_late()
    assert serial(state) == serial(replica.state)


def test_unknown_outcome_never_becomes_not_committed() -> None:
    """The first attempt may still be committed."""
    replica = FakeReplica(("late", LOST), *[("never", NO_LEADER)] * 100)
    (outcome,) = propose_all(replica, put(), timeout_s=2.0)
    assert outcome == LOST
    assert 2 <= len(replica.attempts) <= 50
    (late,) = replica.commit_late()
    assert isinstance(late, Accepted)


@pytest.mark.parametrize("reason", ["stopped", "too-large"])
def test_unknown_outcome_when_node_stops(reason: str) -> None:
    outcome_ = NotCommitted(reason, "")  # type: ignore[arg-type]
    assert propose_all(FakeReplica(("late", LOST), ("never", outcome_)), put()) == [LOST]
    assert propose_all(FakeReplica(("never", outcome_)), put()) == [outcome_]


@pytest.mark.parametrize("first_outcome", [NO_LEADER, LOST])
def test_no_try_begins_after_the_deadline(first_outcome: Outcome, monkeypatch: pytest.MonkeyPatch) -> None:
    """The machine stalls during the pause between two tries."""
    sleep = asyncio.sleep
    monkeypatch.setattr(asyncio, "sleep", lambda pause_s: sleep(pause_s + 10))
    replica = FakeReplica(("never", first_outcome))
    assert propose_all(replica, put(), timeout_s=5.0) == [first_outcome]
    assert len(replica.attempts) == 1


def test_busy_log() -> None:
    """Only after an unknown outcome there is another attempt."""
    busy = NotCommitted("busy", "")
    assert propose_all(FakeReplica(("never", busy)), put()) == [busy]
    (outcome,) = propose_all(FakeReplica(("now", LOST), ("never", busy)), put())
    assert isinstance(outcome, Committed)


def test_concurrent_writes_in_any_order() -> None:
    replica = FakeReplica(*[("late", LOST)] * 4, *[("now", None)] * 4)
    commands = [ChangeZone(ZONE, (PutRRset(rrset(f"n{number}", "A", "192.0.2.1")),)) for number in range(4)]
    outcomes = propose_all(replica, *commands)
    results = [each.result for each in outcomes if isinstance(each, Committed)]
    assert [isinstance(each, Accepted) and each.changed for each in results] == [True] * 4
    assert sorted(map(str, results)) == sorted(map(str, replica.commit_late()))


def test_votes_and_reports_have_no_request_id() -> None:
    """Their proposers repeat them anyway."""
    for command in (CastVotes("ns1", ()), ClearVotes("ns1"), ReportPush("t", "ns1", 1, True)):
        replica = FakeReplica(("never", LOST))
        assert propose_all(replica, command) == [LOST]
        assert [each.request_id for each in replica.attempts] == [None]


def test_request_ids_are_unique() -> None:
    replica = FakeReplica()
    propose_all(replica, put(), put())
    propose_all(replica, put())
    request_ids = [each.request_id for each in replica.attempts if each.request_id is not None]
    assert len({(each.client, each.key) for each in request_ids}) == 3
    assert len({each.client for each in request_ids}) == 2


def test_request_id_of_client_deduplicates_between_nodes() -> None:
    replica = FakeReplica(("now", LOST))
    request_id = RequestId("ci", "key", b"asked", 0)
    assert propose_all(replica, put(), timeout_s=0.001, request_id=request_id) == [LOST]
    state = replica.state
    (outcome,) = propose_all(replica, put("192.0.2.2"), request_id=request_id)
    assert isinstance(outcome, Committed)
    assert state.index == outcome.index
    assert serial(state) == serial(replica.state)


def test_evicted_result_is_unknown(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(deduplication, "NODE_REQUESTS_MAX", 1)
    replica = FakeReplica(("now", LOST), ("now", None))

    async def propose(data: bytes, timeout_s: float) -> Outcome:
        outcome_ = await replica.propose(data, timeout_s)
        for number in (1, 2):
            other = RequestId("other", 2 * len(replica.attempts) + number, b"", replica.state.index)
            replica.apply(encode(Entry(put(f"192.0.2.10{number}"), 1, request_id=other)))
        return outcome_

    proposer = Proposer(propose, lambda: replica.state.index, ClientWriteQueue(State))
    outcome = run_virtually(lambda: proposer.propose(Entry(put(), 1), 5.0))
    assert isinstance(outcome, Unknown)
    assert "no longer kept" in outcome.detail
    assert len(replica.attempts) == 2


def test_stale_first_attempt_is_repeated(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(deduplication, "NODE_REQUESTS_MAX", 1)
    replica = FakeReplica()
    for number in (1, 2):
        replica.apply(encode(Entry(put(f"192.0.2.{number}"), 1, request_id=RequestId("other", number, b"", 9))))
    indexes = iter((0, replica.state.index))
    proposer = Proposer(replica.propose, lambda: next(indexes), ClientWriteQueue(State))
    outcome = run_virtually(lambda: proposer.propose(Entry(put("192.0.2.9"), 1), 5.0))
    assert isinstance(outcome, Committed)
    assert isinstance(outcome.result, Accepted)
    assert len(replica.attempts) == 2


def test_write_without_leader_is_refused_before_timeout() -> None:
    assert RetryPolicy(5.0).outcome_after(NO_LEADER, LEADERLESS_S - 0.1) is None
    assert RetryPolicy(5.0).outcome_after(NO_LEADER, LEADERLESS_S) == NO_LEADER
    assert RetryPolicy(1.0).outcome_after(NO_LEADER, 0.9) == NO_LEADER


OUTCOMES = st.sampled_from([LOST, NO_LEADER, NotCommitted("busy", ""), NotCommitted("stopped", "")])


@given(st.lists(st.tuples(OUTCOMES, st.sampled_from(["now", "late", "never"])), max_size=12), st.booleans())
def test_outcome_is_correct(script: list[tuple[Outcome, str]], ends_well: bool) -> None:
    replica = FakeReplica()
    attempts = RetryPolicy(5.0)
    entry = Entry(put(), 1, request_id=RequestId("c", 1, b"", replica.state.index))
    before = serial(replica.state)
    final = None
    for outcome_, delivery in [*script, (LOST, "now")] if ends_well else script:
        is_applied = isinstance(outcome_, Unknown)  # else the log does not lie
        replica.script = [(delivery if is_applied else "never", outcome_)]
        outcome = asyncio.run(replica.propose(encode(entry), 1.0))
        final = attempts.outcome_after(outcome, 0.1)
        if final is not None:
            break
    if final is None:
        final = attempts.outcome_after(replica.apply(encode(entry)), 0.2)
    replica.commit_late()
    done = serial(replica.state) - before
    assert done == 1 if isinstance(final, Committed) else done <= 1
    if isinstance(final, NotCommitted):
        assert done == 0
