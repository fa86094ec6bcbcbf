"""Finds files that were deleted, replaced or damaged under a running node, which then writes them again from memory.

A node needs its files only at its next start, so nothing else would notice. Without its journal, a node must not
promise anything: it halts, and ``disk_recovery`` writes the files. Without its snapshot, it goes on while
``compaction`` writes a new one.
"""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from raft.consensus.pysyncobj_adapter import now_s
from raft.storage.commit_file import CommitFile
from raft.storage.compaction import Compaction
from raft.storage.journal import WalJournal
from raft.storage.written_file import FileDamage, WrittenFile

CHECK_S: Final = 1.0
"""Seconds between two checks of names and sizes."""
READ_S_MIN: Final = 30.0
"""Minimum time between two readings of a whole file."""
READ_BYTES_S: Final = 64 * 1024
"""Average rate at which each file is read. A snapshot of 100 MB is read every 25 minutes."""
TOUCHED_READ_BYTES_S: Final = 8 * 1024 * 1024
"""The same for a file whose time of modification has changed."""


@dataclass(frozen=True, slots=True)
class FileStatus:
    """What has happened to the files of a node since its start."""

    damage: tuple[FileDamage, ...] = ()
    """The latest damage of each file."""
    set_aside_at_s: float | None = None
    """See ``Compaction.set_aside_at_s``."""


class FileCheck:
    """Checks the files of one node. Used in the Raft thread only."""

    def __init__(
        self, journal: WalJournal, snapshot: WrittenFile, commit_file: CommitFile | None, compaction: Compaction
    ) -> None:
        self._journal = journal
        self._snapshot = snapshot
        self._commit_file = commit_file
        self._compaction = compaction
        self._due_s = now_s() + CHECK_S
        self._read_at_s = dict.fromkeys((journal.written, snapshot), now_s())
        self._reading: asyncio.Future[Callable[[], None]] | None = None
        self._small_files: dict[str, FileDamage] = {}

    @property
    def status(self) -> FileStatus:
        journal = self._journal.written
        damage = filter(None, (journal.last_damage, self._snapshot.last_damage, *self._small_files.values()))
        return FileStatus(tuple(damage), self._compaction.set_aside_at_s)

    def run(self, *, is_halted: bool) -> None:
        """Check the files if that is due. Raises ``DiskFault`` if the journal or its lock is lost.

        ``is_halted`` is for a replica that cannot apply the log, whose compaction does not run.
        """
        if now_s() < self._due_s:
            return
        self._due_s = now_s() + CHECK_S
        self._journal.check()
        self._repair_small_files()
        if is_halted and not self._compaction.tidy_up():
            return
        if self._compaction.is_busy:  # its worker may replace the snapshot at this moment
            return
        self._compaction.check_snapshot()
        if self._reading is None:
            self._start_reading()
        elif self._reading.done():
            conclude = self._reading.result()
            self._reading = None
            conclude()
            self._journal.check()

    def _repair_small_files(self) -> None:
        repaired = [self._journal.lock_path] if self._journal.claim_directory() else []
        if self._commit_file is not None and self._commit_file.repair():
            repaired.append(self._commit_file.path)
        for path in repaired:
            self._small_files[path.name] = FileDamage(path, "was deleted or changed", now_s())

    def _start_reading(self) -> None:
        for file, read_at_s in self._read_at_s.items():
            pause_s = max(READ_S_MIN, file.size / READ_BYTES_S)
            if file.is_touched:
                pause_s = file.size / TOUCHED_READ_BYTES_S
            if file.version and not file.damage and now_s() >= read_at_s + pause_s:
                self._read_at_s[file] = now_s()
                self._reading = asyncio.get_running_loop().run_in_executor(None, file.prepare_reading())
                return

    def repair_at_stop(self) -> None:
        """Read both files, and write the damaged ones again while memory still has the data. Raises ``DiskFault``.

        The worker of the compaction must have ended.
        """
        self._compaction.check_snapshot()
        for file in self._read_at_s:
            if file.version and not file.check():
                file.prepare_reading()()()
        if not self._snapshot.damage and not self._journal.written.damage:
            return
        self._journal.claim_directory()
        if self._journal.written.damage:
            self._journal.recover()
        if self._snapshot.damage:
            self._compaction.write_snapshot_at_stop()
