"""Keeps the data that a repair or an operator replaces.

Each copy is a folder such as ``set-aside/3-20260114T093000Z-repair``, with the files of a data directory. It is inside
the data directory, because that may be a mount point, or the only place where the node can write.
"""

import errno
import os
import re
import shutil
import time
from collections.abc import Collection
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from raft.storage.paths import exists, is_dir

FOLDER: Final = "set-aside"
LOG_FILES: Final = ("commit", "snapshot", "journal")
"""The files with the replicated data.

The journal is moved last, because a node that finds no journal would start from the remaining files.
"""
BYTES_MAX: Final = 1024**3
DISK_SHARE_MAX: Final = 0.1
COPIES_MAX: Final = 20
LOCK_NAME: Final = "journal.lock"
JOURNAL_REPLACED: Final = "journal-replaced"
"""The ``reason`` to give when the journal is about to be replaced. Its copy then takes no extra space."""
_STAYING: Final = (FOLDER, LOCK_NAME, "lost+found")
_ROUTINE_REASONS: Final = ("torn-write", JOURNAL_REPLACED, "join-undone")
"""Copies with these reasons are deleted first, because they rarely hold a write that exists nowhere else."""
_INCOMPLETE: Final = "incomplete"
_NAME: Final = re.compile(r"(\d+)-\d{8}T\d{6}Z-(.+)")
_DIRECTORY_MODE: Final = 0o700


@dataclass(frozen=True, slots=True)
class SetAsideCopy:
    """One folder below ``set-aside``."""

    number: int
    """Gives the order. The time in the name cannot, because the clock may have been wrong."""
    reason: str
    path: Path

    def size(self) -> int:
        """Return the size of its files in bytes."""
        return sum(path.lstat().st_size for path in self.path.rglob("*") if not path.is_dir())

    def log_size(self) -> int:
        """Return the size of its replicated data in bytes, without files such as the query statistics."""
        return sum(path.lstat().st_size for path in self.path.iterdir() if path.name in LOG_FILES)


def data_names(data_dir: Path) -> list[str]:
    """Return the sorted names in a data directory; none if it counts as empty. Raises ``OSError``."""
    if not is_dir(data_dir):
        return []
    return sorted(path.name for path in data_dir.iterdir() if path.name not in _STAYING)


def list_copies(data_dir: Path) -> list[SetAsideCopy]:
    """Return the complete copies, oldest first. Raises ``OSError``."""
    folder = data_dir / FOLDER
    matches = [_NAME.fullmatch(path.name) for path in folder.iterdir()] if is_dir(folder) else []
    copies = [SetAsideCopy(int(match[1]), match[2], folder / match[0]) for match in matches if match]
    return sorted(copies, key=lambda copy: copy.number)


def set_aside(
    data_dir: Path, reason: str, names: Collection[str] = LOG_FILES, *, empty: bool = False
) -> Path | None:
    """Keep a copy of these files of a data directory, and return its folder; None if none of them exists.

    The caller has the lock of the journal. ``reason`` is a word for the folder's name, such as ``repair``. With
    ``empty``, all other files follow them, and the directory then counts as empty; that takes no space. Otherwise the
    files stay in use, and only the snapshot takes no space.

    The copy is on disk when this returns. After a crash, the data directory or the copy has all of ``names``.
    Older copies are deleted beyond the limits, but never the newest or the largest one of each reason.

    Raises ``OSError``, as on a full disk. Then nothing is lost, and no incomplete copy takes space.
    """
    present = data_names(data_dir)
    kept = [name for name in names if name in present]
    if not (present if empty else kept):
        return None
    copies = list_copies(data_dir)
    if empty and copies and _was_interrupted(data_dir, copies[-1], kept):
        target = copies[-1].path
    else:
        number = copies[-1].number + 1 if copies else 1
        target = data_dir / FOLDER / f"{number}-{time.strftime('%Y%m%dT%H%M%SZ', time.gmtime())}-{reason}"
        # A node replaces its snapshot by another file, but changes the other files in place.
        linked = kept if empty else ("snapshot", "journal") if reason == JOURNAL_REPLACED else ("snapshot",)
        _write_copy(data_dir, kept, target, linked)
    if empty:
        for name in present:
            if name not in kept:
                (data_dir / name).replace(target / name)
        _sync(target)
        for name in kept:
            (data_dir / name).unlink()
            _sync(data_dir)
        _sync(data_dir)
    with suppress(OSError):  # the copy is made, and the next call tries again
        _delete_old_copies(data_dir)
    return target


def _was_interrupted(data_dir: Path, newest: SetAsideCopy, names: Collection[str]) -> bool:
    """Return whether an earlier call has made this copy, but has not emptied the directory."""
    # Only ``empty`` links all files. A second copy would lack the files that have left already.
    return "journal" in names and all(
        exists(newest.path / name) and (newest.path / name).samefile(data_dir / name) for name in names
    )


def _write_copy(data_dir: Path, names: Collection[str], target: Path, linked: Collection[str]) -> None:
    incomplete = target.with_name(_INCOMPLETE)
    target.parent.mkdir(_DIRECTORY_MODE, exist_ok=True)
    shutil.rmtree(incomplete, ignore_errors=True)
    try:
        incomplete.mkdir(_DIRECTORY_MODE)
        for name in names:
            _copy_file(data_dir / name, incomplete / name, may_link=name in linked)
        _sync(incomplete)
        incomplete.rename(target)
    except OSError:
        shutil.rmtree(incomplete, ignore_errors=True)
        raise
    _sync(target.parent)
    _sync(data_dir)


def _copy_file(source: Path, target: Path, *, may_link: bool) -> None:
    if source.is_dir():  # no file could take its name
        source.rename(target)
    elif may_link:
        with suppress(OSError):  # some file systems have no hard links
            target.hardlink_to(source)
    if not exists(target):
        # A node needs space for another journal to cut it, and to go on after a full disk.
        if shutil.disk_usage(target.parent).free < 2 * source.stat().st_size:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        try:
            shutil.copy2(source, target)
        except OSError as error:
            if error.errno not in (errno.EIO, errno.EACCES):
                raise
            target.unlink(missing_ok=True)
            target.hardlink_to(source)  # a file that cannot be read can still be kept
    with suppress(PermissionError):
        _sync(target)


def _delete_old_copies(data_dir: Path) -> None:
    copies = list_copies(data_dir)
    sizes = {copy: copy.size() for copy in copies}
    bytes_max = min(BYTES_MAX, DISK_SHARE_MAX * shutil.disk_usage(data_dir).total)
    # By reason, so that the torn end of a journal does not push out the data of a whole cluster.
    newest = {copy.reason: copy for copy in copies}
    # An operator who repeats a failed recovery sets an almost empty directory aside. The real data is the copy before.
    largest = {copy.reason: copy for copy in sorted(copies, key=SetAsideCopy.log_size)}
    staying = {*newest.values(), *largest.values()}
    for copy in sorted(copies, key=lambda copy: copy.reason not in _ROUTINE_REASONS):
        if copy not in staying and (len(sizes) > COPIES_MAX or sum(sizes.values()) > bytes_max):
            # A crash must not leave half a copy under the name of a complete one.
            shutil.rmtree(copy.path.rename(copy.path.with_name(_INCOMPLETE)))
            del sizes[copy]


def _sync(path: Path) -> None:
    descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
