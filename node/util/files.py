"""Small files that must survive a crash."""

import os
from functools import partial
from pathlib import Path


def replace_file(path: Path, content: bytes, mode: int = 0o666) -> None:
    """Replace a file in one step, and wait for the disk. Raises OSError."""
    fresh = path.with_suffix(".new")
    with open(fresh, "wb", opener=partial(os.open, mode=mode)) as file:
        file.write(content)
        file.flush()
        os.fdatasync(file.fileno())
    fresh.replace(path)
    sync_folder(path.parent)


def sync_folder(folder: Path, dir_fd: int | None = None) -> None:
    """Wait until the names in a folder are on the disk; before, a crash could undo a rename. Raises OSError."""
    descriptor = os.open(folder, os.O_RDONLY, dir_fd=dir_fd)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
