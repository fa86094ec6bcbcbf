"""Tasks of the leader."""

import asyncio
from dataclasses import replace
from unittest.mock import Mock

import msgspec
import pytest
import structlog.testing
from immutables import Map

from node.cluster.leader_tasks import LeaderTasks, LeaderTaskSettings
from node.state.model.command import (
    CastVotes,
    ClearVotes,
    Command,
    HealthVote,
    Member,
    PutZone,
    Seed,
    SetFormat,
    StageImport,
    StartRestore,
)
from node.state.model.command_types import SetMaintenance
from node.state.node_tags import NodeTags
from node.state.state import Accepted, FormerRecords
from node.state.texts.events import event_text
from node.zone.name import from_text
from raft.consensus.clocks import ClockStatus
from raft.consensus.halt import Halt
from raft.proposal import Committed, NotCommitted, Outcome
from raft.status import RaftStatus
from tests.support.cluster.fake_log import LEADER, PEER, SEED, Clock, FakeLog
from tests.support.state.machine import SETTINGS, WWW, service


@pytest.fixture(name="clock")
def _clock() -> Clock:
    return Clock()


def leader_tasks(log: FakeLog, clock: Clock) -> LeaderTasks:
    return LeaderTasks(log, lambda: SEED, LeaderTaskSettings(vote_lease_s=7.0), monotonic_s=clock)


def test_leader_seeds_empty_cluster_once(clock: Clock) -> None:
    log = FakeLog(LEADER)
    tasks = leader_tasks(log, clock)
    asyncio.run(tasks.run_once())
    asyncio.run(tasks.run_once())
    assert log.proposed == (SEED,)


def test_only_leader_with_quorum_does_tasks(clock: Clock) -> None:
    for role in (replace(LEADER, role="follower"), replace(LEADER, has_quorum=False)):
        log = FakeLog(role)
        asyncio.run(leader_tasks(log, clock).run_once())
        assert log.proposed == ()


def test_votes_of_unreachable_node_are_cleared_after_lease(clock: Clock) -> None:
    """A new leader waits for a whole lease first."""
    silent = replace(LEADER, peers=(replace(PEER, last_contact_s=60.0), replace(PEER, name="ns3")))
    log = FakeLog(silent)
    asyncio.run(log.propose(SEED))
    for node in ("ns1", "ns2", "ns3"):
        asyncio.run(log.propose(CastVotes(node, (HealthVote(WWW, "192.0.2.1", False),))))
    before = log.proposed
    tasks = leader_tasks(log, clock)
    asyncio.run(tasks.run_once())
    assert log.proposed == before
    clock.now_s += 7.0
    asyncio.run(tasks.run_once())
    asyncio.run(tasks.run_once())
    assert log.proposed == (*before, ClearVotes("ns2"))


def test_votes_are_not_searched_while_no_node_is_lost(clock: Clock, monkeypatch: pytest.MonkeyPatch) -> None:
    log = FakeLog(replace(LEADER, peers=(PEER, replace(PEER, name="ns3"))))
    asyncio.run(log.propose(SEED))
    tasks = leader_tasks(log, clock)
    asyncio.run(tasks.run_once())
    searching = Mock(return_value=[])
    monkeypatch.setattr("node.cluster.leader_tasks._nodes_with_votes", searching)
    clock.now_s += 7.0
    asyncio.run(tasks.run_once())
    searching.assert_not_called()


def test_halted_node_loses_its_votes_at_once_from_format_2(clock: Clock) -> None:
    """Even a new leader knows of a halt, as when the former leader's disk is full."""
    halted = replace(PEER, halt=Halt(1, "the disk is full"))
    log = FakeLog(replace(LEADER, peers=(halted, replace(PEER, name="ns3"))))
    for command in (SEED, CastVotes("ns2", (HealthVote(WWW, "192.0.2.1", True),))):
        asyncio.run(log.propose(command))
    tasks = leader_tasks(log, clock)
    asyncio.run(tasks.run_once())
    assert ClearVotes("ns2") not in log.proposed

    asyncio.run(log.propose(SetFormat(2)))
    asyncio.run(tasks.run_once())
    texts = [event_text(event) for event in log.state.events.values() if event.kind == "node.votes_cleared"]
    assert texts == ["ns2 has halted, so its votes on 1 service no longer count"]


def test_endless_schedule_does_not_keep_the_votes_of_an_unreachable_node(clock: Clock) -> None:
    class BusyLog(FakeLog):
        async def propose(self, command: Command, *, actor: str = "", reason: str = "") -> Outcome:
            assert len(self.proposed) < 100
            await super().propose(command)
            self.state = msgspec.structs.replace(self.state, stale_publishers=Map({WWW: self.state.index}))
            clock.now_s += 1
            return Committed(self.state.index, Accepted(self.state.index, changed=True))

    log = BusyLog(replace(LEADER, peers=(replace(PEER, last_contact_s=60.0), replace(PEER, name="ns3"))))
    for command in (SEED, CastVotes("ns2", (HealthVote(WWW, "192.0.2.1", False),))):
        asyncio.run(log.propose(command))
    tasks = leader_tasks(log, clock)
    for _ in range(5):
        asyncio.run(tasks.run_once())
    assert ClearVotes("ns2") in log.proposed


