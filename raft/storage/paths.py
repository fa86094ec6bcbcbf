"""Ask whether a file is there, without taking an error for "no"."""

from pathlib import Path


def exists(path: Path) -> bool:
    """Unlike ``Path.exists``, raise ``OSError`` if that cannot be known. An unreadable log must not look like none."""
    try:
        path.stat()
    except FileNotFoundError, NotADirectoryError:
        return False
    return True
