"""Files that are deleted or damaged under running nodes, and snapshot transfers that must end."""

import copy
import errno
import itertools
import random
from collections.abc import Callable
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest

from raft.consensus import snapshot_sender
from raft.errors import EXIT_TRY_AGAIN, RaftError
from raft.proposal import Committed
from raft.status import STUCK_SHOWN_S
from raft.storage import compaction, journal_records
from raft.storage.file_check import READ_S_MIN
from raft.storage.journal import WalJournal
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
        assert before.data_dir_id == after.data_dir_id
        assert before.getCurrentTerm() == after.getCurrentTerm()
        assert before.getVotedForNodeId() == after.getVotedForNodeId()
    cluster.wait(lambda: all(has_all(cluster, name) for name in cluster.names))


@pytest.mark.parametrize("path", [JOURNAL, SNAPSHOT], ids=lambda path: path.name)
@pytest.mark.parametrize("what", DAMAGE)
def test_idle_node_writes_a_file_again_and_keeps_the_bad_one(what: str, path: Path) -> None:
    with fault_free_cluster(20, nodes=1) as cluster:
        write_snapshot_and_more(cluster)
        disk = cluster.machines["n1"].disk
        DAMAGE[what](disk, path)
        bad = (
            [] if what == "was deleted" else [(f"{path.name}-damaged", {path.name: disk.read(path, 0, 10**6)})]
        )
        cluster.wait(lambda: bool(reported(cluster, "n1")), READ_S_MIN + 10 if what == "was damaged" else 5)
        assert reported(cluster, "n1") == {path: what}
        assert disk.copies == bad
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
        assert cluster.driver("n1").status.files.damage == ()
        assert cluster.machines["n1"].disk.copies == []


def contents(disk: SimDisk) -> tuple[bytes, bytes]:
    return disk.synced_bytes(JOURNAL), disk.synced_bytes(SNAPSHOT)


def halt_reason(cluster: FaultFreeCluster, name: str) -> str:
    halt = cluster.driver(name).status.halt
    return "" if halt is None else halt.reason


def cut_power_at(cluster: FaultFreeCluster, name: str, step: int) -> bool:
    """Cut the power before a node's ``step``-th change of its directory; False if its repair ends earlier."""
    machine = cluster.machines[name]
    disk = machine.disk
    steps = itertools.count()
    images = list[SimDisk]()

    def watch(method: Callable[..., Any]) -> Callable[..., Any]:
        def call(self: SimDisk, *arguments: Any) -> Any:
            if self is disk and next(steps) == step:
                images.append(copy.deepcopy(disk, {id(disk.wait): lambda _seconds: None}))
            return method(self, *arguments)

        return call

    methods = ("create", "set_aside", "replace", "sync_directory")
    with patch.multiple(SimDisk, **{method: watch(getattr(SimDisk, method)) for method in methods}):
        halts = cluster.driver(name).core.halts
        cluster.wait(lambda: bool(images) or not (disk.damaged or halts.disk_fault))
    cluster.crash(name, power=False)
    machine.disk = images[0] if images else disk
    machine.disk.lose_power()
    return bool(images)


@pytest.mark.parametrize("mishap", ["deleted", "older"])
def test_power_failure_during_a_repair_loses_nothing_once_the_snapshot_is_back(mishap: str) -> None:
    starts = 0
    for step in itertools.count():
        with fault_free_cluster(20, nodes=1) as cluster:
            disk = cluster.machines["n1"].disk
            write_snapshot_and_more(cluster)
            older = contents(disk)
            restart_all(cluster)  # for a later term
            cluster.write("n1", 3)
            if mishap == "deleted":
                disk.delete_all()
            else:
                disk.put(JOURNAL, older[0])
                disk.put(SNAPSHOT, older[1])
            is_interrupted = cut_power_at(cluster, "n1", step)
            if contents(cluster.machines["n1"].disk)[1] not in (b"", older[1]):
                starts += 1
                cluster.start("n1")
                cluster.wait(lambda: has_all(cluster, "n1"))
                cluster.write(cluster.find_leader())
                terms = [term for _, _, term in cluster.driver("n1").core.engine.log[:]]
                assert sorted(terms) == terms
        if not is_interrupted:
            break
    assert starts > 3


def test_rewritten_journal_that_loses_its_end_keeps_term_and_vote() -> None:
    with fault_free_cluster(20, nodes=1) as cluster:
        write_snapshot_and_more(cluster)
        term = cluster.driver("n1").core.engine.term
        cluster.driver("n1").core.engine.log.recover()
        cluster.crash("n1", power=False)
        cluster.machines["n1"].disk.cut_in_half(JOURNAL)
        cluster.start("n1")
        journal = cluster.driver("n1").core.engine.log
        assert journal.getCurrentTerm() == term
        assert journal.getVotedForNodeId() == "n1"


@pytest.mark.parametrize("snapshot_entries", [20, 1000])
def test_rewritten_journal_that_loses_all_entries_claims_none_as_committed(snapshot_entries: int) -> None:
    with fault_free_cluster(snapshot_entries) as cluster:
        cluster.write(cluster.find_leader(), 25)
        cluster.run_until(cluster.now_s + 2.0)
        name = cluster.followers()[0]
        journal = cluster.driver(name).core.engine.log
        disk = cluster.machines[name].disk
        journal.recover()
        head = disk.read(JOURNAL, 0, journal._offsets[0])
        cluster.crash(name, power=False)
        disk.put(JOURNAL, head)
        cluster.start(name)
        engine = cluster.driver(name).core.engine
        assert engine.commit_index <= engine.last_index
        cluster.wait(lambda: has_all(cluster, name))


