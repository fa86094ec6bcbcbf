"""A disk whose operations fail."""

import errno
import os
from pathlib import Path

from raft.storage.disk import AppendFile, RealDisk


class FailingDisk(RealDisk):
    """Fails on request, and counts later calls."""

    def __init__(self) -> None:
        self.fails: str | None = None
        self.number = errno.EIO
        self.calls_after_failure = 0

    def check(self, what: str) -> None:
        if self.fails is None:
            return
        self.calls_after_failure += 1
        if self.fails == what:
            raise OSError(self.number, os.strerror(self.number))

    def create(self, path: Path) -> AppendFile:
        self.check("create")
        return FailingFile(self, super().create(path))

    def open_append(self, path: Path) -> AppendFile:
        return FailingFile(self, super().open_append(path))

    def replace(self, source: Path, target: Path) -> None:
        self.check("replace")
        super().replace(source, target)

    def sync_directory(self, path: Path) -> None:
        self.check("sync_directory")
        super().sync_directory(path)


class FailingFile:
    def __init__(self, disk: FailingDisk, file: AppendFile) -> None:
        self.disk = disk
        self.file = file

    def write(self, data: bytes) -> None:
        if self.disk.fails == "write":
            self.file.write(data[: len(data) // 2])
        self.disk.check("write")
        self.file.write(data)

    def fdatasync(self) -> None:
        self.disk.check("fdatasync")
        self.file.fdatasync()

    def close(self) -> None:
        self.file.close()
