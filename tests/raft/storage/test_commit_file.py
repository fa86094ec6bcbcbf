"""The commit index beside the journal."""

import errno
import os
from pathlib import Path
from unittest.mock import Mock

import pytest
import structlog.testing

from raft.consensus.pysyncobj_adapter import NO_OPERATION
from raft.node import RaftNode
from raft.settings import RaftSettings
from raft.storage import commit_file
from raft.storage.commit_file import CommitFile
from raft.storage.journal import WalJournal
from tests.support.ports import free_port
from tests.support.secrets import CLUSTER_SECRET
from tests.support.wait import wait_until


def write(path: Path, data_dir_id: str, index: int, term: int) -> None:
    file = CommitFile(path, data_dir_id)
    file.write(index, term)
    file.close()


def test_only_an_intact_file_of_this_data_directory_counts(tmp_path: Path) -> None:
    path = tmp_path / "commit"
    assert CommitFile(path, "ours").read() is None
    write(path, "ours", 7, 2)
    assert CommitFile(path, "ours").read() == (7, 2)
    assert CommitFile(path, "other").read() is None
    whole = path.read_bytes()
    for damaged in (b"", whole[:-1], b"\xff" + whole[1:]):
        path.write_bytes(damaged)
        assert CommitFile(path, "ours").read() is None


def test_full_disk_is_logged_once() -> None:
    file = CommitFile(Path("/dev/full"), "ours")
    with structlog.testing.capture_logs() as lines:
        file.write(7, 2)
        file.write(8, 2)
        file.close()
    assert [line["event"] for line in lines] == ["commit_file.failed"]


@pytest.mark.parametrize(
    ("index", "term", "applied_index"),
    [(4, 1, 4), (4, 2, 2), (9, 1, 2)],
    ids=["the journal has the entry", "it has another one", "it has lost its end"],
)
def test_node_without_a_leader_applies_committed_entries_only(
    tmp_path: Path, index: int, term: int, applied_index: int
) -> None:
    journal = WalJournal(tmp_path / "journal", "lab", "ns1")
    for number in range(1, 7):
        journal.add(NO_OPERATION, number, 1)
    journal.setRaftCommitIndex(2)
    journal.close()
    write(tmp_path / "commit", journal.data_dir_id, index, term)
    members = {name: f"127.0.0.1:{free_port()}" for name in ("ns1", "ns2", "ns3")}
    settings = RaftSettings(
        node="ns1",
        members=members,
        bind=members["ns1"],
        cluster="lab",
        data_dir=tmp_path,
        secret=CLUSTER_SECRET.encode(),
    )
    node = RaftNode(settings, None)  # type: ignore[arg-type]  # empty entries need no state machine
    node.start()
    try:
        wait_until(lambda: node.status().applied_index > 1, "the entries are applied")
        status = node.status()
        assert status.stored_commit_index == applied_index
        assert status.commit_index == applied_index
        wait_until(lambda: node.status().applied_index == applied_index, "all of them are applied")
    finally:
        node.stop()


@pytest.mark.parametrize("failure", [None, RuntimeError("can't start new thread")], ids=["dies", "refused"])
def test_file_is_synced_after_a_thread_has_failed_to_start(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, failure: Exception | None
) -> None:
    file = CommitFile(tmp_path / "commit", "ours")
    start = Mock(side_effect=failure)
    synced = Mock()
    monkeypatch.setattr(
        commit_file,
        "os",
        Mock(wraps=os, fdatasync=synced, O_WRONLY=os.O_WRONLY, O_CREAT=os.O_CREAT, O_CLOEXEC=0),
    )
    with monkeypatch.context() as patch:
        patch.setattr(commit_file, "_thread", Mock(start_new_thread=start))
        file.write(7, 2)
    assert start.call_count == 1
    assert file.read() == (7, 2)
    assert not file.repair()
    wait_until(lambda: synced.called, "the file is synced")
    file.close()


def count_descriptors(path: Path) -> int:
    return sum(os.path.realpath(link) == str(path) for link in Path("/proc/self/fd").iterdir())


def test_writes_and_late_threads_neither_leak_nor_close_other_descriptors(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """On a busy machine, ``repair`` may start a second thread before the first one has begun."""
    threads = []
    monkeypatch.setattr(commit_file, "_thread", Mock(start_new_thread=lambda run, _: threads.append(run)))
    file = CommitFile(tmp_path / "commit", "ours")
    for index in range(1, 5):
        file.write(index, 1)
    file.repair()
    file.close()
    for run in threads:
        run()  # a second ``close`` of the descriptor would raise
    assert count_descriptors(file.path) == 0


def test_node_goes_on_if_it_runs_out_of_descriptors_for_the_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = CommitFile(tmp_path / "commit", "ours")
    with monkeypatch.context() as patch:
        patch.setattr(os, "dup", Mock(side_effect=OSError(errno.EMFILE, "Too many open files")))
        file.write(7, 2)
    assert not file.repair()
    file.write(8, 2)
    assert file.read() == (8, 2)
    file.close()
