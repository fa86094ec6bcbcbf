"""What commands read from the data directory of a node: its committed entries, or whatever is left of them."""

from contextlib import AbstractContextManager, nullcontext
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from raft.consensus.pysyncobj_adapter import NO_OPERATION, REGULAR
from raft.errors import RaftError
from raft.membership import Membership, RaftMember, encode_membership
from raft.storage.bootstrap_mark import require_empty_voter
from raft.storage.commit_file import CommitFile
from raft.storage.journal import WalJournal
from raft.storage.salvage import open_salvaged_log
from raft.storage.snapshot_file import SnapshotMeta, SnapshotStore
from raft.storage.stored_log import StoredLog, open_stored_log
from tests.raft.nodes import RecordingStateMachine, single_node_settings


def write_journal(
    data_dir: Path, indexes: range, commit: int, noted: tuple[int, int] | None = None, **commands: bytes
) -> None:
    """Write entries of term 1. Each command is its own index, except for entry 1 and those named like ``at_3``."""
    journal = WalJournal(data_dir / "journal", "test", "solo")
    for index in indexes:
        command = NO_OPERATION if index == 1 else REGULAR + b"%d" % index
        journal.add(commands.get(f"at_{index}", command), index, 1)
    journal.setRaftCommitIndex(commit)
    journal.close()
    if noted:
        file = CommitFile(data_dir / "commit", journal.data_dir_id)
        file.write(*noted)
        file.close()


def write_snapshot(data_dir: Path, last_index: int, term: int = 1, membership: bytes = b"") -> None:
    meta = SnapshotMeta(last_index, term, last_index - 1, term, (), membership)
    SnapshotStore(data_dir / "snapshot", "test").write(meta, (b"%d" % i for i in range(2, last_index + 1)))


def applied(log: StoredLog) -> list[int]:
    machine = RecordingStateMachine()
    list(log.replay(machine))
    return [int(command) for command in machine.commands]


def voters(*names: str) -> bytes:
    return encode_membership(
        Membership("id", tuple(RaftMember(name, "127.0.0.1:1", "voter") for name in names))
    )


@pytest.mark.parametrize(
    ("indexes", "commit", "noted", "snapshot_index", "last_index"),
    [
        pytest.param(range(1, 8), 4, None, 0, 4, id="uncommitted entries"),
        pytest.param(range(1, 8), 4, (6, 1), 0, 6, id="a newer commit file"),
        pytest.param(range(1, 8), 4, (6, 2), 0, 4, id="a commit file for another entry"),
        pytest.param(range(3, 8), 7, None, 5, 7, id="entries that the snapshot has, too"),
        pytest.param(range(0), 0, None, 5, 5, id="only a snapshot"),
    ],
)
def test_each_committed_entry_is_applied_once(
    tmp_path: Path,
    indexes: range,
    commit: int,
    noted: tuple[int, int] | None,
    snapshot_index: int,
    last_index: int,
) -> None:
    write_journal(tmp_path, indexes, commit, noted)
    if snapshot_index:
        write_snapshot(tmp_path, snapshot_index)
    with open_stored_log(single_node_settings(tmp_path)) as log:
        assert applied(log) == list(range(2, last_index + 1))
        assert log.last_index == last_index


def test_gap_between_snapshot_and_journal_is_refused(tmp_path: Path) -> None:
    write_journal(tmp_path, range(6, 9), 8)
    write_snapshot(tmp_path, 3)
    with pytest.raises(RaftError, match="are missing"), open_stored_log(single_node_settings(tmp_path)):
        pass


@pytest.mark.parametrize(
    ("in_snapshot", "in_journal", "expected"),
    [(b"", {}, ()), (voters("a"), {}, ("a",)), (voters("a"), {"at_4": voters("a", "b")}, ("a", "b"))],
    ids=["none", "in the snapshot", "in the journal"],
)
def test_voters_are_those_of_the_newest_membership(
    tmp_path: Path, in_snapshot: bytes, in_journal: dict[str, Any], expected: tuple[str, ...]
) -> None:
    write_journal(tmp_path, range(1, 6), 5, **in_journal)
    write_snapshot(tmp_path, 3, membership=in_snapshot)
    machine = RecordingStateMachine()
    with open_stored_log(single_node_settings(tmp_path)) as log:
        assert log.voters == expected
        list(log.replay(machine))
    assert len(machine.memberships) == len(in_journal)


@pytest.mark.parametrize(
    ("indexes", "snapshot_term", "last_index", "losses"),
    [
        pytest.param(range(3, 8), 1, 7, [], id="the journal continues the snapshot"),
        pytest.param(range(1, 4), 1, 5, [], id="it is older"),
        pytest.param(range(3, 8), 2, 5, ["the journal does not continue the snapshot"], id="it contradicts"),
        pytest.param(range(7, 9), 1, 5, ["the journal does not continue the snapshot"], id="there is a gap"),
    ],
)
def test_salvage_takes_only_entries_that_continue_the_snapshot(
    tmp_path: Path, indexes: range, snapshot_term: int, last_index: int, losses: list[str]
) -> None:
    write_journal(tmp_path, indexes, 3)
    write_snapshot(tmp_path, 5, snapshot_term)
    with open_salvaged_log(tmp_path, "test") as salvaged:
        assert applied(salvaged.log) == list(range(2, last_index + 1))
        assert salvaged.losses == losses


def test_salvage_refuses_a_cut_journal_without_its_snapshot(tmp_path: Path) -> None:
    write_journal(tmp_path, range(3, 8), 7)
    with pytest.raises(RaftError, match="neither a usable snapshot"), open_salvaged_log(tmp_path, "test"):
        pass


@pytest.mark.parametrize(
    ("changes", "last_index", "refusal"),
    [
        pytest.param({}, 1, "", id="an empty voter"),
        pytest.param({"replicas": frozenset({"solo"})}, 1, "only joins a cluster", id="a replica"),
        pytest.param({"may_bootstrap": False}, 1, "only joins a cluster", id="a node that joins"),
        pytest.param({}, 0, "start the node first", id="it has never run"),
        pytest.param({}, 2, "already has the data", id="it has data"),
    ],
)
def test_only_an_empty_voter_may_bootstrap(
    tmp_path: Path, changes: dict[str, Any], last_index: int, refusal: str
) -> None:
    if last_index:
        write_journal(tmp_path, range(1, last_index + 1), last_index)
    expectation: AbstractContextManager[Any] = (
        pytest.raises(RaftError, match=refusal) if refusal else nullcontext()
    )
    with expectation:
        require_empty_voter(replace(single_node_settings(tmp_path), **changes))


def test_salvage_applies_no_entry_without_a_command(tmp_path: Path) -> None:
    write_journal(tmp_path, range(1, 5), 4, at_3=NO_OPERATION)
    with open_salvaged_log(tmp_path, "test") as salvaged:
        assert applied(salvaged.log) == [2, 4]
