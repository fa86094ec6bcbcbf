"""What a node has written to a file, so that it notices when somebody or something changes the file."""

import errno
import zlib
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import structlog

from raft.consensus.pysyncobj_adapter import now_s
from raft.storage.disk import Disk, FileStat

logger = structlog.get_logger()

_UNKNOWN_SIZE: Final = -1
_PROCESS_ERRORS: Final = (errno.EMFILE, errno.ENFILE, errno.ENOMEM)
"""These errors say nothing about the file."""


@dataclass(frozen=True, slots=True)
class FileDamage:
    """Something that has happened to a file of a running node."""

    path: Path
    what: str
    """The end of a sentence about the file, such as "was deleted"."""
    repaired_at_s: float | None = None
    """When the node wrote the file again, by the monotonic clock; None if it has not yet."""


class WrittenFile:
    """Identity, size and checksum of the file at ``path``. One thread at a time may use it."""

    def __init__(self, disk: Disk, path: Path) -> None:
        self.path = path
        self.size = 0
        self.checksum = 0
        """CRC-32 of the first ``size`` bytes."""
        self.version = 0
        """Counts the files that this node has had at the path; 0 if there was none."""
        self.is_touched = False
        """Whether another process may have written to the file since it was last read."""
        self.last_damage: FileDamage | None = None
        self._disk = disk
        self._stat: FileStat | None = None

    @property
    def damage(self) -> str:
        """What has happened to the file; empty if nothing is known, or if it was written again."""
        last = self.last_damage
        return "" if last is None or last.repaired_at_s is not None else last.what

    def note_read(self, size: int, checksum: int) -> None:
        """The file at the path has these contents. Raises ``OSError``."""
        self._note_version(self._disk.stat(self.path), size, checksum)

    def note_appended(self, data: bytes) -> None:
        self.size += len(data)
        self.checksum = zlib.crc32(data, self.checksum)

    def replace_by(self, source: Path, size: int, checksum: int) -> None:
        """Rename a new file to the path; a damaged or foreign one there is set aside. Raises ``OSError``."""
        if self.check():
            # Each file has its own reason. Otherwise the copy of a journal could push out that of its snapshot.
            self._disk.set_aside(self.path.parent, f"{self.path.name}-damaged", (self.path.name,))
        stat = self._disk.stat(source)
        self._disk.replace(source, self.path)
        self._note_version(stat, size, checksum)
        if self.damage:
            self.last_damage = FileDamage(self.path, self.damage, now_s())
            logger.warning("file.rewritten", file=str(self.path))

    def _note_version(self, stat: FileStat | None, size: int, checksum: int) -> None:
        self._stat = stat
        self.size = size
        self.checksum = checksum
        self.version += 1
        self.is_touched = False

    def allow_any_size(self) -> None:
        """A write has failed, so an unknown part of it follows the known bytes."""
        if self._stat is not None:
            self._stat = self._stat._replace(size=_UNKNOWN_SIZE)

    def note_damage(self, what: str) -> None:
        if not self.damage:
            self.last_damage = FileDamage(self.path, what)
            logger.error("file.damaged", file=str(self.path), detail=f"it {what}")

    def note_read_error(self, error: OSError) -> None:
        if isinstance(error, FileNotFoundError):
            self.note_damage("was deleted")
        elif error.errno not in _PROCESS_ERRORS:
            self.note_damage(f"could not be read ({error.strerror})")

    def check_absence(self) -> None:
        """Count a file as damage if this node has never had one at the path."""
        with suppress(OSError):  # the journal reports the disk
            if not self.version and self._disk.size(self.path) is not None:
                self.note_damage("was created by another process")

    def check(self) -> str:
        """Compare the file's name and size with the known ones, in one system call; return ``damage``."""
        known = self._stat
        if self.damage or not self.version:
            return self.damage
        try:
            stat = self._disk.stat(self.path)
        except OSError as error:
            self.note_read_error(error)
            return self.damage
        if stat is None:
            self.note_damage("was deleted")
        elif known is None or not stat.is_same_file(known):
            self.note_damage("was replaced by another file")
        elif stat.size < self.size:
            self.note_damage("was truncated")
        elif known.size != _UNKNOWN_SIZE:
            if stat.size > self.size:
                self.note_damage("was changed by another process")
            # This node only appends, so its own writes change the size, too.
            self.is_touched |= stat.size == known.size and stat.modified_ns != known.modified_ns
            self._stat = stat
        return self.damage

    def prepare_reading(self) -> "Callable[[], Callable[[], None]]":
        """Return a function for another thread, which reads the whole file. Call its result in this thread."""
        version = self.version
        size = self.size
        checksum = self.checksum
        self.is_touched = False

        def conclude(result: int | OSError) -> None:
            if version != self.version or self.check():
                return
            if isinstance(result, OSError):
                self.note_read_error(result)
            elif result != checksum:
                self.note_damage("was damaged")

        def read() -> Callable[[], None]:
            result: int | OSError
            try:
                result = self._disk.checksum(self.path, size)
            except OSError as error:
                result = error
            return lambda: conclude(result)

        return read
