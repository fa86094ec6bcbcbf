"""The persistent log: entries, term and vote in one file.

``add`` buffers an entry; ``sync`` writes all of them and returns when they are on disk, so a hundred
entries cost one wait. Term and vote are synced at once. After any disk error, all writes fail until
``recover`` has written a new file: after a failed ``fdatasync`` the file's contents are unknown.

Each batch proves that the previous one was completely on disk, so a bad record before the last batch is
damage. A quiet journal gets an empty batch within a second (a seal), and a closed or rewritten one at once.
Only the last moment before a crash can then be mistaken for an incomplete write.

A new file is always written from memory, so it never inherits damage from the old one.
"""

import errno
import os
import zlib
from array import array
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, overload

import structlog
from pysyncobj.journal import Journal

from raft.consensus.pysyncobj_adapter import now_s
from raft.consensus.timeouts import SLOW_SYNC_S
from raft.errors import EXIT_DISK_FAULT, EXIT_TRY_AGAIN, DataInUse, DiskFault, JournalLost, RaftError
from raft.storage.disk import AppendFile, Disk, FileStat, RealDisk
from raft.storage.journal_records import (
    MARK_BYTES,
    SALT_BYTES,
    BadHeader,
    Entry,
    Header,
    RecordType,
    Replayed,
    UnknownJournalVersion,
    decode_header,
    encode_entry,
    encode_header,
    encode_mark,
    encode_meta,
    encode_number,
    read_header,
    replay,
)
from raft.storage.set_aside import JOURNAL_REPLACED
from raft.storage.written_file import WrittenFile

logger = structlog.get_logger()

_BUFFERED_BYTES_MAX: Final = 16 * 1024 * 1024
_COPY_BYTES: Final = 4 * 1024 * 1024
_HEADER_READ_BYTES: Final = 8192
_CHECK_S: Final = 0.05
"""Minimum time between two syncs that check whether the file still has its name.

Not every sync checks this, because each check gives up the interpreter lock.
"""
_MEASURED_SYNCS: Final = 5
_MEASURE_AGAIN_S: Final = 2.0
"""Seconds without a write after which a slow disk is measured with an empty batch.

Otherwise an idle node would consider its disk slow forever.
"""


@dataclass(slots=True)
class _Copy:
    """A new file that is not the journal yet."""

    file: AppendFile
    entries: list[Entry] = field(default_factory=list)
    offsets: "array[int]" = field(default_factory=lambda: array("Q"))
    size: int = 0
    checksum: int = 0
    _buffered: bytearray = field(default_factory=bytearray)

    def add_record(self, record: bytes) -> None:
        self._buffered += record
        self.size += len(record)
        if len(self._buffered) >= _COPY_BYTES:
            self.sync()  # often, because the journal in use waits for earlier writes

    def add_entries(self, entries: Sequence[Entry]) -> None:
        self.entries += entries
        for command, index, term in entries:
            self.offsets.append(self.size)
            self.add_record(encode_entry(index, term, command))

    def catch_up(self, entries: Sequence[Entry]) -> None:
        """Follow the log, which began with the same entry but may have been truncated and extended since."""
        common = min(len(self.entries), len(entries))
        while common and self.entries[common - 1] is not entries[common - 1]:
            common -= 1
        if common < len(self.entries):
            self.add_record(encode_number(RecordType.TRUNCATE, self.entries[common][1]))
            del self.entries[common:]
            del self.offsets[common:]
        self.add_entries(entries[common:])

    def sync(self) -> None:
        self.file.write(bytes(self._buffered))
        self.file.fdatasync()
        self.checksum = zlib.crc32(self._buffered, self.checksum)
        self._buffered.clear()


