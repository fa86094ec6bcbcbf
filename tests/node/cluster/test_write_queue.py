"""However a limited client sends its writes, a vote finds little of its work ahead of it in the log."""

import asyncio
from collections.abc import Callable
from functools import partial

import pytest

from node.cluster import proposer, write_queue
from node.cluster.cluster import Machine
from node.cluster.proposer import QUEUE_FULL, Proposer
from node.cluster.write_queue import ClientWriteQueue
from node.state import snapshot
from node.state.apply.long_entries import CLIENTS_MAX
from node.state.machine import apply, apply_entry
from node.state.model.command import BatchCommand, ChangeZone, Entry, StageImport, decode, encode
from node.state.model.command_types import AddRdatas, PutRRset
from node.state.state import Accepted, Refused
from node.zone.budget import CHECKPOINT_STEPS, Budget, charge, try_charge
from raft.proposal import Committed, Outcome, Unknown
from tests.support.state.machine import ZONE, rrset, seeded


def cheap(number: int, actor: str = "shop") -> Entry:
    command = ChangeZone(ZONE, (PutRRset(rrset(f"n{number}", "A", "192.0.2.1")),))
    return Entry(command, 1, actor, has_small_budget=True)


def expensive(number: int, actor: str = "shop") -> Entry:
    """Return a short entry that changes a large RRset."""
    command = ChangeZone(ZONE, (AddRdatas(rrset("full", "MX", f"{number} new")),))
    return Entry(command, 1, actor, has_small_budget=True)


class SharedLog:
    """The log of three nodes. Each round commits all that they have proposed, as a vote would wait for it."""

    def __init__(self) -> None:
        cluster = seeded()
        cluster.do(
            ChangeZone(ZONE, (PutRRset(rrset("full", "MX", *(f"{number} mx" for number in range(900)))),))
        )
        self.state = cluster.state
        self.queues = [ClientWriteQueue(lambda: self.state) for _ in range(3)]
        self.rounds: list[list[Entry]] = []
        """The entries of each round that changed the zone."""
        self.lose_outcome: Callable[[Entry], bool] = lambda _: False
        self._pending: list[tuple[bytes, asyncio.Future[Outcome]]] = []

    def run(self, entries: list[Entry], node_count: int = 3) -> list[Outcome]:
        proposers = [Proposer(self._propose, lambda: self.state.index, queue) for queue in self.queues]

        async def write_all() -> list[Outcome]:
            writes = asyncio.gather(
                *(proposers[number % node_count].propose(entry, 60) for number, entry in enumerate(entries))
            )
            while not writes.done():
                for _ in range(20):
                    await asyncio.sleep(0)
                self._commit_round()
            return await writes

        return asyncio.run(write_all())

    async def _propose(self, data: bytes, _timeout_s: float) -> Outcome:
        waiter: asyncio.Future[Outcome] = asyncio.get_running_loop().create_future()
        self._pending.append((data, waiter))
        return await waiter

    def _commit_round(self) -> None:
        pending = self._pending
        self._pending = []
        effective = []
        for data, waiter in pending:
            applied = apply(self.state, self.state.index + 1, data)
            self.state = applied.state
            if applied.changed.zones:
                effective.append(decode(data))
            is_lost = self.lose_outcome(decode(data))
            waiter.set_result(Unknown("lost") if is_lost else Committed(self.state.index, applied.result))
        if effective:
            self.rounds.append(effective)


@pytest.fixture(name="log")
def _log(monkeypatch: pytest.MonkeyPatch) -> SharedLog:
    monkeypatch.setattr(write_queue, "WAIT_S_MAX", 60.0)
    return SharedLog()


def has_changed(outcome: Outcome) -> bool:
    return isinstance(outcome, Committed) and isinstance(outcome.result, Accepted) and outcome.result.changed


