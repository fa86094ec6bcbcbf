"""File operations that the simulation replaces."""

import fcntl
import os
import zlib
from collections.abc import Callable, Collection
from pathlib import Path
from typing import Final, NamedTuple, Protocol

from raft.storage.paths import exists
from raft.storage.set_aside import LOG_FILES, set_aside

_FILE_MODE: Final = 0o600
_DIRECTORY_MODE: Final = 0o700
_READ_BYTES: Final = 1024 * 1024


class FileStat(NamedTuple):
    """Identity, size in bytes and time of modification of a file."""

    device: int
    inode: int
    size: int
    modified_ns: int

    def is_same_file(self, other: "FileStat") -> bool:
        return (self.device, self.inode) == (other.device, other.inode)


class AppendFile(Protocol):
    """A file that only grows. Every method raises ``OSError``."""

    def write(self, data: bytes) -> None:
        """Append all bytes. They may be lost until ``fdatasync`` has returned."""

    def fdatasync(self) -> None:
        """Return when everything written is on disk. After an error, the contents are unknown."""

    def close(self) -> None:
        """Close the file."""


class ReadFile(Protocol):
    """An open file; it stays readable after it was replaced. Every method raises ``OSError``."""

    def read(self, offset: int, length: int) -> bytes:
        """Return up to ``length`` bytes from ``offset``."""

    def close(self) -> None:
        """Close the file."""


class Disk(Protocol):
    """Files by path. Every method raises ``OSError``."""

    def make_directory(self, path: Path) -> None:
        """Create the directory and its missing parents."""

    def lock(self, path: Path) -> Callable[[], None]:
        """Lock the file against other processes, and return a function that unlocks it.

        Raises ``BlockingIOError`` if the file is already locked.
        """

    def size(self, path: Path) -> int | None:
        """Return the size in bytes, None if there is no file."""

    def stat(self, path: Path) -> FileStat | None:
        """Return None if there is no file."""

    def checksum(self, path: Path, size: int) -> int:
        """Return the CRC-32 of the first ``size`` bytes, as the disk has them."""

    def read(self, path: Path, offset: int, length: int) -> bytes:
        """Return up to ``length`` bytes from ``offset``."""

    def open_read(self, path: Path) -> ReadFile:
        """Open an existing file for reading."""

    def create(self, path: Path) -> AppendFile:
        """Open a new, empty file; replace an existing one."""

    def open_append(self, path: Path) -> AppendFile:
        """Open an existing file."""

    def truncate(self, path: Path, size: int) -> None:
        """Truncate the file; return when that is on disk."""

    def replace(self, source: Path, target: Path) -> None:
        """Rename the file; replace an existing one."""

    def remove(self, path: Path) -> None:
        """Remove the file if it exists."""

    def sync_directory(self, path: Path) -> None:
        """Return when the names in the directory are on disk."""

    def set_aside(self, data_dir: Path, reason: str, names: Collection[str] = LOG_FILES) -> Path | None:
        """Keep a copy of files that stay in use; see ``raft.storage.set_aside``."""


class _RealFile:
    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor

    def write(self, data: bytes) -> None:
        rest = memoryview(data)
        while rest:
            rest = rest[os.write(self._descriptor, rest) :]

    def fdatasync(self) -> None:
        os.fdatasync(self._descriptor)

    def read(self, offset: int, length: int) -> bytes:
        return os.pread(self._descriptor, length, offset)

    def close(self) -> None:
        os.close(self._descriptor)


class RealDisk:
    """The file system of this machine."""

    def make_directory(self, path: Path) -> None:
        """Create it with access for this user only; return when its name is on disk."""
        if not path.is_dir():
            self.make_directory(path.parent)
            path.mkdir(_DIRECTORY_MODE, exist_ok=True)
            self.sync_directory(path.parent)

    def lock(self, path: Path) -> Callable[[], None]:
        """Lock with ``flock``: the kernel unlocks it when the process ends. That works on a read-only disk, too."""
        descriptor = os.open(path, os.O_RDONLY | os.O_CREAT | os.O_CLOEXEC, _FILE_MODE)
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError:
            os.close(descriptor)
            raise
        return lambda: os.close(descriptor)

    def size(self, path: Path) -> int | None:
        try:
            return path.stat().st_size
        except FileNotFoundError:
            return None

    def stat(self, path: Path) -> FileStat | None:
        try:
            status = path.stat()
        except FileNotFoundError:
            return None
        return FileStat(status.st_dev, status.st_ino, status.st_size, status.st_mtime_ns)

    def checksum(self, path: Path, size: int) -> int:
        checksum = 0
        with path.open("rb", buffering=0) as file:
            os.posix_fadvise(file.fileno(), 0, size, os.POSIX_FADV_DONTNEED)  # the cache would hide damage
            while piece := file.read(min(size, _READ_BYTES)):
                checksum = zlib.crc32(piece, checksum)
                size -= len(piece)
        return checksum

    def read(self, path: Path, offset: int, length: int) -> bytes:
        with path.open("rb") as file:
            file.seek(offset)
            return file.read(length)

    def open_read(self, path: Path) -> ReadFile:
        return _RealFile(os.open(path, os.O_RDONLY | os.O_CLOEXEC))

    def create(self, path: Path) -> AppendFile:
        flags = os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_APPEND | os.O_CLOEXEC
        return _RealFile(os.open(path, flags, _FILE_MODE))

    def open_append(self, path: Path) -> AppendFile:
        return _RealFile(os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CLOEXEC))

    def truncate(self, path: Path, size: int) -> None:
        """Truncate, then fsync: fdatasync does not cover the size."""
        descriptor = os.open(path, os.O_WRONLY | os.O_CLOEXEC)
        try:
            os.ftruncate(descriptor, size)
            os.fsync(descriptor)
        finally:
            os.close(descriptor)

    def replace(self, source: Path, target: Path) -> None:
        source.replace(target)

    def remove(self, path: Path) -> None:
        if exists(path):  # on a read-only disk, even removing a missing file fails
            path.unlink(missing_ok=True)

    def sync_directory(self, path: Path) -> None:
        descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            os.fsync(descriptor)
        finally:
            os.close(descriptor)

    def set_aside(self, data_dir: Path, reason: str, names: Collection[str] = LOG_FILES) -> Path | None:
        return set_aside(data_dir, reason, names)
