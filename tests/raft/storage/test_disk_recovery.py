"""A node halts while its disk fails, and resumes by itself: see "Disks" in docs/reference/storage.md."""

import errno
from pathlib import Path
from unittest.mock import Mock

import pytest

from raft.errors import DiskFault, JournalLost
from raft.storage.disk import FileStat, RealDisk
from raft.storage.disk_recovery import STABLE_S
from tests.raft.storage.stored_core import StoredCore, commands_up_to

FULL = DiskFault("The journal could not be written", OSError(errno.ENOSPC, "No space left on device"))
LOST = JournalLost("The journal was deleted")


def measure_halt(node: StoredCore, fault: DiskFault) -> int:
    """Return the seconds until the node resumes, after a fault that is over at once."""
    node.recovery.halt(fault)
    for seconds in range(1, 60):
        node.run_for(1)
        if not node.core.halts.disk_fault:
            return seconds
    pytest.fail("the node stays halted")


@pytest.mark.parametrize(
    ("fault", "working_s", "halts_s"),
    [(FULL, 0, [1, 2, 4, 8, 16, 30, 30]), (FULL, STABLE_S, [1, 1, 1]), (LOST, 0, [1, 1, 1])],
    ids=["repeated failures", "rare failures", "the data is only in memory"],
)
def test_pause_grows_only_while_the_disk_keeps_failing(
    node: StoredCore, fault: DiskFault, working_s: float, halts_s: list[int]
) -> None:
    for halt_s in halts_s:
        assert measure_halt(node, fault) == halt_s
        node.clock.now_s += working_s


def test_further_faults_do_not_postpone_the_next_try(node: StoredCore) -> None:
    for _ in range(2):
        node.recovery.halt(FULL)
        node.clock.now_s += 0.5
    node.recovery.run()
    assert not node.core.halts.disk_fault


@pytest.mark.parametrize("task", ["decodes a received snapshot", "fails to write a snapshot"])
def test_halted_node_waits_for_its_worker_and_drops_the_result(node: StoredCore, task: str) -> None:
    node.apply_up_to(5)
    if task == "decodes a received snapshot":
        node.receive(node.leader_snapshot(10))
        node.compaction.run()
    else:
        node.compaction.take_snapshot()
        node.disk.fails = "write"
    node.recovery.halt(FULL)
    node.clock.now_s += 1
    node.recovery.run()
    assert node.core.halts.disk_fault

    node.worker.finish()
    node.disk.fails = None
    node.run_for(1)
    assert not node.core.halts.disk_fault
    assert node.machine.commands == commands_up_to(5)
    assert sorted(path.name for path in node.data_dir.iterdir()) == ["journal", "journal.lock"]


def test_lost_journal_is_written_before_the_lost_snapshot(node: StoredCore) -> None:
    """After a crash between the two, a snapshot alone would start a node that has forgotten its term and vote."""
    node.apply_up_to(5)
    node.write_snapshot()
    for name in ("journal", "snapshot"):
        (node.data_dir / name).unlink()
    node.disk.replace = Mock(wraps=node.disk.replace)
    node.run_for(5)
    assert [call.args[1].name for call in node.disk.replace.call_args_list][:2] == ["journal", "snapshot"]


def test_part_of_a_failed_write_is_no_damage(node: StoredCore) -> None:
    node.disk.fails = "write"
    with pytest.raises(DiskFault) as caught:
        node.apply_up_to(5)
    node.disk.fails = None
    measure_halt(node, caught.value)
    assert node.reported_damage() == {}


def mount(node: StoredCore, volume: Path, device: int | None) -> None:
    """Exchange the data directory with a folder. It then seems to be on this device; None for its real one."""

    def stat(path: Path) -> FileStat | None:
        if path == node.data_dir and device is not None:
            return FileStat(device, inode=1, size=0, modified_ns=0)
        return RealDisk().stat(path)

    former = node.data_dir.rename(node.folder / "former")
    volume.rename(node.data_dir)
    former.rename(volume)
    node.disk.stat = stat


@pytest.mark.parametrize("has_journal", [False, True], ids=["empty", "with a journal"])
def test_node_leaves_another_volume_alone_and_resumes_on_its_own(node: StoredCore, has_journal: bool) -> None:
    node.apply_up_to(5)
    volume = node.folder / "volume"
    volume.mkdir()
    if has_journal:
        (volume / "journal").write_bytes(b"other data")
    mount(node, volume, device=-1)
    node.run_for(5)
    assert "another volume" in node.core.halts.disk_fault

    mount(node, volume, device=None)
    node.run_for(5)
    assert not node.core.halts.disk_fault
    assert ((volume / "journal").read_bytes() == b"other data") == has_journal
    node.restart()
    assert node.machine.commands == commands_up_to(5)


def test_emergency_copy_gets_its_snapshot_once_the_other_volume_has_space(
    node: StoredCore, monkeypatch: pytest.MonkeyPatch
) -> None:
    node.apply_up_to(5)
    node.write_snapshot()
    volume = node.folder / "volume"
    volume.mkdir()
    mount(node, volume, device=-1)
    with monkeypatch.context() as patch:
        patch.setattr(node.store, "write", Mock(side_effect=FULL))
        node.run_for(5)
    node.run_for(5)
    assert (node.data_dir / "snapshot").exists()