def test_cheap_writes_are_committed_together(log: SharedLog) -> None:
    assert all(map(has_changed, log.run([cheap(number) for number in range(20)], node_count=1)))
    assert list(map(len, log.rounds)) == [16, 4]


def test_a_client_has_one_expensive_write_in_the_whole_cluster(log: SharedLog) -> None:
    entries = [expensive(number, f"alice/token{number}") for number in range(6)]
    assert all(map(has_changed, log.run(entries)))
    assert list(map(len, log.rounds)) == [1] * 6


def test_clients_take_turns_on_a_node(log: SharedLog) -> None:
    log.run([expensive(0), expensive(1), expensive(2), expensive(3, "blog")], node_count=1)
    assert [entry.actor for (entry,) in log.rounds] == ["shop", "blog", "shop", "shop"]


def test_a_write_whose_outcomes_are_lost_has_one_effect(log: SharedLog) -> None:
    losses = iter((True, False, True, False))  # the quick entry twice, then the long one twice
    log.lose_outcome = lambda _: next(losses)
    assert all(map(has_changed, log.run([expensive(0)])))
    assert len(log.rounds) == 1
    assert list(losses) == []


def test_a_client_rests_after_a_long_entry_of_another_node(
    log: SharedLog, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(write_queue, "processor_share", lambda *_: 1e-9)
    machine = Machine(lambda _: None)
    machine.state, log.queues[0] = log.state, machine.write_queue
    machine.apply(log.state.index + 1, encode(Entry(expensive(0).command, 1, "shop", long_after_index=0)))
    resting, *others = log.run([expensive(1), cheap(2), expensive(3, "blog")], node_count=1)
    assert resting is QUEUE_FULL
    assert all(map(has_changed, others))


def test_a_postponed_entry_changes_nothing(log: SharedLog) -> None:
    applied = apply_entry(log.state, 9, Entry(expensive(0).command, 1, is_quick=True))
    assert isinstance(applied.result, Refused)
    assert applied.result.code == "postponed"
    assert snapshot.digest(log.state) == snapshot.digest(applied.state)


def test_only_the_newest_clients_are_remembered() -> None:
    state = seeded().state
    clients = [f"client{number}" for number in range(CLIENTS_MAX + 1)]
    for client in clients:
        state = apply_entry(
            state, state.index + 1, Entry(ChangeZone(ZONE, ()), 1, client, long_after_index=0)
        ).state
    assert set(clients[1:]) == set(state.long_entries)


def test_a_dry_run_pauses(log: SharedLog) -> None:
    pauses: list[None] = []
    applied = apply_entry(log.state, 9, expensive(0), pause=partial(pauses.append, None))
    assert pauses
    assert applied.steps == apply_entry(log.state, 9, expensive(0)).steps


@pytest.mark.parametrize("count_steps", [charge, try_charge])
def test_optional_work_in_an_inner_budget_reaches_the_checkpoint(count_steps: Callable[[int], object]) -> None:
    calls: list[None] = []
    with Budget(10**6, checkpoint=partial(calls.append, None)), Budget(10**6, is_enforced=False):
        count_steps(CHECKPOINT_STEPS)
        assert not calls
        count_steps(1)
    assert len(calls) == 1


def test_the_time_of_an_entry_is_that_of_its_turn(log: SharedLog, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(proposer, "_now_s", lambda: len(log.rounds))
    log.run([expensive(number) for number in range(3)], node_count=1)
    assert [entry.at_ms for (entry,) in log.rounds] == [1, 1_001, 2_001]


def test_parts_in_a_batch_wait_as_long_as_an_import(log: SharedLog, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(write_queue, "WAIT_S_MAX", -1.0)
    changes = tuple(PutRRset(rrset(f"n{number}", "A", "192.0.2.1")) for number in range(200))
    batch = BatchCommand((StageImport("id", ZONE, 0, changes, None, None),))
    log.run([Entry(batch, 1, "shop", has_small_budget=True)])
    assert "id" in log.state.imports
