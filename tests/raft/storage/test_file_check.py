"""A running node notices what happens to its files: see "Deleted or damaged files" in docs/reference/storage.md."""

import errno
import os
from collections.abc import Callable, Iterator
from pathlib import Path
from unittest.mock import Mock

import pytest

from raft.errors import DataInUse, JournalLost
from raft.storage.file_check import CHECK_S, READ_S_MIN
from raft.storage.journal import WalJournal
from raft.storage.set_aside import list_copies
from tests.raft.single_core import Clock
from tests.raft.storage.stored_core import StoredCore, commands_up_to, stored_core

SOON_S = 5
AFTER_READING_S = int(READ_S_MIN) + 10


@pytest.fixture(name="empty_node")
def _empty_node(tmp_path: Path, clock: Clock) -> Iterator[StoredCore]:
    with stored_core(tmp_path, clock) as node:
        yield node


@pytest.fixture(name="node")
def _node(empty_node: StoredCore) -> StoredCore:
    """The node has a snapshot and later entries, and has checked its files once."""
    empty_node.apply_up_to(5)
    empty_node.write_snapshot()
    empty_node.apply_up_to(8)
    empty_node.run_for(1)
    return empty_node


def append_bytes(path: Path) -> None:
    with path.open("ab") as file:
        file.write(b"more")


def flip_bit(path: Path, later_ns: int = 0) -> None:
    """Damage a file. A failing disk leaves its time of modification as it is, and a program does not."""
    status = path.stat()
    data = bytearray(path.read_bytes())
    data[50] ^= 1
    path.write_bytes(data)
    os.utime(path, ns=(status.st_atime_ns, status.st_mtime_ns + later_ns))


@pytest.mark.parametrize("name", ["journal", "snapshot"])
@pytest.mark.parametrize(
    ("harm", "what"),
    [
        (append_bytes, "was changed by another process"),
        (lambda path: flip_bit(path, later_ns=10**10), "was damaged"),
    ],
    ids=["appended", "edited"],
)
def test_file_that_a_program_has_changed_is_written_again(
    node: StoredCore, name: str, harm: Callable[[Path], None], what: str
) -> None:
    harm(node.data_dir / name)
    node.run_for(SOON_S)
    assert node.reported_damage() == {name: what}
    node.restart()
    assert node.machine.commands == commands_up_to(8)


@pytest.mark.parametrize("operation", ["stat", "checksum"])
@pytest.mark.parametrize(
    ("number", "damage"),
    [(errno.EIO, {"snapshot": "could not be read (reason)"}), (errno.EMFILE, {}), (errno.ENOMEM, {})],
    ids=["bad disk", "too many open files", "no memory"],
)
def test_only_errors_of_the_disk_count_as_damage(
    node: StoredCore, monkeypatch: pytest.MonkeyPatch, operation: str, number: int, damage: dict[str, str]
) -> None:
    original = getattr(node.disk, operation)

    def fail_for_snapshot(path: Path, *arguments: int) -> object:
        if path.name == "snapshot":
            raise OSError(number, "reason")
        return original(path, *arguments)

    monkeypatch.setattr(node.disk, operation, fail_for_snapshot)
    node.run_for(AFTER_READING_S)
    assert node.reported_damage() == damage


def test_sound_files_are_read_every_30_seconds(node: StoredCore) -> None:
    node.disk.checksum = Mock(wraps=node.disk.checksum)
    node.run_for(AFTER_READING_S)
    assert sorted(call.args[0].name for call in node.disk.checksum.call_args_list) == ["journal", "snapshot"]


def test_files_that_the_node_replaces_during_a_slow_reading_are_not_damaged(node: StoredCore) -> None:
    for _ in range(3):
        node.clock.now_s += READ_S_MIN
        node.file_check.run(is_halted=False)
    (reading,) = node.worker.waiting
    node.worker.waiting.clear()
    node.compaction.compact_through(8)
    node.compact()
    node.worker.waiting.append(reading)
    node.run_for(SOON_S)
    assert node.reported_damage() == {}


