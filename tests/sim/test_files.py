"""Files that are deleted or damaged under running nodes, and snapshot transfers that must end."""

import errno
from collections.abc import Callable
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest

from raft.consensus import snapshot_sender
from raft.proposal import Committed
from raft.status import STUCK_S
from raft.storage import compaction
from raft.storage.file_check import READ_S_MIN
from tests.sim.disk import SimDisk, SimFile
from tests.sim.distance import distant
from tests.sim.fault_free import FaultFreeCluster, fault_free_cluster
from tests.sim.simulation import JOURNAL, SNAPSHOT

Damage = Callable[[SimDisk, Path], None]
DAMAGE: dict[str, Damage] = {
    "was deleted": SimDisk.delete,
    "was truncated": SimDisk.cut_in_half,
    "was replaced by another file": lambda disk, path: disk.put(path, b"other"),
    "was damaged": lambda disk, path: disk.flip_bit(path, 200),
}


def write_snapshot_and_more(cluster: FaultFreeCluster) -> None:
    cluster.write(cluster.find_leader(), 25)
    cluster.run_until(cluster.now_s + 2.0)
    assert all(cluster.driver(name).core.engine.base_index > 1 for name in cluster.running())


def has_all(cluster: FaultFreeCluster, name: str) -> bool:
    return cluster.process(name).machine.state.index >= cluster.checker.acknowledged_index


def reported(cluster: FaultFreeCluster, name: str) -> dict[Path, str]:
    damage = cluster.driver(name).status.files.damage
    return {file.path: file.what for file in damage if file.repaired_at_s is not None}


def restart_all(cluster: FaultFreeCluster) -> None:
    """After a power failure, the nodes have their terms, their votes and every acknowledged write."""
    journals = {name: cluster.driver(name).core.engine.log for name in cluster.running()}
    for name in cluster.names:
        cluster.crash(name, power=True)
    for name in cluster.names:
        cluster.start(name)
    for name, before in journals.items():
        after = cluster.driver(name).core.engine.log
        assert (before.data_dir_id, before.getCurrentTerm(), before.getVotedForNodeId()) == (
            after.data_dir_id,
            after.getCurrentTerm(),
            after.getVotedForNodeId(),
        )
    cluster.wait(lambda: all(has_all(cluster, name) for name in cluster.names))


@pytest.mark.parametrize("path", [JOURNAL, SNAPSHOT], ids=lambda path: path.name)
@pytest.mark.parametrize("what", DAMAGE)
def test_idle_node_writes_a_file_again_and_keeps_the_bad_one(what: str, path: Path) -> None:
    with fault_free_cluster(20, nodes=1) as cluster:
        write_snapshot_and_more(cluster)
        disk = cluster.machines["n1"].disk
        DAMAGE[what](disk, path)
        bad = [] if what == "was deleted" else [("damaged", {path.name: disk.read(path, 0, 10**6)})]
        cluster.wait(lambda: bool(reported(cluster, "n1")), READ_S_MIN + 10 if what == "was damaged" else 5)
        assert ({path: what}, bad) == (reported(cluster, "n1"), disk.copies)
        restart_all(cluster)


def test_deleted_directories_of_all_nodes_confirm_no_write_until_they_are_back() -> None:
    with fault_free_cluster(20) as cluster:
        write_snapshot_and_more(cluster)
        for machine in cluster.machines.values():
            machine.disk.delete_all()
        assert not isinstance(cluster.outcome(cluster.propose(cluster.find_leader(), 0.5)), Committed)
        cluster.wait(lambda: all({JOURNAL, SNAPSHOT} <= set(reported(cluster, name)) for name in cluster.names))
        cluster.write(cluster.find_leader(), 3)
        restart_all(cluster)


def test_lost_files_are_written_when_the_disk_has_space_again() -> None:
    with fault_free_cluster(20, nodes=1) as cluster:
        write_snapshot_and_more(cluster)
        disk = cluster.machines["n1"].disk
        disk.delete_all()
        disk.is_full = True
        cluster.run_until(cluster.now_s + 10.0)
        assert cluster.driver("n1").status.halt is not None
        disk.is_full = False
        cluster.wait(lambda: not disk.damaged)
        restart_all(cluster)


@pytest.mark.parametrize("what", DAMAGE)
def test_stopping_node_writes_files_that_it_had_not_missed_yet(what: str) -> None:
    with fault_free_cluster(20, nodes=1) as cluster:
        write_snapshot_and_more(cluster)
        for path in (JOURNAL, SNAPSHOT):
            DAMAGE[what](cluster.machines["n1"].disk, path)
        cluster.stop("n1")
        cluster.wait(lambda: cluster.machines["n1"].process is None, 0.5)
        restart_all(cluster)