def test_refused_seed_is_repeated_after_state_change(clock: Clock) -> None:
    log = FakeLog(LEADER)
    bad = Seed((Member("ns1"),), (), (msgspec.structs.replace(service("192.0.2.1"), ttl=0),))
    tasks = LeaderTasks(log, lambda: bad, LeaderTaskSettings(), monotonic_s=clock)
    for _ in range(3):
        asyncio.run(tasks.run_once())
    assert list(log.proposed) == [bad]
    asyncio.run(log.propose(SetFormat(1)))
    asyncio.run(tasks.run_once())
    assert list(log.proposed) == [bad, SetFormat(1), bad]


def test_too_large_seed_is_logged_once(clock: Clock) -> None:
    proposals = []

    class RefusingLog(FakeLog):
        async def propose(self, command: Command, *, actor: str = "", reason: str = "") -> Outcome:
            proposals.append(command)
            return NotCommitted("too-large", "5000000 bytes are more than the 4194304 allowed")

    tasks = leader_tasks(RefusingLog(LEADER), clock)
    with structlog.testing.capture_logs() as lines:
        asyncio.run(tasks.run_once())
        asyncio.run(tasks.run_once())
    assert proposals == [SEED]
    assert [line["event"] for line in lines] == ["seed.refused"]


def test_no_seed_during_restore(clock: Clock) -> None:
    waiting = replace(PEER, tags=NodeTags(restore_format=1).encode())
    with_backup = FakeLog(replace(LEADER, peers=(waiting,)))
    restoring = FakeLog(LEADER)
    asyncio.run(restoring.propose(StartRestore("f11e", SEED.members, 1, 1)))
    for log in (with_backup, restoring):
        asyncio.run(leader_tasks(log, clock).run_once())
        assert SEED not in log.proposed
    own = FakeLog(LEADER)
    asyncio.run(LeaderTasks(own, lambda: SEED, LeaderTaskSettings(), own=NodeTags(restore_format=1)).run_once())
    assert own.proposed == ()


def test_seed_waits_for_missing_nodes(clock: Clock) -> None:
    """One of them may have a backup."""
    log = FakeLog(replace(LEADER, peers=(PEER, replace(PEER, name="ns3", connected=False))))
    tasks = leader_tasks(log, clock)
    asyncio.run(tasks.run_once())
    assert log.proposed == ()
    clock.now_s += LeaderTaskSettings().seed_delay_s
    asyncio.run(tasks.run_once())
    assert log.proposed == (SEED,)


def test_abandoned_import_is_deleted(clock: Clock) -> None:
    log = FakeLog(LEADER)
    asyncio.run(log.propose(SEED))
    zone = PutZone(from_text("example.org"), SETTINGS)
    asyncio.run(log.propose(zone))
    asyncio.run(log.propose(StageImport("i", zone.zone, 0, ())))
    tasks = leader_tasks(log, clock)
    asyncio.run(tasks.run_once())
    clock.now_s += 50
    asyncio.run(log.propose(StageImport("i", zone.zone, 1, ())))
    asyncio.run(tasks.run_once())
    clock.now_s += 50
    asyncio.run(tasks.run_once())
    assert len(log.state.imports) == 1
    clock.now_s += 20
    asyncio.run(tasks.run_once())
    assert len(log.state.imports) == 0


def test_former_records_go_only_by_the_agreed_time(clock: Clock) -> None:
    log = FakeLog(replace(LEADER, clock=ClockStatus(is_agreed=False, is_disputed=True)))
    asyncio.run(log.propose(SEED))
    ended = Map({WWW: FormerRecords(until_ms=1)})
    log.state = msgspec.structs.replace(log.state, former_records=ended)
    tasks = leader_tasks(log, clock)
    clock.now_s += 60
    asyncio.run(tasks.run_once())
    assert log.state.former_records == ended
    log.role = LEADER
    asyncio.run(tasks.run_once())
    assert not log.state.former_records


def test_nothing_ends_without_an_agreed_time(clock: Clock) -> None:
    log = FakeLog(replace(LEADER, clock=ClockStatus(is_agreed=False, is_disputed=True)))
    asyncio.run(log.propose(SEED))
    asyncio.run(log.propose(SetMaintenance(WWW, True, until_ms=1)))
    asyncio.run(leader_tasks(log, clock).run_once())
    assert log.state.services[WWW].maintenance is not None
    log.role = LEADER
    asyncio.run(leader_tasks(log, clock).run_once())
    assert log.state.services[WWW].maintenance is None


@pytest.mark.parametrize("later", [LEADER, replace(LEADER, role="follower", peers=())])
def test_votes_stay_if_the_status_changes_during_a_proposal(clock: Clock, later: RaftStatus) -> None:
    """The silent node comes back, or another one leads."""

    class SlowLog(FakeLog):
        async def propose(self, command: Command, *, actor: str = "", reason: str = "") -> Outcome:
            if command == ClearVotes("ns2"):
                self.role = replace(later, peers=tuple(replace(PEER, name="ns3") for _ in later.peers))
            return await super().propose(command)

    log = SlowLog(
        replace(LEADER, peers=tuple(replace(PEER, name=name, last_contact_s=60.0) for name in ("ns2", "ns3")))
    )
    asyncio.run(log.propose(SEED))
    for node in ("ns2", "ns3"):
        asyncio.run(log.propose(CastVotes(node, (HealthVote(WWW, "192.0.2.1", False),))))
    tasks = leader_tasks(log, clock)
    asyncio.run(tasks.run_once())
    clock.now_s += 7.0
    asyncio.run(tasks.run_once())
    assert [command for command in log.proposed if isinstance(command, ClearVotes)] == [ClearVotes("ns2")]
