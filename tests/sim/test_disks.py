"""Disks that are slow, full, broken or older than they were."""

import errno
from copy import deepcopy
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest

from raft.consensus.timeouts import ELECTION_TIMEOUT_S
from raft.membership import MembershipChange
from raft.proposal import Committed, NotCommitted
from tests.sim.fault_free import NO_FAULTS, FaultFreeCluster, fault_free_cluster
from tests.sim.network import Connection, Message


def terms(cluster: FaultFreeCluster) -> set[int]:
    return {cluster.driver(name).core.engine.term for name in cluster.running()}


def set_sync_time(cluster: FaultFreeCluster, seconds: float) -> None:
    for machine in cluster.machines.values():
        machine.disk.sync_s = seconds


def wait_for_halt(cluster: FaultFreeCluster, name: str) -> str:
    cluster.wait(lambda: cluster.driver(name).status.halt is not None)
    halt = cluster.driver(name).status.halt
    assert halt is not None
    return halt.reason


def wait_until_equal(cluster: FaultFreeCluster) -> None:
    acknowledged = cluster.checker.acknowledged_index
    cluster.wait(
        lambda: all(cluster.driver(name).status.applied_index >= acknowledged for name in cluster.names)
    )
    assert {cluster.driver(name).status.halt for name in cluster.names} == {None}


@pytest.mark.parametrize("seed", range(5))
@pytest.mark.parametrize("sync_s", [0.2, 0.5, 1.0])
def test_disks_that_become_slow_cause_no_election(seed: int, sync_s: float) -> None:
    with fault_free_cluster(seed=seed) as cluster:
        cluster.run_until(cluster.now_s + 3.0)
        before = terms(cluster)
        set_sync_time(cluster, sync_s)
        for name in cluster.names * 3:
            assert isinstance(cluster.outcome(cluster.propose(name, 5.0)), Committed)
            cluster.run_until(cluster.now_s + cluster.rng.choice((0.0, 0.7, 5.0)))
        assert terms(cluster) == before
        assert [cluster.driver(name).status.sync_s for name in cluster.names] == [
            pytest.approx(sync_s, 0.05)
        ] * 3


@pytest.mark.parametrize("seed", range(5))
def test_cluster_with_slow_disks_elects_and_replaces_a_leader(seed: int) -> None:
    cluster = FaultFreeCluster(seed, 3, 1000, NO_FAULTS)
    with cluster.installed():
        set_sync_time(cluster, 0.5)
        for name in cluster.names:
            cluster.start(name)
        for _ in range(2):
            cluster.wait(lambda: cluster.leader() is not None, 15.0)
            leader = cluster.find_leader()
            cluster.write(leader, 3)
            assert max(terms(cluster)) < 6
            cluster.crash(leader, power=True)


def test_timeouts_are_short_again_after_an_idle_disk_has_become_fast() -> None:
    with fault_free_cluster() as cluster:
        leader = cluster.find_leader()
        set_sync_time(cluster, 0.5)
        cluster.write(leader, 5)
        cluster.run_until(cluster.now_s + 5.0)
        set_sync_time(cluster, 0.0)
        cluster.run_until(cluster.now_s + 20.0)
        for name in cluster.names:
            assert cluster.driver(name).status.election_timeout_s < ELECTION_TIMEOUT_S + 0.05
            assert cluster.driver(name).status.sync_s == 0.0


def test_leader_that_misses_the_end_of_a_halt_learns_it_from_the_stuck_node() -> None:
    """The leader sends nothing to a halted node, so that node soon is stuck. That must not look like a halt."""
    with fault_free_cluster() as cluster:
        leader = cluster.find_leader()
        name = cluster.followers()[0]
        disk = cluster.machines[name].disk
        disk.is_full = True
        cluster.write(leader)
        wait_for_halt(cluster, name)
        cluster.write(leader)
        send = cluster.network.send

        def lose_pings(wire: Connection, source: str, target: str, message: Message, *, bulk: bool) -> None:
            if (source, message["type"]) != (name, "ping"):
                send(wire, source, target, message, bulk=bulk)

        with patch.object(cluster.network, "send", lose_pings):
            disk.is_full = False
            cluster.wait(lambda: cluster.driver(name).status.is_stuck)
        cluster.run_until(cluster.now_s + 1.5)
        assert cluster.driver(name).status.applied_index == cluster.driver(leader).status.applied_index