def test_snapshot_that_the_worker_has_just_renamed_is_not_foreign(
    node: StoredCore, monkeypatch: pytest.MonkeyPatch
) -> None:
    def replace_and_check(source: Path, target: Path) -> None:
        source.replace(target)
        node.clock.now_s += CHECK_S
        node.file_check.run(is_halted=False)

    monkeypatch.setattr(node.disk, "replace", replace_and_check)
    node.write_snapshot()
    assert node.reported_damage() == {}


def test_halted_replica_reads_its_files_and_writes_them_again(node: StoredCore) -> None:
    flip_bit(node.data_dir / "snapshot")
    node.run_for(AFTER_READING_S, is_halted=True)
    node.restart()
    assert node.machine.commands == commands_up_to(8)


def test_deleted_lock_is_taken_again(node: StoredCore) -> None:
    (node.data_dir / "journal.lock").unlink()
    node.run_for(3)
    assert node.reported_damage() == {"journal.lock": "was deleted or changed"}
    with pytest.raises(DataInUse):
        WalJournal(node.data_dir / "journal", "test", "n1")


def test_deleted_commit_file_is_written_again(node: StoredCore) -> None:
    node.commit_file.write(8, 1)
    node.run_for(3)
    assert node.reported_damage() == {}
    node.commit_file.path.unlink()
    node.run_for(3)
    assert node.reported_damage() == {"commit": "was deleted or changed"}
    assert node.commit_file.read() == (8, 1)


@pytest.mark.parametrize("name", ["journal", "snapshot"])
def test_stopping_node_writes_a_single_damaged_file_again(node: StoredCore, name: str) -> None:
    flip_bit(node.data_dir / name)
    node.file_check.repair_at_stop()
    node.restart()
    assert node.machine.commands == commands_up_to(8)
    assert [copy.reason for copy in list_copies(node.data_dir)] == [f"{name}-damaged"]


def test_deleted_journal_confirms_no_write(node: StoredCore) -> None:
    (node.data_dir / "journal").unlink()
    node.clock.now_s += 0.1
    with pytest.raises(JournalLost):
        node.apply_up_to(9)


def test_node_halts_if_another_process_has_taken_its_deleted_lock(node: StoredCore) -> None:
    node.journal.lock_path.rename(node.folder / "former")
    unlock = node.disk.lock(node.journal.lock_path)
    node.run_for(3)
    unlock()
    assert "another process has locked it" in node.core.halts.disk_fault


def test_node_with_data_replaces_the_journal_of_another_directory(node: StoredCore) -> None:
    WalJournal(node.folder / "other" / "journal", "test", "n1").close()
    (node.folder / "other" / "journal").replace(node.data_dir / "journal")
    node.run_for(SOON_S)
    node.restart()
    assert node.machine.commands == commands_up_to(8)


def test_node_that_never_had_a_snapshot_misses_none(empty_node: StoredCore) -> None:
    empty_node.apply_up_to(5)
    empty_node.run_for(AFTER_READING_S)
    empty_node.file_check.repair_at_stop()
    assert empty_node.reported_damage() == {}


def test_node_without_data_leaves_a_snapshot_that_appears(empty_node: StoredCore) -> None:
    """The operator is copying the real data into its directory."""
    snapshot = empty_node.leader_snapshot(10)
    (empty_node.data_dir / "snapshot").write_bytes(snapshot)
    empty_node.run_for(SOON_S)
    assert (empty_node.data_dir / "snapshot").read_bytes() == snapshot


def test_checks_do_not_interrupt_a_slow_transfer(node: StoredCore) -> None:
    snapshot = node.leader_snapshot(20)
    node.compaction.receive_chunk("snapshot", 0, len(snapshot), snapshot[:50])
    node.run_for(SOON_S)
    node.compaction.receive_chunk("snapshot", 50, len(snapshot), snapshot[50:])
    node.compact()
    assert node.machine.commands == commands_up_to(20)


@pytest.mark.parametrize(("damaged", "sound"), [("journal", "snapshot"), ("snapshot", "journal")])
def test_stopping_node_leaves_the_sound_file_alone(node: StoredCore, damaged: str, sound: str) -> None:
    """The disk may have space for only one of them."""
    inode = (node.data_dir / sound).stat().st_ino
    (node.data_dir / damaged).unlink()
    node.file_check.repair_at_stop()
    assert (node.data_dir / sound).stat().st_ino == inode