def test_halted_replica_writes_its_snapshot_again() -> None:
    with fault_free_cluster(20) as cluster:
        write_snapshot_and_more(cluster)
        name = cluster.followers()[0]
        cluster.driver(name).core.halts.apply_fault = "it is too old"
        cluster.machines[name].disk.delete(SNAPSHOT)
        cluster.wait(lambda: SNAPSHOT in reported(cluster, name))


def test_sound_files_raise_no_alarm() -> None:
    with fault_free_cluster(20, nodes=1) as cluster:
        for _ in range(4):
            cluster.write("n1", 15)
            cluster.run_until(cluster.now_s + READ_S_MIN)
        restart_all(cluster)
        cluster.run_until(cluster.now_s + READ_S_MIN + 5)
        assert ((), []) == (cluster.driver("n1").status.files.damage, cluster.machines["n1"].disk.copies)


def leave_behind(cluster: FaultFreeCluster) -> tuple[str, str]:
    """Return the leader, and a stopped follower that needs its snapshot."""
    leader, (away, _) = cluster.find_leader(), cluster.followers()
    cluster.run_until(cluster.now_s + 1.0)
    cluster.crash(away, power=True)
    write_snapshot_and_more(cluster)
    return leader, away


@pytest.mark.parametrize("what", DAMAGE)
def test_leader_replaces_the_damaged_snapshot_that_a_follower_needs(what: str) -> None:
    with fault_free_cluster(20) as cluster:
        leader, away = leave_behind(cluster)
        term = cluster.driver(leader).core.engine.term
        DAMAGE[what](cluster.machines[leader].disk, SNAPSHOT)
        cluster.start(away)
        cluster.wait(lambda: has_all(cluster, away))
        cluster.wait(lambda: reported(cluster, leader) == {SNAPSHOT: what})
        assert term == cluster.driver(leader).core.engine.term


def test_leader_replaces_a_snapshot_that_it_cannot_read(monkeypatch: pytest.MonkeyPatch) -> None:
    read = SimFile.read

    def fail_once(*_arguments: object) -> bytes:
        monkeypatch.setattr(SimFile, "read", read)
        raise OSError(errno.EIO, "Input/output error")

    with fault_free_cluster(20) as cluster:
        leader, away = leave_behind(cluster)
        monkeypatch.setattr(SimFile, "read", fail_once)
        cluster.start(away)
        cluster.wait(lambda: has_all(cluster, away))
        cluster.wait(lambda: reported(cluster, leader) == {SNAPSHOT: "could not be read (Input/output error)"})


def test_transfer_ends_although_the_log_after_it_is_gone(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(snapshot_sender, "BACKLOG_BYTES_MAX", 1)  # one chunk at a time
    with (
        fault_free_cluster(12, conditions=distant(0.1)) as cluster,
        patch.multiple(compaction, SENDING_BYTES=0, SENDING_SNAPSHOTS=0),
    ):
        leader, away = leave_behind(cluster)
        cluster.start(away)
        restores = cluster.machines[away].restores

        def has_restored() -> bool:
            cluster.propose(leader)
            cluster.run_until(cluster.now_s + 0.02)
            assert len(cluster.driver(leader).core.engine.log) < 150
            return cluster.machines[away].restores > restores

        cluster.wait(has_restored, 10.0)
        engine = cluster.driver(leader).core.engine
        assert cluster.driver(away).core.engine.applied_index < engine.base_index
        monkeypatch.undo()  # at 5 KB a second, the next snapshots would only take long
        cluster.wait(lambda: cluster.driver(away).core.engine.applied_index == engine.last_index, 20.0)


def test_snapshot_is_not_sent_again_while_the_follower_restores_it() -> None:
    with fault_free_cluster(20) as cluster:
        leader, away = leave_behind(cluster)
        sent = cluster.sent_by(leader)
        cluster.start(away)
        cluster.process(away).loop._worker_delay_s = lambda: 5 * snapshot_sender.RESTORE_S
        cluster.wait(lambda: has_all(cluster, away), 30.0)
        offsets = [message["serialized"][0][1] for message in sent if message.get("serialized")]
        assert 1 == offsets.count(0)


def test_follower_that_gets_the_same_bytes_again_and_again_is_stuck() -> None:
    with fault_free_cluster(20) as cluster:
        leader, away = leave_behind(cluster)
        transport = cluster.network.transports[leader]
        send = transport.send

        def lose_later_chunks(node: Any, message: Any, *, bulk: bool = False) -> bool:
            return (bulk and message["serialized"][0][1] > 0) or send(node, message, bulk=bulk)

        transport.send = lose_later_chunks  # type: ignore[method-assign]
        cluster.start(away)
        assert STUCK_S * 0.9 < cluster.wait(lambda: cluster.driver(away).status.stuck_s > 0, 2 * STUCK_S)
        assert 0 == cluster.driver(leader).status.stuck_s
        transport.send = send  # type: ignore[method-assign]
        cluster.wait(lambda: has_all(cluster, away) and not cluster.driver(away).status.stuck_s)