class WalJournal(Journal):
    """The journal of a node at ``path``; the directory is locked against other processes.

    Positions in ``journal[i]``, ``deleteEntriesFrom`` and ``deleteEntriesTo`` count the entries in the log,
    as in PySyncObj. The constructor and all methods that write raise ``RaftError``.
    """

    def __init__(self, path: Path, cluster: str, node: str, disk: Disk | None = None) -> None:
        self.recent_syncs_s: deque[float] = deque(maxlen=_MEASURED_SYNCS)
        """Duration of the latest writes to disk."""
        self.slowest_sync_s = 0.0
        """The longest of them. Every heartbeat asks for it several times."""
        self._synced_s = 0.0
        self._path = path
        self._disk = disk if disk is not None else RealDisk()
        self.written = WrittenFile(self._disk, path)
        self.lock_path = path.with_suffix(".lock")
        self._volume_mark = path.with_name("other-volume")
        """An empty file beside a journal that was written to another volume. It stops a start from that journal."""
        self._lock_stat: FileStat | None = None
        self._first_device: int | None = None
        self.is_on_other_volume = False
        """Whether the file is on another file system than at the start. It then has all data, but takes no writes."""
        self._unlock: Callable[[], None] = lambda: None
        self._checked_s = float("-inf")
        self._broken: RaftError | None = None
        self._closed = False
        self._buffered = bytearray()
        self._file: AppendFile | None = None
        self._copy: _Copy | None = None
        self._torn_end = b""
        """The incomplete write at the end of the file, for as long as there is no copy of it."""
        self._is_sealed = False
        """Whether the last batch on disk is a seal."""
        self._entries: list[Entry] = []
        self._offsets: array[int] = array("Q")
        self._term = 0
        self._commit = 0
        self._commit_written = 0
        self._vote: str | None = None
        with self._faults("opened"):
            self._disk.make_directory(path.parent)
            self._first_device = self._device()
            try:
                self._lock()
            except BlockingIOError:
                raise DataInUse(
                    f"Another process uses {path.parent}: two nodes cannot share a data directory. Stop the other "
                    "one, or give this node its own.",
                    exit_code=EXIT_TRY_AGAIN,  # the previous process may still be ending
                ) from None
            try:
                self._open(cluster, node)
            except BaseException:
                self._unlock()
                raise

    # Called by PySyncObj

    def add(self, command: bytes, idx: int, term: int) -> None:
        """Buffer an entry. Raises ``ValueError`` if it does not follow the last one."""
        if self._entries and idx != self._entries[-1][1] + 1:
            raise ValueError(f"entry {idx} does not follow entry {self._entries[-1][1]}")
        offset = self._buffer(encode_entry(idx, term, command))
        self._entries.append((bytes(command), idx, term))
        self._offsets.append(offset)

    def clear(self) -> None:
        self._buffer(encode_number(RecordType.TRUNCATE, 0))
        self._entries.clear()
        del self._offsets[:]

    def deleteEntriesFrom(self, entryFrom: int) -> None:  # noqa: N802, N803
        """Remove the entries from this position on."""
        if entryFrom < len(self._entries):
            self._buffer(encode_number(RecordType.TRUNCATE, self._entries[entryFrom][1]))
            del self._entries[entryFrom:]
            del self._offsets[entryFrom:]

    def deleteEntriesTo(self, entryTo: int) -> None:  # noqa: N802, N803
        """Remove the entries before this position: write the rest to a new file."""
        if entryTo > 0:
            kept = self._entries[entryTo:]
            if self._copy is None or self._copy.entries[:1] != kept[:1]:
                self._start_copy(self._head(), kept)
            self._switch(kept, self._commit)

    def prepare_cut(self, position: int) -> Callable[[], None]:
        """Return a function that prepares ``deleteEntriesTo`` by copying the entries that are in the log now.

        Call it once, in any thread. The journal may be used meanwhile, except ``reset``.
        """
        head = self._head()
        kept = self._entries[position:]

        def copy() -> None:
            new = self._start_copy(head, kept)
            with self._faults("rewritten"):
                new.sync()

        return copy

    def size_between(self, begin: int, end: int) -> int:
        """Return the size in bytes of the entries between these positions."""
        return self._offset(end) - self._offset(begin)

    def _offset(self, position: int) -> int:
        return self._offsets[position] if position < len(self._entries) else self.bytes_on_disk

    @overload
    def __getitem__(self, item: int) -> Entry: ...
    @overload
    def __getitem__(self, item: slice) -> list[Entry]: ...
    def __getitem__(self, item: int | slice) -> Entry | list[Entry]:
        return self._entries[item]

    def __len__(self) -> int:
        return len(self._entries)

    def close(self) -> None:
        """Sync and close the file, and unlock the directory."""
        if self._closed:
            return
        self._closed = True
        try:
            if self._broken is None:
                self.sync()
                with suppress(RaftError):  # everything is synced
                    self.seal()
        finally:
            self._drop_copy()
            if self._file is not None:
                self._file.close()
            self._unlock()
            self._broken = self._broken or RaftError(
                f"The journal {self._path} is closed.", exit_code=EXIT_DISK_FAULT
            )

    def setRaftCommitIndex(self, raftCommitIndex: int) -> None:  # noqa: N802, N803
        """Note the commit index; it is written with the next sync."""
        self._commit = raftCommitIndex

    def getRaftCommitIndex(self) -> int:  # noqa: N802
        """Return the last noted commit index; at the start at most the last entry."""
        return self._commit

    def setCurrentTerm(self, term: int, votedForNodeId: str | None) -> None:  # noqa: N802, N803
        """Write term and vote; return when they are on disk."""
        self._term = term
        self._vote = votedForNodeId
        self._buffer(encode_meta(term, votedForNodeId))
        self.sync()

    def getCurrentTerm(self) -> int:  # noqa: N802
        return self._term

    def getVotedForNodeId(self) -> str | None:  # noqa: N802
        return self._vote

    def onOneSecondTimer(self) -> None:  # noqa: N802
        """Seal the last batch, and write the commit index."""
        if self.slowest_sync_s > SLOW_SYNC_S and now_s() - self._synced_s > _MEASURE_AGAIN_S:
            self._is_sealed = False
        self.seal()

    # Our additions

    @property
    def bytes_on_disk(self) -> int:
        """Size of the journal in bytes, including the buffer."""
        return self.written.size + len(self._buffered)

    @property
    def data_dir_id(self) -> str:
        """Identity of this data directory: a new one at the same path has another."""
        return self._header.salt.hex()

    @property
    def needs_sync(self) -> bool:
        """Whether the buffer contains anything."""
        return bool(self._buffered)

    def sync(self) -> None:
        """Write the buffer; return when it is on disk."""
        if self._broken is not None:
            raise self._broken
        if not self._buffered:
            return
        if self._commit != self._commit_written:
            self._buffered += encode_number(RecordType.COMMIT, self._commit)
            self._commit_written = self._commit
        # ``_buffer`` began the batch with a mark without a size, which is known only now.
        self._buffered[:MARK_BYTES] = encode_mark(self._header.salt, len(self._buffered))
        file = self._file
        assert file is not None
        batch = bytes(self._buffered)
        begin_s = now_s()
        with self._faults("written"):
            file.write(batch)
            file.fdatasync()
        self._synced_s = now_s()
        self.recent_syncs_s.append(self._synced_s - begin_s)
        self.slowest_sync_s = max(self.recent_syncs_s)
        self.written.note_appended(batch)
        self._buffered.clear()
        self._is_sealed = False
        # A deleted file takes writes without an error, and they would be acknowledged.
        if self._synced_s - self._checked_s >= _CHECK_S:
            self.check()

    def check(self) -> None:
        """Raise ``DiskFault`` if the file is gone, is another one, is known to be damaged, or is on another volume."""
        self._checked_s = now_s()
        if self.written.check() or self.is_on_other_volume:
            self._broken = self._broken or JournalLost(f"The journal {self._path} {self.written.damage}")
            raise self._broken

    def claim_directory(self) -> bool:
        """Create the directory and its lock again if the lock is gone; return whether it was.

        Raises ``DiskFault``, also if the directory now has data that this node must not replace.
        """
        try:
            self._require_no_other_data()
            stat = self._disk.stat(self.lock_path)
            if stat is not None and self._lock_stat is not None and stat.is_same_file(self._lock_stat):
                return False
            self._disk.make_directory(self._path.parent)
            self._lock()
        except BlockingIOError:
            busy = OSError(errno.EBUSY, "another process has locked it")
            raise DiskFault(f"The directory {self._path.parent} cannot be used", busy) from None
        except OSError as error:
            raise DiskFault(f"The directory {self._path.parent} could not be locked", error) from error
        return True

    def _require_no_other_data(self) -> None:
        # A node starts before its volume is mounted. Its empty journal must not displace the real one.
        if not self.written.check() or self._disk.size(self._path) is None:
            return
        if self._device() != self._first_device:
            raise self._other_volume()
        is_empty = not self._entries or self._entries[-1][1] <= 1  # every log begins with an empty entry 1
        if is_empty and self._has_other_header():
            raise JournalLost(
                f"The journal {self._path} {self.written.damage}",
                "Restart the node, so that it reads that file",
            )

    def _has_other_header(self) -> bool:
        """Return whether the file is the journal of another data directory, and not just a damaged one."""
        try:
            header, _ = decode_header(self._disk.read(self._path, 0, _HEADER_READ_BYTES))
        except UnknownJournalVersion:
            return True
        except BadHeader:
            return False
        return header != self._header

    def _device(self) -> int | None:
        """Return the file system of the directory. That of a file may differ from it, as in an overlay."""
        stat = self._disk.stat(self._path.parent)
        return None if stat is None else stat.device

    def _other_volume(self) -> JournalLost:
        return JournalLost(
            f"The directory {self._path.parent} is on another volume than when the node started",
            "Mount the former volume again, or restart the node if the current volume is the right one",
        )

    def seal(self) -> None:
        """Write an empty batch, unless there is one already or the buffer will be written anyway."""
        if not self._buffered and not (self._is_sealed and self._commit == self._commit_written):
            self._buffer(b"")
            self.sync()
            self._is_sealed = True

    def reset(self, entries: Sequence[Entry]) -> None:
        """Replace all entries at once and durably, after a received snapshot."""
        # A snapshot has only committed entries.
        commit = max(self._commit, entries[-1][1]) if entries else self._commit
        self._replace_entries(entries, commit)

    def reset_at_start(self, entries: Sequence[Entry]) -> None:
        """Like ``reset``, but if the disk fails, only memory changes. The next write raises the error."""
        if self._entries:
            self._set_aside(JOURNAL_REPLACED)
        try:
            self.reset(entries)
        except DiskFault:
            self._entries = list(entries)
            self._offsets = array("Q", [self.written.size] * len(entries))  # until ``recover`` writes them

    def recover(self) -> None:
        """Write a new file from memory after a disk error or damage. Raises ``DiskFault`` if the disk still fails."""
        self._broken = None
        self.is_on_other_volume = False
        with self._faults("rewritten"):
            self._keep_torn_end()
        self._replace_entries(self._entries, self._commit)

    def _replace_entries(self, entries: Sequence[Entry], commit: int) -> None:
        """Write a new file with these entries. Memory changes only if that succeeds."""
        self._start_copy(self._head(), entries)
        self._switch(entries, commit)

    def _buffer(self, record: bytes) -> int:
        """Buffer a record and return its offset."""
        if self._broken is not None:
            raise self._broken
        if len(self._buffered) > _BUFFERED_BYTES_MAX:
            self.sync()
        if not self._buffered:
            self._buffered += encode_mark(self._header.salt)
        offset = self.written.size + len(self._buffered)
        self._buffered += record
        return offset

    # The file

    def _open(self, cluster: str, node: str) -> None:
        if self._disk.size(self._volume_mark) is not None:
            raise RaftError(
                f"{self._path.parent} has only a copy, which {node} wrote when the volume changed under it. Mount "
                f"the former volume. You may use the copy instead only if {node} "
                f"has not run on the former volume since. To do so, delete the file {self._volume_mark}.",
                exit_code=EXIT_TRY_AGAIN,
            )
        size = self._disk.size(self._path)
        if size is None:
            self._take(Header(cluster, node, os.urandom(SALT_BYTES)), Replayed())
            self._replace_entries([], 0)
            return
        data = self._disk.read(self._path, 0, size)
        header, begin = read_header(self._path, data, cluster, node)
        replayed = replay(self._path, data, begin, header.salt)
        self._take(header, replayed)
        self.written.note_read(replayed.end, zlib.crc32(memoryview(data)[: replayed.end]))
        # A node that can read its data answers from it. Its first write raises the error again.
        with suppress(DiskFault), self._faults("opened for writing"):
            self._disk.remove(self._new_path)
            if replayed.end < size:
                if not self._set_aside("torn-write"):
                    self._torn_end = data[replayed.end :]
                    self._keep_torn_end()
                self._disk.truncate(self._path, replayed.end)
            self._file = self._disk.open_append(self._path)
            # A killed process may have synced neither its writes nor the name of a new file.
            self._file.fdatasync()
            self._disk.sync_directory(self._path.parent)

    def _keep_torn_end(self) -> None:
        """Write only the incomplete write to a file, as a copy of the whole journal did not fit. Raises ``OSError``."""
        if not self._torn_end:
            return
        path = self._path.with_suffix(".torn")
        with closing(self._disk.create(path)) as file:
            file.write(self._torn_end)
            file.fdatasync()
        self._disk.sync_directory(path.parent)
        self._torn_end = b""
        logger.info("data.set_aside", reason="torn-write", file=str(path))

    def _set_aside(self, reason: str) -> bool:
        """Try to keep the files before a start drops entries that, by the rules of the log, nobody needs."""
        try:
            folder = self._disk.set_aside(self._path.parent, reason)
        except OSError as error:  # a full disk tears writes, and the node must still come back
            logger.warning("data.not_set_aside", reason=reason, detail=error.strerror)
            return False
        logger.info("data.set_aside", reason=reason, folder=str(folder))
        return True

    def _take(self, header: Header, replayed: Replayed) -> None:
        self._header = header
        self._entries, self._offsets = replayed.entries, replayed.offsets
        self._term, self._vote = replayed.term, replayed.vote
        self._commit = self._commit_written = replayed.commit

    def _head(self) -> bytes:
        """Return the first records of a new file. Term and vote come first, so a file that loses its end has them."""
        head = encode_header(self._header) + encode_mark(self._header.salt)
        return head + encode_meta(self._term, self._vote) + encode_number(RecordType.COMMIT, self._commit)

    def _start_copy(self, head: bytes, entries: Sequence[Entry]) -> _Copy:
        """Begin a new file with these entries."""
        self._drop_copy()
        with self._faults("rewritten"), self._removing_copy_on_error():
            self._copy = copy = _Copy(self._disk.create(self._new_path))
            copy.add_record(head)
            copy.add_entries(entries)
        return copy

    def _switch(self, entries: Sequence[Entry], commit: int) -> None:
        """Complete and seal the new file, rename it to the journal's name, and continue in it."""
        with self._faults("rewritten"), self._removing_copy_on_error():
            copy = self._copy
            assert copy is not None
            copy.catch_up(entries)
            copy.add_record(encode_meta(self._term, self._vote) + encode_number(RecordType.COMMIT, commit))
            copy.add_record(encode_mark(self._header.salt))
            copy.sync()
            if self._device() != self._first_device:
                # A later mount hides this file. A boot without the volume would find it, with an old term and log.
                self._disk.create(self._volume_mark).close()
                self._disk.sync_directory(self._path.parent)
            # The contents are on disk before the name is. So a crash leaves the old file or the complete new one.
            self.written.replace_by(self._new_path, copy.size, copy.checksum)
            self._disk.sync_directory(self._path.parent)
            self.is_on_other_volume = self._device() != self._first_device
        if self.is_on_other_volume:
            # The next start may find either volume, so the node promises nothing that only one of them has.
            self._broken = self._other_volume()
        former = self._file
        self._file = copy.file
        self._copy = None
        if former is not None:
            with suppress(OSError):  # its contents no longer matter
                former.close()
        self._entries, self._offsets = copy.entries, copy.offsets
        self._buffered.clear()
        self._commit = self._commit_written = commit
        self._is_sealed = True

    @contextmanager
    def _removing_copy_on_error(self) -> Iterator[None]:
        try:
            yield
        except OSError:
            self._drop_copy()
            self._disk.remove(self._new_path)  # it may have taken the last free space
            raise

    def _drop_copy(self) -> None:
        copy = self._copy
        self._copy = None
        if copy is not None:
            with suppress(OSError):  # its contents no longer matter
                copy.file.close()

    def _lock(self) -> None:
        """Raises ``BlockingIOError`` if another process has the lock."""
        unlock_former = self._unlock
        self._unlock = lambda: None
        self._lock_stat = None
        unlock_former()
        self._unlock = self._disk.lock(self.lock_path)
        self._lock_stat = self._disk.stat(self.lock_path)

    @property
    def _new_path(self) -> Path:
        return self._path.with_suffix(".new")

    @contextmanager
    def _faults(self, what: str) -> Iterator[None]:
        """Turn a disk error into a ``DiskFault`` that every later call raises, too."""
        if self._broken is not None:
            raise self._broken
        try:
            yield
        except OSError as error:
            self.written.allow_any_size()
            self._broken = DiskFault(f"The journal {self._path} could not be {what}", error)
            raise self._broken from error