@pytest.mark.parametrize("then", ["mount", "restart", "restart on the former volume"])
def test_node_on_another_volume_confirms_nothing_that_a_restart_could_lose(then: str) -> None:
    with fault_free_cluster(20, nodes=1) as cluster:
        write_snapshot_and_more(cluster)
        disk = cluster.machines["n1"].disk
        other = SimDisk(random.Random(1))
        disk.swap_volume(other)
        cluster.wait(lambda: "another volume" in halt_reason(cluster, "n1"))
        syncs = disk.syncs
        assert not isinstance(cluster.outcome(cluster.propose("n1")), Committed)
        cluster.run_until(cluster.now_s + 5.0)
        assert disk.syncs == syncs
        if then != "restart":
            disk.swap_volume(other)
        if then == "mount":
            cluster.write(cluster.find_leader())
        if then == "restart":
            disk.remove(JOURNAL.with_name("other-volume"))
            disk.sync_directory(JOURNAL.parent)
        restart_all(cluster)
        cluster.write(cluster.find_leader())


def test_no_node_starts_from_the_copy_that_it_left_under_a_mount_point() -> None:
    with fault_free_cluster(20, nodes=1) as cluster:
        write_snapshot_and_more(cluster)
        disk = cluster.machines["n1"].disk
        hidden = SimDisk(random.Random(1))
        disk.swap_volume(hidden)
        cluster.wait(lambda: all(contents(disk)))
        disk.swap_volume(hidden)
        cluster.wait(lambda: not halt_reason(cluster, "n1"))
        cluster.write(cluster.find_leader())
        hidden.lose_power()
        header, _ = journal_records.decode_header(hidden.synced_bytes(JOURNAL))
        with pytest.raises(RaftError, match="Mount the former volume") as caught:
            WalJournal(JOURNAL, header.cluster, header.node, hidden)
        assert caught.value.exit_code == EXIT_TRY_AGAIN
        restart_all(cluster)


@pytest.mark.parametrize("way", ["mount", "copy"])
def test_node_without_data_leaves_the_data_that_appears_under_it(way: str) -> None:
    with fault_free_cluster(20) as cluster:
        write_snapshot_and_more(cluster)
        for name in cluster.names:
            cluster.crash(name, power=True)
        machine = cluster.machines["n1"]
        volume, machine.disk = machine.disk, SimDisk(random.Random(1))
        data = contents(volume)
        cluster.start("n1")
        cluster.run_until(cluster.now_s + 2.0)
        if way == "mount":
            machine.disk.swap_volume(volume)
        else:
            machine.disk.put(JOURNAL, data[0])
            machine.disk.put(SNAPSHOT, data[1])
        cluster.wait(lambda: "restart the node" in halt_reason(cluster, "n1").lower())
        cluster.stop("n1")
        cluster.wait(lambda: machine.process is None)
        assert contents(machine.disk) == data
        assert machine.disk.copies == []
        for name in cluster.names:
            cluster.start(name)
        cluster.wait(lambda: has_all(cluster, "n1"))


@pytest.mark.parametrize("what", ["was truncated", "was replaced by another file"])
def test_node_without_data_writes_its_own_damaged_journal_again(what: str) -> None:
    with fault_free_cluster() as cluster:
        for name in cluster.names:
            cluster.wipe(name)
        cluster.start("n1")
        DAMAGE[what](cluster.machines["n1"].disk, JOURNAL)
        cluster.wait(lambda: JOURNAL in reported(cluster, "n1") and not halt_reason(cluster, "n1"))


def test_node_without_data_leaves_a_journal_of_a_newer_format() -> None:
    with fault_free_cluster() as cluster:
        for name in cluster.names:
            cluster.wipe(name)
        cluster.start("n1")
        disk = cluster.machines["n1"].disk
        with patch.object(journal_records, "FILE_FORMAT", journal_records.FILE_FORMAT + 1):
            newer = journal_records.encode_header(journal_records.Header("test", "n1", b"salt"))
        disk.put(JOURNAL, newer)
        cluster.wait(lambda: "Restart the node" in halt_reason(cluster, "n1"))
        assert disk.synced_bytes(JOURNAL) == newer
        assert disk.copies == []


def test_foreign_snapshot_is_set_aside_by_a_node_that_has_none() -> None:
    with fault_free_cluster(nodes=1) as cluster:
        disk = cluster.machines["n1"].disk
        disk.put(SNAPSHOT, b"other")
        cluster.wait(lambda: SNAPSHOT in reported(cluster, "n1"))
        assert disk.copies == [("snapshot-damaged", {"snapshot": b"other"})]
        restart_all(cluster)


def leave_behind(cluster: FaultFreeCluster) -> tuple[str, str]:
    """Return the leader, and a stopped follower that needs its snapshot."""
    leader = cluster.find_leader()
    (away, _) = cluster.followers()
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
        assert cluster.driver(leader).core.engine.term == term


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
        assert offsets.count(0) == 1


def test_follower_that_gets_the_same_bytes_again_and_again_is_stuck() -> None:
    with fault_free_cluster(20) as cluster:
        leader, away = leave_behind(cluster)
        transport = cluster.network.transports[leader]
        send = transport.send

        def lose_later_chunks(node: Any, message: Any, *, bulk: bool = False) -> bool:
            return (bulk and message["serialized"][0][1] > 0) or send(node, message, bulk=bulk)

        transport.send = lose_later_chunks  # type: ignore[method-assign]
        cluster.start(away)
        assert (
            cluster.wait(lambda: cluster.driver(away).status.stuck_s > 0, 2 * STUCK_SHOWN_S)
            > STUCK_SHOWN_S * 0.9
        )
        assert cluster.driver(leader).status.stuck_s == 0
        transport.send = send  # type: ignore[method-assign]
        cluster.wait(lambda: has_all(cluster, away) and not cluster.driver(away).status.stuck_s)
