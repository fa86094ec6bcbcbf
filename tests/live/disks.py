"""Small disks for real nodes: a tmpfs each, in a mount namespace."""

import contextlib
import shutil
import subprocess
from pathlib import Path
from types import TracebackType
from typing import Self

SCRIPT = 'for each in "$@"; do mount -t tmpfs -o size=%d none "$each" || exit 1; done; echo made; cat'


PAGE_BYTES = 4096
"""A page: a tmpfs gives room by the page."""


def delete_contents(folder: Path) -> None:
    """Delete all files on a disk. Removing the folder itself would unmount the disk under its node."""
    for path in list(folder.iterdir()):
        if path.is_dir():
            shutil.rmtree(path, ignore_errors=True)
        else:
            path.unlink(missing_ok=True)


class SmallDisks:
    """A small disk at each folder during the block."""

    def __init__(self, folders: list[Path], size_bytes: int) -> None:
        self._folders = folders
        self._size_bytes = size_bytes
        self._keeper: subprocess.Popen[str] | None = None
        self._held_files: dict[Path, contextlib.ExitStack] = {}

    def __enter__(self) -> Self:
        for folder in self._folders:
            folder.mkdir(parents=True)
        command_prefix = [
            "unshare",
            "-m",
            "--propagation",
            "slave",
            "sh",
            "-c",
            SCRIPT % self._size_bytes,
            "sh",
            *map(str, self._folders),
        ]
        self._keeper = subprocess.Popen(
            command_prefix, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )
        assert self._keeper.stdout is not None
        assert self._keeper.stdout.readline() == "made\n"
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.release_files()
        assert self._keeper is not None
        self._keeper.communicate("", timeout=10)

    def command_prefix(self) -> list[str]:
        """Return the words before a command that sees these disks."""
        assert self._keeper is not None
        return ["nsenter", "-t", str(self._keeper.pid), "-m"]

    def path(self, folder: Path) -> Path:
        """Return the path of a folder for this process."""
        assert self._keeper is not None
        return Path(f"/proc/{self._keeper.pid}/root{folder}")

    def release_files(self) -> None:
        """Close the files that ``fill`` holds. A disk with a deleted open file cannot become read-only."""
        for held in self._held_files.values():
            held.close()

    def fill(self, folder: Path) -> Path:
        """Fill a disk; return the file that uses the space. The disk stays full until that file is deleted.

        A node frees space by itself: after a failed write of the statistics, SQLite deletes its write-ahead log.
        So all files are held open, which keeps their pages.
        """
        held = self._held_files.setdefault(folder, contextlib.ExitStack())
        held.close()
        ballast = self.path(folder) / "ballast"
        for _ in range(2):  # a file may have been created during the first round
            for path in self.path(folder).rglob("*"):
                with contextlib.suppress(FileNotFoundError):
                    if path.is_file() and path != ballast:
                        held.enter_context(path.open("rb"))
            with ballast.open("ab", buffering=0) as file, contextlib.suppress(OSError):
                while file.write(b"x" * PAGE_BYTES):
                    pass
        return ballast
