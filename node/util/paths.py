"""Ask whether a file is there, without taking an error for "no".

``Path.exists`` and its siblings return False for every error. So an unreadable list of revoked certificates would look
like an empty one. ``raft`` has its own ``exists``, because importing that package is slow.
"""

import errno
import stat
from pathlib import Path

_ABSENT = (errno.ENOENT, errno.ENOTDIR, errno.ELOOP, errno.ENAMETOOLONG)


def exists(path: Path) -> bool:
    """Return whether a path leads to anything. Raises ``OSError`` if that cannot be known."""
    return _read_mode(path) != 0


def is_file(path: Path) -> bool:
    """Like ``exists``, for a regular file."""
    return stat.S_ISREG(_read_mode(path))


def is_dir(path: Path) -> bool:
    """Like ``exists``, for a folder."""
    return stat.S_ISDIR(_read_mode(path))


def _read_mode(path: Path) -> int:
    try:
        return path.stat().st_mode
    except ValueError:  # no file can have such a name
        return 0
    except OSError as error:
        if error.errno in _ABSENT:
            return 0
        raise
