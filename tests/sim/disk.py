"""A simulated disk: a power loss drops what is not synced, and it can be full or broken."""

import errno
import itertools
import random
import zlib
from collections.abc import Callable, Collection
from dataclasses import dataclass, field
from pathlib import Path

from raft.storage.disk import FileStat
from raft.storage.set_aside import LOG_FILES

SECTOR_BYTES = 512
DIRECTORY = Path("/sim")
_INODES = itertools.count()


@dataclass
class Blob:
    """The contents of a file."""

    data: bytearray = field(default_factory=bytearray)
    durable: int = 0
    inode: int = field(default_factory=lambda: next(_INODES))


class SimDisk:
    """The disk of one machine."""

    def __init__(self, rng: random.Random) -> None:
        self._rng = rng
        self._names: dict[Path, Blob] = {}
        self._durable_names: dict[Path, Blob] = {}
        self._device = 0
        self.copies: list[tuple[str, dict[str, bytes]]] = []
        """What was set aside: the reason, and the files by name."""
        self.is_full = False
        self.is_broken = False
        self.is_read_only = False
        self.damaged: set[Path] = set()
        """The files that were deleted or damaged, until new ones are on disk."""
        self._renamed: dict[Path, Blob] = {}
        self.syncs = 0
        self.sync_s = 0.0
        """Duration of each ``fdatasync``."""
        self.wait: Callable[[float], None] = lambda _seconds: None
        """Lets time pass for the process that uses the disk."""

    # --- what the log calls ---------------------------------------------------------------------------

    def make_directory(self, path: Path) -> None:
        pass

    def lock(self, path: Path) -> Callable[[], None]:
        self._names.setdefault(path, Blob())
        return lambda: None

    def stat(self, path: Path) -> FileStat | None:
        blob = self._names.get(path)
        if path == DIRECTORY:
            return FileStat(self._device, 0, 0, 0)
        return None if blob is None else FileStat(self._device, blob.inode, len(blob.data), 0)

    def checksum(self, path: Path, size: int) -> int:
        return zlib.crc32(self._named(path).data[:size])

    def size(self, path: Path) -> int | None:
        blob = self._names.get(path)
        return None if blob is None else len(blob.data)

    def read(self, path: Path, offset: int, length: int) -> bytes:
        return bytes(self._named(path).data[offset : offset + length])

    def open_read(self, path: Path) -> "SimFile":
        return SimFile(self, self._named(path))

    def create(self, path: Path) -> "SimFile":
        self._check_space()
        self._names[path] = Blob()
        return SimFile(self, self._names[path])

    def open_append(self, path: Path) -> "SimFile":
        return SimFile(self, self._named(path))

    def truncate(self, path: Path, size: int) -> None:
        blob = self._named(path)
        del blob.data[size:]
        blob.durable = len(blob.data)

    def replace(self, source: Path, target: Path) -> None:
        self._names[target] = self._named(source)
        del self._names[source]
        self._renamed[target] = self._names[target]

    def remove(self, path: Path) -> None:
        self._names.pop(path, None)

    def sync_directory(self, path: Path) -> None:
        self._check_broken()
        self._durable_names = dict(self._names)
        self.damaged -= {path for path, blob in self._renamed.items() if self._names.get(path) is blob}
        self._renamed.clear()

    def set_aside(self, data_dir: Path, reason: str, names: Collection[str] = LOG_FILES) -> Path | None:
        self._check_space()
        self._check_broken()
        present = [name for name in names if data_dir / name in self._names]
        if not present:
            return None
        self.copies.append((reason, {name: bytes(self._names[data_dir / name].data) for name in present}))
        return data_dir / "set-aside" / f"{len(self.copies)}-{reason}"

    # --- what befalls it ------------------------------------------------------------------------------

    def lose_power(self) -> None:
        """Drop what is not synced, completely or partly. New names may be lost, too."""
        if self._rng.random() < 0.5:
            self._names = dict(self._durable_names)
        for blob in self._names.values():
            self._tear(blob)
        self._durable_names = dict(self._names)

    def swap_volume(self, other: "SimDisk") -> None:
        """Mount the files of another disk in place of these, and give it these. Open files still take writes."""
        self._names, other._names = other._names, self._names
        self._durable_names, other._durable_names = other._durable_names, self._durable_names
        self._device ^= 1

    def delete_all(self) -> None:
        """Delete the data directory. Open files still take writes."""
        self.damaged |= {path for path in self._names if path.name in LOG_FILES}
        self._names = {}
        self._durable_names = {}

    def delete(self, path: Path) -> None:
        self.damaged.add(path)
        del self._names[path]
        self._durable_names.pop(path, None)

    def put(self, path: Path, data: bytes) -> None:
        """Replace a file by another one."""
        self.damaged.add(path)
        self._names[path] = self._durable_names[path] = Blob(bytearray(data), len(data))

    def cut_in_half(self, path: Path) -> None:
        self.damaged.add(path)
        self.truncate(path, len(self._named(path).data) // 2)

    def flip_bit(self, path: Path, offset: int) -> None:
        self.damaged.add(path)
        self._named(path).data[offset] ^= 1

    def synced_bytes(self, path: Path) -> bytes:
        """Return what a power loss certainly leaves of a file."""
        blob = self._durable_names.get(path)
        return b"" if blob is None else bytes(blob.data[: blob.durable])

    def _tear(self, blob: Blob) -> None:
        """Lose the end of the data that is not synced, some of its sectors, or a part of one."""
        kind = self._rng.choice(("all", "end", "sectors", "part"))
        begin = blob.durable
        size = len(blob.data)
        if kind == "all":
            del blob.data[begin:]
        elif kind == "end":
            del blob.data[self._rng.randint(begin, size) :]
        elif kind == "sectors":
            self._lose_sectors(blob)
        elif begin < size:
            self._lose(blob, *sorted((self._rng.randint(begin, size), self._rng.randint(begin, size))))
        blob.durable = len(blob.data)

    def _lose_sectors(self, blob: Blob) -> None:
        begin = blob.durable
        size = len(blob.data)
        while begin < size:
            end = min(size, (begin // SECTOR_BYTES + 1) * SECTOR_BYTES)
            if self._rng.random() < 0.5:
                self._lose(blob, begin, end)
            begin = end

    def _lose(self, blob: Blob, begin: int, end: int) -> None:
        is_zero = self._rng.random() < 0.7
        blob.data[begin:end] = bytes(end - begin) if is_zero else self._rng.randbytes(end - begin)

    def _named(self, path: Path) -> Blob:
        if path not in self._names:
            raise FileNotFoundError(errno.ENOENT, "No such file", str(path))
        return self._names[path]

    def _check_space(self) -> None:
        if self.is_read_only:
            raise OSError(errno.EROFS, "Read-only file system")
        if self.is_full:
            raise OSError(errno.ENOSPC, "No space left on device")

    def _check_broken(self) -> None:
        if self.is_broken:
            raise OSError(errno.EIO, "Input/output error")


class SimFile:
    def __init__(self, disk: SimDisk, blob: Blob) -> None:
        self._disk = disk
        self._blob = blob

    def write(self, data: bytes) -> None:
        if self._disk.is_full:
            self._blob.data += data[: len(data) // 2]
        self._disk._check_space()
        self._blob.data += data

    def read(self, offset: int, length: int) -> bytes:
        return bytes(self._blob.data[offset : offset + length])

    def fdatasync(self) -> None:
        self._disk.syncs += 1
        self._disk.wait(self._disk.sync_s)
        self._disk._check_broken()
        self._blob.durable = len(self._blob.data)

    def close(self) -> None:
        pass