@pytest.mark.parametrize("fault", ["is_full", "is_broken", "is_read_only"])
@pytest.mark.parametrize("is_leader", [True, False])
def test_node_halts_while_its_disk_fails_and_then_catches_up(fault: str, is_leader: bool) -> None:
    with fault_free_cluster(snapshot_entries=20) as cluster:
        name = cluster.find_leader() if is_leader else cluster.followers()[0]
        process = cluster.process(name)
        disk = cluster.machines[name].disk
        setattr(disk, fault, True)
        cluster.propose(name)
        assert ("Free some space" if fault == "is_full" else "Repair the disk") in wait_for_halt(cluster, name)
        refused = cluster.outcome(cluster.propose(name))
        assert isinstance(refused, NotCommitted)
        assert "halted" in refused.detail
        leader = cluster.find_leader()
        cluster.write(leader, 60)
        assert [peer.name for peer in cluster.driver(leader).status.peers if peer.halt is not None] == [name]
        assert cluster.driver(leader).status.reached_voters == 2
        setattr(disk, fault, False)
        wait_until_equal(cluster)
        assert process is cluster.process(name)
        (other,) = set(cluster.followers()) - {name}
        cluster.crash(other, power=True)
        cluster.write(name)
        cluster.crash(name, power=True)
        for stopped in (name, other):
            cluster.start(stopped)
        wait_until_equal(cluster)


def test_halted_node_does_not_vote() -> None:
    with fault_free_cluster() as cluster:
        leader = cluster.find_leader()
        full, other = cluster.followers()
        cluster.machines[full].disk.is_full = True
        cluster.write(leader)
        wait_for_halt(cluster, full)
        cluster.run_until(cluster.now_s + 0.1)
        sent = cluster.sent_by(full)
        assert isinstance(
            cluster.outcome(cluster.change(leader, MembershipChange("remove", other))), NotCommitted
        )
        cluster.crash(leader, power=True)
        cluster.run_until(cluster.now_s + 5.0)
        assert cluster.leader() is None
        assert {message["type"] for message in sent} <= {"ping", "pong", "members"}
        cluster.machines[full].disk.is_full = False
        cluster.write(cluster.find_leader())


@pytest.mark.parametrize("fault", ["is_full", "is_broken", "is_read_only"])
def test_node_starts_with_its_committed_data_while_its_disk_fails(fault: str) -> None:
    with fault_free_cluster(snapshot_entries=20) as cluster:
        leader = cluster.find_leader()
        name, _ = cluster.followers()
        cluster.write(leader, 30)
        cluster.run_until(cluster.now_s + 2.0)
        cluster.crash(name, power=True)
        setattr(cluster.machines[name].disk, fault, True)
        cluster.start(name)
        wait_for_halt(cluster, name)
        assert cluster.checker.acknowledged_index == cluster.process(name).machine.state.index
        setattr(cluster.machines[name].disk, fault, False)
        cluster.write(leader)
        wait_until_equal(cluster)


def test_single_node_goes_on_when_it_has_space_again() -> None:
    with fault_free_cluster(nodes=1) as cluster:
        cluster.machines["n1"].disk.is_full = True
        assert not isinstance(cluster.outcome(cluster.propose("n1")), Committed)
        wait_for_halt(cluster, "n1")
        cluster.machines["n1"].disk.is_full = False
        cluster.write(cluster.find_leader())


def test_leader_that_cannot_commit_has_no_quorum_and_names_the_lost_entries() -> None:
    """One follower is down. The other one has an old disk and replies, but its snapshot does not arrive."""
    with fault_free_cluster(snapshot_entries=25) as cluster:
        leader = cluster.find_leader()
        old, down = cluster.followers()
        cluster.run_until(cluster.now_s + 2.0)
        old_disk = deepcopy(cluster.machines[old].disk)
        cluster.write(leader, 60)
        cluster.run_until(cluster.now_s + 2.0)
        transport = cluster.network.transports[leader]
        send = transport.send

        def lose_snapshot(node: Any, message: Any, *, bulk: bool = False) -> bool:
            return bulk or send(node, message, bulk=bulk)

        transport.send = lose_snapshot  # type: ignore[method-assign]
        cluster.crash(old, power=True)
        cluster.machines[old].disk = old_disk
        cluster.start(old)
        cluster.run_until(cluster.now_s + 5.0)
        driver = cluster.driver(leader)
        assert driver.status.has_quorum
        assert {peer.name: peer.lost_entries for peer in driver.status.peers} == {old: 60, down: 0}
        cluster.crash(down, power=True)
        cluster.wait(lambda: driver.status.stalled_s > 0)
        assert driver.status.role == "leader"
        assert driver.status.has_quorum is False
        transport.send = send  # type: ignore[method-assign]
        cluster.wait(lambda: driver.status.has_quorum, 10.0)
        cluster.write(leader)


def stop_follower_until_it_needs_a_snapshot(cluster: FaultFreeCluster) -> str:
    leader = cluster.find_leader()
    name, _ = cluster.followers()
    cluster.run_until(cluster.now_s + 2.0)
    cluster.crash(name, power=True)
    cluster.write(leader, 30)
    cluster.wait(lambda: cluster.driver(leader).core.engine.base_index > 5)
    return name


