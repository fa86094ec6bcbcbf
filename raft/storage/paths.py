"""Ask whether a file is there, without taking an error for "no"."""

import stat
from pathlib import Path


def exists(path: Path) -> bool:
    """Unlike ``Path.exists``, raise ``OSError`` if that cannot be known. An unreadable log must not look like none."""
    return _read_mode(path) != 0


def is_dir(path: Path) -> bool:
    """Like ``exists``, for a folder."""
    return stat.S_ISDIR(_read_mode(path))


def _read_mode(path: Path) -> int:
    try:
        return path.stat().st_mode
    except FileNotFoundError, NotADirectoryError:
        return 0
