"""Explains why a node did not start."""

import contextlib
import errno
import os
import pwd
import resource
from pathlib import Path

from node.dns.table.layout import MAPPED_BYTES
from node.util.shell import quote_word


def explain_start_failure(error: Exception, data_dir: Path | None) -> str:
    """Return the text of the error, or its cause and repair if they are known.

    Such causes are a limit on address space, and a start as root that has left data that this user cannot use.
    """
    cause = error.__cause__ or error
    limit_bytes, _ = resource.getrlimit(resource.RLIMIT_AS)
    if isinstance(cause, OSError) and cause.errno == errno.ENOMEM and limit_bytes != resource.RLIM_INFINITY:
        return (
            f"the address space of this process is limited to {limit_bytes / 2**30:.1f} GiB, but a node reserves "
            f"{MAPPED_BYTES // 2**30} GiB for each answer table, without using that much memory. Remove the limit "
            "with `ulimit -v unlimited`, or with LimitAS=infinity under systemd"
        )
    if data_dir is None or not isinstance(cause, PermissionError) or os.geteuid() == 0:
        return str(error)
    path = Path(str(cause.filename))
    if not os.path.lexists(path):  # the node cannot enter the folder, or cannot create the file there
        path = path.parent
    with contextlib.suppress(OSError):
        if path.is_relative_to(data_dir) and path.stat().st_uid == 0:
            return (
                f"the node cannot use {path}, which belongs to root. If a node still runs as root, stop it. "
                f"Then run `chown -R {_own_user()} {quote_word(data_dir)}` as root, and start the node again"
            )
    return str(error)


def _own_user() -> str:
    """Return this process's user and group as an argument of chown."""
    try:
        return f"{pwd.getpwuid(os.geteuid()).pw_name}:"
    except KeyError:  # usual in a container
        return f"{os.geteuid()}:{os.getegid()}"
