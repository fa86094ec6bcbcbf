"""Log compaction and snapshot transfer (Raft §7).

A worker thread does everything that takes long, one task at a time. It sleeps as long as it works, because
it holds the interpreter lock, for which the Raft thread would wait.

The log keeps the last two entries of the snapshot, as PySyncObj expects, and some more, so that a follower
that is slightly behind needs no snapshot.
"""

import asyncio
import time
from collections.abc import Callable, Iterator
from typing import Any

import structlog

from raft.consensus.core import Core
from raft.consensus.pysyncobj_adapter import LEADER, NO_OPERATION, now_s
from raft.errors import EXIT_DISK_FAULT, RaftError, recovery_advice
from raft.membership import decode_membership, encode_membership
from raft.state_machine import BadSnapshot, StateMachine
from raft.storage.journal import WalJournal
from raft.storage.journal_records import Entry
from raft.storage.snapshot_file import SnapshotDamaged, SnapshotMeta, SnapshotStore

logger = structlog.get_logger()

TRAILING_ENTRIES = 2_000
"""Maximum number of entries before the snapshot's end that stay in the log for slow followers."""
TRAILING_BYTES = 16 * 1024 * 1024
"""Maximum size of the entries before the snapshot's end that stay in the log for slow followers."""
SENDING_BYTES = 64 * 1024 * 1024
"""Maximum size of the entries that stay in the log for a follower that needs them.

Such a follower is catching up, or is receiving the snapshot that precedes these entries.
"""
SENDING_SNAPSHOTS = 2
"""``SENDING_BYTES`` is increased by this multiple of the snapshot's size.

If a link can keep up with the writes, it transfers the snapshot before the new entries grow to the same size.
"""
APPLIED_BYTES = 16 * 1024 * 1024
"""Take a snapshot after entries of this total size, however few: a restart applies them again."""
QUIET_BYTES = 1024 * 1024
"""An idle node takes a snapshot after entries of this total size."""
QUIET_S = 10.0
"""Seconds without an applied entry after which a node counts as idle."""
REST_S_MIN = 0.002
REST_S_MAX = 0.02


class _Ended(Exception):
    """The node stops, so the worker's result is not needed."""


