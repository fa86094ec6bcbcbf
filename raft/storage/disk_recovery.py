"""A node whose disk fails or is full: it halts, and goes on once it can write again.

After a failed write, the contents of the journal's file are unknown. But memory has all entries, the term and the
vote, and the node has promised nothing that was not on disk. So it writes a new journal from memory.

The same helps if the files are gone. The journal comes first then, and the node goes on only when the snapshot is
back, too. After a crash between the two, a journal alone stops the start with advice. A snapshot alone would start a
node that has lost its identity, term and vote, and that can never be elected.
"""

from typing import Final

import structlog

from raft.consensus.core import Core
from raft.consensus.pysyncobj_adapter import now_s
from raft.errors import DiskFault, JournalLost
from raft.storage.compaction import Compaction

logger = structlog.get_logger()

RETRY_MIN_S: Final = 1.0
RETRY_MAX_S: Final = 30.0
"""Longest time between two tries. The time doubles whenever the disk fails again soon after a recovery."""
STABLE_S: Final = 60.0
"""Seconds that a disk must work until the time between two tries is ``RETRY_MIN_S`` again."""


class DiskRecovery:
    """Halts a core after a ``DiskFault``, and lets it go on. Used in the Raft thread only."""

    def __init__(self, core: Core, compaction: Compaction) -> None:
        self._core = core
        self._compaction = compaction
        self._retry_s = RETRY_MIN_S
        self._due_s = 0.0
        self._stable_s = 0.0

    def halt(self, fault: DiskFault) -> None:
        if not self._core.halts.disk_fault:
            logger.error("disk.failed", detail=str(fault))
            # A lost journal does not wait longer and longer: the data is only in memory meanwhile.
            has_failed_recently = now_s() < self._stable_s and not isinstance(fault, JournalLost)
            self._retry_s = min(2 * self._retry_s, RETRY_MAX_S) if has_failed_recently else RETRY_MIN_S
            self._due_s = now_s() + self._retry_s
        self._core.halt_for_disk(str(fault))

    def run(self) -> None:
        """Try the disk if that is due."""
        core = self._core
        begin_s = now_s()
        if not core.halts.disk_fault or begin_s < self._due_s:
            return
        journal = self._compaction.journal_on_disk
        try:
            journal.claim_directory()
            if not self._compaction.tidy_up():
                return
            if journal.written.damage or not journal.is_on_other_volume:
                journal.recover()
            journal.check()
        except DiskFault as fault:
            if isinstance(fault, JournalLost) and str(fault) != core.halts.disk_fault:
                logger.error("disk.failed", detail=str(fault))
            core.halts.disk_fault = str(fault)
            self._due_s = now_s() + max(self._retry_s, 10 * (now_s() - begin_s))  # a large journal takes long
            return
        logger.info("disk.recovered")
        self._stable_s = now_s() + STABLE_S
        core.resume()