def test_node_starts_with_a_disk_that_its_received_snapshot_has_filled(monkeypatch: pytest.MonkeyPatch) -> None:
    """The snapshot is stored, but the journal that goes with it is not."""
    with fault_free_cluster(snapshot_entries=20) as cluster:
        name = stop_follower_until_it_needs_a_snapshot(cluster)
        disk = cluster.machines[name].disk
        replace = disk.replace

        def replace_and_fill(source: Path, target: Path) -> None:
            replace(source, target)
            disk.is_full = True

        with monkeypatch.context() as patch:
            patch.setattr(disk, "replace", replace_and_fill)
            cluster.start(name)
            wait_for_halt(cluster, name)
        cluster.crash(name, power=True)
        cluster.start(name)
        assert name in cluster.running()
        wait_for_halt(cluster, name)
        assert cluster.process(name).machine.state.index >= 20
        disk.is_full = False
        wait_until_equal(cluster)
        cluster.crash(name, power=True)
        cluster.start(name)
        wait_until_equal(cluster)


def test_read_error_while_a_snapshot_is_decoded_only_halts_the_node(monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(*_arguments: object) -> bytes:
        raise OSError(errno.EIO, "Input/output error")

    with fault_free_cluster(snapshot_entries=20) as cluster:
        name = stop_follower_until_it_needs_a_snapshot(cluster)
        cluster.start(name)
        machine = cluster.process(name).machine
        prepare = machine.prepare

        def prepare_with_bad_disk(pieces: Any) -> Any:
            with monkeypatch.context() as patch:
                patch.setattr(cluster.machines[name].disk, "read", fail)
                return prepare(pieces)

        with monkeypatch.context() as patch:
            patch.setattr(machine, "prepare", prepare_with_bad_disk)
            assert "could not be read" in wait_for_halt(cluster, name)
        wait_until_equal(cluster)


def test_snapshot_can_be_sent_after_its_name_could_not_be_synced(monkeypatch: pytest.MonkeyPatch) -> None:
    """The new file has replaced the old one, and has another size."""

    def fail(_path: Path) -> None:
        raise OSError(errno.EIO, "Input/output error")

    with fault_free_cluster(snapshot_entries=20) as cluster:
        leader = cluster.find_leader()
        name = stop_follower_until_it_needs_a_snapshot(cluster)
        cluster.write(leader, 3)
        with monkeypatch.context() as patch:
            patch.setattr(cluster.machines[leader].disk, "sync_directory", fail)
            cluster.in_node(leader, cluster.driver(leader).compaction.take_snapshot)
            wait_for_halt(cluster, leader)
        cluster.wait(lambda: cluster.leader() is not None)
        if cluster.leader() != leader:
            cluster.run_until(cluster.now_s + 0.5)
            cluster.outcome(cluster.change(cluster.find_leader(), MembershipChange("lead", leader)))
            cluster.wait(lambda: cluster.leader() == leader)
        cluster.start(name)
        wait_until_equal(cluster)


def test_learner_whose_disk_fills_near_the_end_gets_no_vote(monkeypatch: pytest.MonkeyPatch) -> None:
    with fault_free_cluster(nodes=1) as cluster:
        leader = cluster.find_leader()
        disk = cluster.fresh_machine("n2", "voter").disk
        with monkeypatch.context() as patch:
            patch.setattr("raft.consensus.membership_changes.BEHIND_MAX", -1)  # it has not caught up yet
            added = cluster.change(leader, MembershipChange("add", "n2", cluster.address("n2")))
            assert isinstance(cluster.outcome(added), Committed)
            cluster.start("n2")
            cluster.wait(lambda: any(cluster.driver(leader).core.engine.match_index.values()))
            disk.is_full = True
            cluster.write(leader)
            wait_for_halt(cluster, "n2")
            cluster.run_until(cluster.now_s + 0.1)
        cluster.run_until(cluster.now_s + 5.0)
        assert "n2" not in cluster.driver(leader).core.members.log.current.voters
        cluster.write(leader)
        disk.is_full = False
        cluster.wait(lambda: cluster.checker.members()["n2"] == "voter", 60.0)


@pytest.mark.parametrize("seed", range(4))
def test_halted_learner_gets_no_vote_when_it_connects_again(monkeypatch: pytest.MonkeyPatch, seed: int) -> None:
    with fault_free_cluster(seed=seed, nodes=1) as cluster:
        leader = cluster.find_leader()
        disk = cluster.fresh_machine("n2", "voter").disk
        with monkeypatch.context() as patch:
            patch.setattr("raft.consensus.membership_changes.BEHIND_MAX", -1)  # it has not caught up yet
            added = cluster.change(leader, MembershipChange("add", "n2", cluster.address("n2")))
            assert isinstance(cluster.outcome(added), Committed)
            cluster.start("n2")
            cluster.wait(lambda: any(cluster.driver(leader).core.engine.match_index.values()))
            disk.is_full = True
            cluster.write(leader)
            wait_for_halt(cluster, "n2")
            cluster.run_until(cluster.now_s + 0.1)
        cluster.network.break_connection(frozenset((leader, "n2")))
        cluster.run_until(cluster.now_s + 5.0)
        assert cluster.driver(leader).core.halts.of_peers
        assert "n2" not in cluster.driver(leader).core.members.log.current.voters
        disk.is_full = False
        cluster.wait(lambda: cluster.checker.members()["n2"] == "voter", 60.0)