class Compaction:
    """Compacts the log of one core. Used in the Raft thread only."""

    def __init__(
        self,
        core: Core,
        machine: StateMachine,
        store: SnapshotStore | None,
        entries: int,
        on_replaced: Callable[[], None],
        program: str,
    ) -> None:
        self._program = program
        self._inherited_index = 0
        """Last index of a snapshot that another program has helped to compute; 0 once all voters agree with it."""
        self._engine = core.engine
        self._members = core.members
        self._halts = core.halts
        self._progress = core.progress
        self._snapshot_sender = core.sender.snapshot_sender
        self._machine = machine
        self._store = store
        self._entries = entries
        self._on_replaced = on_replaced
        self._worker: asyncio.Future[Any] | None = None
        self._then: Callable[[Any], None]
        """Handles the worker's result in the Raft thread."""
        self._is_received = False
        """Whether a complete snapshot was received, and is neither installed nor refused yet."""
        self._is_replacing = False
        """Whether the worker writes a snapshot for ``tidy_up``."""
        self._is_ending = False
        self._counted_index = 0
        self._busy_s = 0.0
        """When the last entry was applied, or a part of a snapshot received."""
        self._applied_bytes = 0
        """Size of the entries after ``index`` up to ``_counted_index``."""
        self._obsolete_index = 0
        """The entries up to this one are to leave the log; see ``compact_through``."""
        self.index = 0
        """Last index in the newest snapshot."""
        self.is_paused = False
        """Set while a repair uses the store: no snapshot is written, and none is taken from the leader."""
        self.set_aside_at_s: float | None = None
        """When the state was last set aside for the leader's snapshot, by the monotonic clock."""
        core.receiver.snapshot_bytes = lambda: self.received_bytes[0]

    @property
    def journal_on_disk(self) -> WalJournal:
        """The journal of a node with a data directory. No other node has snapshots, followers or disk errors."""
        journal = self._engine.log
        assert isinstance(journal, WalJournal)
        return journal

    @property
    def state_program(self) -> str | None:
        """The program that has computed the state since all voters last agreed on it; None for several programs.

        A node that goes back from version 2 to 1 runs version 1, but its snapshot has the results of version 2.
        """
        return None if self._inherited_index else self._program

    def note_unanimous(self, index: int) -> None:
        """Note that all voters had this node's state at a log index."""
        if index >= self._inherited_index:
            self._inherited_index = 0

    # --- start ---------------------------------------------------------------------------------

    def load(self) -> None:
        """Restore the newest snapshot. Raises ``RaftError``.

        This also checks that no entry is missing between the snapshot and the log.
        """
        snapshot = self._store.read() if self._store is not None else None
        if snapshot is None:
            self._check_joins(0)
            return
        meta, pieces = snapshot
        self._restore(meta, pieces)
        self._check_joins(meta.last_index)
        self._restore_log(meta, self.journal_on_disk.reset_at_start)  # the snapshot may have filled the disk
        self._engine.applied_index = meta.last_index
        self._engine.advance_commit(meta.last_index)

    def _check_joins(self, index: int) -> None:
        check_no_gap(index, self._engine.base_index, recovery_advice(self._engine.own.id))

    def _restore(self, meta: SnapshotMeta, pieces: Iterator[bytes]) -> None:
        try:
            self._machine.install(self._machine.prepare(pieces))
        except BadSnapshot as error:
            raise _unusable("The snapshot in the data directory", error) from None
        self._note_state(meta)

    def _note_state(self, meta: SnapshotMeta) -> None:
        """The state machine has the state of this snapshot."""
        self.index = self._counted_index = meta.last_index
        self._inherited_index = 0 if meta.program == self._program else meta.last_index
        self._progress.start_over()
        self._applied_bytes = 0

    def _restore_log(self, meta: SnapshotMeta, reset: Callable[[list[Entry]], None]) -> None:
        """Restore log and members from the snapshot. Later log entries stay if the log matches the snapshot."""
        # With a snapshot up to entry 90 of term 4, a log whose entry 90 has term 4 keeps the entries after it:
        # this node may have acknowledged them. With another term there, they come from a former leader (Raft
        # §7).
        agrees = self._engine.term_at(meta.last_index) == meta.last_term
        if not agrees:
            reset(_log_after(meta))
        membership = decode_membership(meta.membership) if meta.membership else None
        self._members.log.reset(meta.last_index, membership, keep_later=agrees)

    # --- while running --------------------------------------------------------------------------------

    def run(self) -> None:
        """Start a snapshot if one is due, and handle the worker's result. Raises ``RaftError``."""
        self._count_applied_bytes()
        worker = self._worker
        if worker is None:
            if self._is_received:
                self._start(self._read_received, self._install)
            elif self._is_due() and self._may_begin():
                self._begin()
        elif worker.done():
            self._worker = None
            self._then(worker.result())

    def tidy_up(self) -> bool:
        """On a halted node, drop the work in progress and replace a damaged snapshot. Raises ``DiskFault``.

        Call it again until it returns True.
        """
        worker = self._worker
        store = self._store
        assert store is not None
        if worker is not None and not worker.done():
            return False
        was_replacing = self._is_replacing
        self._worker = None
        self._is_received = False
        self._is_replacing = False
        store.remove_incomplete_files()
        if worker is not None and was_replacing:
            self._then(worker.result())
        elif worker is not None:
            worker.exception()  # mark its error as seen
        if self.check_snapshot():
            if self.journal_on_disk.written.check():
                self.journal_on_disk.recover()  # the journal comes first: see ``disk_recovery``
            meta = self._describe_state()
            pieces = self._throttled(self._machine.snapshot())
            self._start(lambda: store.write(meta, pieces), lambda _: self._note_written(meta.last_index))
            self._is_replacing = True
        return not self._is_replacing

    def check_snapshot(self) -> str:
        """Return what has happened to the file of the snapshot; empty for nothing. The worker must be idle."""
        assert self._store is not None
        # The next start would load a foreign snapshot. A node without data leaves it: it may be the real data.
        if self._engine.applied_index > 1:
            self._store.written.check_absence()
        return self._store.written.check()

    def write_snapshot_at_stop(self) -> None:
        """Write a snapshot in this thread, without pauses. Raises ``DiskFault``."""
        assert self._store is not None
        self._store.write(self._describe_state(), self._machine.snapshot())

    def _start(self, work: Callable[[], Any], then: Callable[[Any], None]) -> None:
        self._then = then
        self._worker = asyncio.get_running_loop().run_in_executor(None, work)

    def _count_applied_bytes(self) -> None:
        """Add the size of the entries applied since the last turn."""
        engine = self._engine
        if self._counted_index == engine.applied_index:
            return
        self._busy_s = now_s()
        first = max(self._counted_index + 1, engine.base_index)
        for position in range(first - engine.base_index, engine.applied_index + 1 - engine.base_index):
            self._applied_bytes += len(engine.log[position][0])
        self._counted_index = engine.applied_index

    def compact_through(self, index: int) -> None:
        """Make a snapshot due that includes this applied entry, and keep no trailing entries before it."""
        self._obsolete_index = index

    def _may_begin(self) -> bool:
        """A snapshot that ends with spacers would hide that their indexes still wait for their command."""
        return not self.is_paused and not self._engine.count_open_spacers()

    def _is_due(self) -> bool:
        if self.index < self._obsolete_index or (self._store is not None and self._store.written.damage):
            return True
        count = self._engine.applied_index - max(self.index, 1)
        is_quiet = now_s() - self._busy_s >= QUIET_S
        bytes_max = QUIET_BYTES if is_quiet else APPLIED_BYTES
        return count >= self._entries or (count > 1 and self._applied_bytes >= bytes_max)

    def _describe_state(self) -> SnapshotMeta:
        engine = self._engine
        last = engine.applied_index
        previous_term = engine.term_at(last - 1) if last > 1 else 0
        last_term = engine.term_at(last)
        assert previous_term is not None
        assert last_term is not None
        # Not the current membership: that may come from a later entry, which a new leader can still truncate.
        membership = self._members.log.at(last)
        names = tuple(member.name for member in self._members.log.current.members)
        encoded = encode_membership(membership) if membership is not None else b""
        return SnapshotMeta(
            last_index=last,
            last_term=last_term,
            prev_index=last - 1,
            prev_term=previous_term,
            members=names,
            membership=encoded,
            program=self.state_program,
        )

    def _begin(self) -> None:
        meta = self._describe_state()
        last = meta.last_index
        self._applied_bytes = 0
        store = self._store
        if store is None:
            self.index = last  # an in-memory log needs no snapshot
            self._engine.log.deleteEntriesTo(self._cut_position(last))
            return
        pieces = self._throttled(self._machine.snapshot())
        self._start(lambda: store.write(meta, pieces), lambda _: self._written(last))

    def _note_written(self, last: int) -> None:
        logger.info("snapshot.written", index=last)
        self.index = last
        self._members.log.compact(last)

    def _written(self, last: int) -> None:
        self._note_written(last)
        # The log is cut only now that the snapshot is on disk. In the other order, a crash would lose entries.
        position = self._cut_position(last)
        if position > 0:
            # The worker copies the rest of the journal. The Raft thread then adds only what was appended meanwhile.
            index = self._engine.base_index + position
            self._start(self.journal_on_disk.prepare_cut(position), lambda _: self._cut_before(index))

    def _cut_position(self, last: int) -> int:
        """Return the first log position to keep."""
        end = max(0, last - 1 - self._engine.base_index)  # the snapshot's last two entries always stay
        position = end
        size = 0
        first = max(0, self._obsolete_index - self._engine.base_index)
        while position > first and end - position < TRAILING_ENTRIES and size < TRAILING_BYTES:
            position -= 1
            size += len(self._engine.log[position][0])
        return min([position, *self._positions_of_followers(position)])

    def _positions_of_followers(self, end: int) -> Iterator[int]:
        """Yield the log positions from which the connected followers will continue.

        A follower that is receiving a snapshot continues after that snapshot. Positions that are too far before
        ``end`` are left out.
        """
        engine = self._engine
        followers = self._halts.working_peers
        indexes = []
        if engine.role == LEADER:
            indexes = [engine.match_index.get(node, 0) for node in followers]
        if self._snapshot_sender is not None:
            indexes += self._snapshot_sender.last_indexes
        bytes_max = SENDING_BYTES + SENDING_SNAPSHOTS * (0 if self._store is None else self._store.written.size)
        for index in indexes:
            position = index - engine.base_index
            if 0 <= position < end and self.journal_on_disk.size_between(position, end) <= bytes_max:
                yield position

    def _cut_before(self, index: int) -> None:
        self._engine.log.deleteEntriesTo(index - self._engine.base_index)

    def _throttled(self, pieces: Iterator[bytes]) -> Iterator[bytes]:
        """Yield the pieces in the worker; sleep as long as it computes, and end it with the node."""
        rested_s = time.thread_time()
        for piece in pieces:
            if self._is_ending:
                raise _Ended
            yield piece
            worked_s = time.thread_time() - rested_s
            if worked_s >= REST_S_MIN:
                time.sleep(min(REST_S_MAX, worked_s))
                rested_s = time.thread_time()

    async def close(self) -> None:
        """End the worker. The next start removes its incomplete files."""
        self._is_ending = True
        if self._worker is not None:
            await asyncio.wait([self._worker])
            self._worker.exception()  # mark its error as seen

    # --- receiving ------------------------------------------------------------------------------------

    def receive_chunk(self, identity: str, offset: int, total: int, data: bytes) -> None:
        """Store a part of the leader's snapshot; the worker reads the complete snapshot.

        Raises ``SnapshotDamaged`` for unusable data, ``RaftError`` for disk errors.
        """
        self._busy_s = now_s()  # a snapshot of the outdated state would only delay the received one
        store = self._store
        if store is not None and not self._is_received and not self.is_paused:
            self._is_received = store.accept(identity, offset, total, data)

    @property
    def received_bytes(self) -> tuple[int, int]:
        """Received and total size of the leader's snapshot; zeros if none is being received or restored."""
        return (0, 0) if self._store is None or self.is_paused else self._store.received_bytes

    def _noting_progress(self, pieces: Iterator[bytes]) -> Iterator[bytes]:
        for piece in pieces:
            self._progress.note()
            yield piece

    def _read_received(self, *, is_repair: bool = False) -> "tuple[SnapshotMeta, Any] | SnapshotDamaged":
        """Verify and decode the received snapshot, and set aside a state that it may contradict. Runs in the worker."""
        store = self._store
        assert store is not None
        try:
            meta, pieces = store.received()
            prepared = self._machine.prepare(self._noting_progress(self._throttled(pieces)))
            is_same_program = meta.program == self.state_program == self._program
            if is_repair:
                store.set_aside("repair")
            elif not is_same_program and self._engine.applied_index > 1:
                store.set_aside("other-version")
                self.set_aside_at_s = now_s()
                detail = "another version has computed the leader's snapshot or this node's data"
                logger.warning("data.set_aside", reason="other-version", detail=detail)
            return meta, prepared
        except SnapshotDamaged as damage:
            return damage
        except BadSnapshot as error:
            raise _unusable("The snapshot that the leader sent", error) from None

    def _install(self, read: "tuple[SnapshotMeta, Any] | SnapshotDamaged") -> None:
        """Install the received state, unless the log has passed it meanwhile."""
        store = self._store
        engine = self._engine
        assert store is not None
        self._is_received = False
        if isinstance(read, SnapshotDamaged):
            logger.warning("snapshot.refused", detail=str(read))
            store.abort()
            return
        meta, prepared = read
        # Entries are applied while the worker decodes. A snapshot up to 90 would undo the applied entries 91 to
        # 95.
        if meta.last_index <= engine.applied_index:
            store.abort()
            return
        self.replace_state(meta, prepared)

    def replace_state(self, meta: SnapshotMeta, prepared: Any) -> None:
        """Replace the snapshot file and the state by the received ones. Raises ``RaftError``."""
        store = self._store
        engine = self._engine
        assert store is not None
        # The file comes before the log. After a crash between the two, ``load`` finds the new snapshot and
        # resets the log. A log that was reset first would begin after the end of the old snapshot.
        store.promote()
        self._restore_log(meta, self.journal_on_disk.reset)
        # The disk may fail up to here, and then the state stays as it is.
        self._machine.install(prepared)
        self._note_state(meta)
        engine.applied_index = meta.last_index
        engine.advance_commit(meta.last_index)
        self._members.reconfigure()
        logger.info("snapshot.received", index=meta.last_index)
        self._on_replaced()

    # --- for repairs ----------------------------------------------------------------------------------

    @property
    def is_busy(self) -> bool:
        """Whether a snapshot is being written or read."""
        return self._worker is not None or self._is_received

    def take_snapshot(self) -> bool:
        """Start a snapshot although none is due; False if that is not possible now."""
        if self.is_busy or not self._may_begin() or self._engine.applied_index <= max(self.index, 1):
            return False
        self._begin()
        return True

    def prepare_received(self, then: "Callable[[tuple[SnapshotMeta, Any] | Exception], None]") -> None:
        """Decode the received snapshot in the worker, and pass the result to ``then``.

        A ``RaftError`` is passed to ``then``, too, because a failed repair must not end the node.
        """

        def read() -> "tuple[SnapshotMeta, Any] | Exception":
            try:
                return self._read_received(is_repair=True)
            except RaftError as error:
                return error

        self._start(read, then)


def check_no_gap(snapshot_index: int, first_index: int, advice: str) -> None:
    """Raise ``RaftError`` if the journal begins after the end of the snapshot, which is 0 without one."""
    if first_index > max(snapshot_index, 1):  # every log begins with an empty entry 1
        raise RaftError(
            f"The snapshot is absent or too old for the journal, so the changes between them are missing. {advice}",
            exit_code=EXIT_DISK_FAULT,
        )


def _log_after(meta: SnapshotMeta) -> list[Entry]:
    """Return a log that starts with the end of the snapshot."""
    return [(NO_OPERATION, meta.prev_index, meta.prev_term), (NO_OPERATION, meta.last_index, meta.last_term)]


def _unusable(what: str, error: BadSnapshot) -> RaftError:
    return RaftError(
        f"{what} cannot be used: {error}. {recovery_advice()}",
        exit_code=EXIT_DISK_FAULT,
    )
