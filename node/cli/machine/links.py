"""Resolves the path of an output file, so that root follows no other user's symbolic link.

The service's user owns ``/var/backups/quorumdns``, and could make ``today.qdns`` a link to ``/etc/shadow``. It could
also swap a link in after a check. So each folder is opened once, and the next name is looked up from its descriptor.
"""

import contextlib
import errno
import os
import re
import stat
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

_STEPS_MAX = 256
"""Maximum number of names in a path, including those behind its links. In practice, only a loop has more."""


class ResolvedPath(NamedTuple):
    """A name in an open folder. Pass ``folder`` as ``dir_fd``; None is the working directory."""

    folder: int | None
    name: str
    device: int | None = None
    """A descriptor for writing, if the name is a device or a pipe."""


def resolve_path(path: Path, descriptors: contextlib.ExitStack) -> ResolvedPath:
    """Follow the links of a path, whose last name need not exist. ``descriptors`` closes what this opens.

    Raises ``OSError``, also if root would have to follow a link that another user controls.
    """
    folder: int | None = None
    names = _split(str(path))

    def open_name(name: str, flags: int) -> int:
        descriptor = os.open(name, flags, dir_fd=folder)
        descriptors.callback(os.close, descriptor)
        return descriptor

    for _ in range(_STEPS_MAX):
        name = names.pop(0)
        no_follow = os.O_NOFOLLOW
        try:
            entry = open_name(name, os.O_PATH | no_follow)
        except FileNotFoundError:
            if names:
                raise
            return ResolvedPath(folder, name)

        status = os.fstat(entry)
        if stat.S_ISLNK(status.st_mode):
            if not _is_left_to_kernel(name, status, folder, is_last=not names):
                _require_trusted(name, status, folder)
                names = _split(os.readlink("", dir_fd=entry)) + names  # the very link that was checked
                continue
            no_follow = 0
            entry = open_name(name, os.O_PATH)
            status = os.fstat(entry)

        if names:
            folder = entry
        elif _is_special(status):
            device = open_name(name, os.O_WRONLY | no_follow)
            if not os.path.samestat(os.fstat(device), status):
                raise OSError(errno.EBUSY, f"{name} was replaced while it was being opened", str(path))
            return ResolvedPath(folder, name, device)
        else:
            return ResolvedPath(folder, name)
    raise OSError(errno.ELOOP, os.strerror(errno.ELOOP), str(path))


@contextlib.contextmanager
def open_parent(path: Path) -> Iterator[int | None]:
    """Open the folder of a path for use as ``dir_fd``. Raises ``OSError`` like ``resolve_path``."""
    with contextlib.ExitStack() as descriptors:
        # Unlike the name itself, ".." is never a link that would lead to another folder.
        yield resolve_path(path.parent / "..", descriptors).folder


def _split(path: str) -> list[str]:
    """Return the names of a path. The first name of an absolute path is "/"."""
    return re.findall("^/|[^/]+", path)


def _is_special(status: os.stat_result) -> bool:
    return stat.S_IFMT(status.st_mode) not in (stat.S_IFREG, stat.S_IFDIR)


def _is_unrestricted(link: os.stat_result) -> bool:
    """Return whether this process may follow any owner's link: root does not run it, or the link is in /proc."""
    with contextlib.suppress(OSError):  # /proc may not be mounted
        if link.st_dev == os.lstat("/proc/self").st_dev:
            return True
    return os.geteuid() != 0


def _is_left_to_kernel(name: str, link: os.stat_result, folder: int | None, *, is_last: bool) -> bool:
    """Return whether the kernel should follow a link. Only it can follow /proc/self/fd/3 to "pipe:[4711]".

    A link to a regular file is read instead, because that file is replaced through its folder.
    """
    with contextlib.suppress(FileNotFoundError):
        return _is_unrestricted(link) and (not is_last or _is_special(os.stat(name, dir_fd=folder)))
    return False


def _require_trusted(name: str, link: os.stat_result, folder: int | None) -> None:
    """Refuse a link for root, unless it is root's or that of sudo's caller, or only root can change its folder."""
    # In a user namespace, the machine's root has another ID. Whoever owns "/" can replace any file anyway.
    roots = {0, Path("/").stat().st_uid}
    is_own = link.st_uid in roots or str(link.st_uid) == os.environ.get("SUDO_UID")
    folder_status = os.stat(".", dir_fd=folder)
    is_shared = folder_status.st_mode & (stat.S_IWGRP | stat.S_IWOTH)
    is_protected = folder_status.st_uid in roots and not is_shared
    if not (is_own or is_protected or _is_unrestricted(link)):
        reason = f"{name} is another user's symbolic link, which root does not follow"
        raise OSError(errno.EPERM, reason, name)
