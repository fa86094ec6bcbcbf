"""Reads a data directory without locking or changing it, also while its node runs."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

from raft.consensus.pysyncobj_adapter import REGULAR
from raft.errors import EXIT_DISK_FAULT, RaftError, recovery_advice
from raft.membership import MEMBERSHIP, decode_membership
from raft.settings import RaftSettings
from raft.state_machine import BadSnapshot, StateMachine
from raft.storage.commit_file import CommitFile
from raft.storage.disk import RealDisk
from raft.storage.journal_records import Entry, read_header, replay
from raft.storage.paths import exists
from raft.storage.snapshot_file import SnapshotStore

HEADER_BYTES = 8192


@dataclass(frozen=True, slots=True)
class StoredLog:
    """The snapshot of a node, and the committed entries after it that can change the state."""

    snapshot_index: int
    """0 without a snapshot."""
    pieces: Iterator[bytes] | None
    entries: list[Entry]
    snapshot_membership: bytes = b""

    @property
    def voters(self) -> tuple[str, ...]:
        """The voters after the last entry; none before the cluster exists."""
        later = (command for command, _, _ in reversed(self.entries) if command[:1] == MEMBERSHIP)
        encoded = next(later, self.snapshot_membership)
        return decode_membership(encoded).voters if encoded else ()

    @property
    def last_index(self) -> int:
        return self.entries[-1][1] if self.entries else self.snapshot_index

    def replay(self, machine: StateMachine) -> Iterator[int]:
        """Install the snapshot and apply the entries; yield the log index after each step. Raises ``RaftError``."""
        if self.pieces is not None:
            try:
                machine.install(machine.prepare(self.pieces))
            except BadSnapshot as error:
                text = (
                    f"This version cannot read the snapshot: {error}. Keep running the version that wrote it."
                )
                raise RaftError(text, exit_code=EXIT_DISK_FAULT) from None
            yield self.snapshot_index
        for command, index, _ in self.entries:
            if command[:1] == MEMBERSHIP:
                machine.change_members(index, decode_membership(command))
            else:
                machine.apply(index, command[1:])
            yield index


class OpenFileDisk(RealDisk):
    """A disk with one open file, which stays readable when the running node replaces it."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor

    def size(self, path: Path) -> int:  # noqa: ARG002
        return os.fstat(self._descriptor).st_size

    def read(self, path: Path, offset: int, length: int) -> bytes:  # noqa: ARG002
        return os.pread(self._descriptor, length, offset)

    def remove(self, path: Path) -> None:
        """Leave incomplete files alone: the running node may be writing them."""


@contextmanager
def open_stored_log(settings: RaftSettings) -> Iterator[StoredLog]:
    """Read the data directory, which must have a journal. Raises ``RaftError`` and ``OSError``."""
    assert settings.data_dir is not None
    # The journal comes first: a node cuts it only after it has written the snapshot that covers the cut entries.
    committed = _read_committed(settings, settings.data_dir)
    path = settings.data_dir / "snapshot"
    if not exists(path):
        yield _join(settings, committed, 0, None)
        return
    with path.open("rb") as file:
        snapshot = SnapshotStore(path, settings.cluster, OpenFileDisk(file.fileno())).read()
        assert snapshot is not None
        meta, pieces = snapshot
        yield replace(_join(settings, committed, meta.last_index, pieces), snapshot_membership=meta.membership)


def _read_committed(settings: RaftSettings, data_dir: Path) -> list[Entry]:
    path = data_dir / "journal"
    with path.open("rb") as file:
        data = file.read(HEADER_BYTES)
        header, begin = read_header(path, data, settings.cluster, settings.node)
        # Read before the entries: afterwards, a busy node would have noted an entry that is not among them.
        position = CommitFile(data_dir / "commit", header.salt.hex()).read()
        data += file.read()
    journal = replay(path, data, begin, header.salt)
    noted = (index for _, index, term in journal.entries if (index, term) == position)
    commit_index = max(journal.commit, next(noted, 0))
    return [entry for entry in journal.entries if entry[1] <= commit_index]


def _join(
    settings: RaftSettings, committed: list[Entry], snapshot_index: int, pieces: Iterator[bytes] | None
) -> StoredLog:
    if committed and committed[0][1] > max(snapshot_index, 1):
        raise RaftError(
            "The snapshot is absent or too old for the journal, so the changes between them are missing. "
            f"{recovery_advice(settings.node)}",
            exit_code=EXIT_DISK_FAULT,
        )
    later = [
        entry for entry in committed if entry[1] > snapshot_index and entry[0][:1] in (REGULAR, MEMBERSHIP)
    ]
    return StoredLog(snapshot_index, pieces, later)
