"""Lets a command that root has started run a node with the user and the folders of the systemd service."""

import os
import pwd
import struct
from pathlib import Path

from node.cli.api_address import SOCKET
from node.cli.errors import ExitCode, Failure, os_reason
from node.cli.machine.installation import DATA_HOME, HOME
from node.cli.machine.systemd import SERVICE
from node.dns.worker.sandbox import CAPABILITY_VERSION_3, call_libc

_PR_SET_DUMPABLE = 4
_PR_SET_KEEPCAPS = 8
_NET_BIND_SERVICE = 1 << 10


def become_service_user() -> None:
    """Give up root's rights for good, except that to listen on port 53. Raises ``Failure``.

    Call it before any thread starts, because capabilities belong to a thread.
    """
    try:
        user = pwd.getpwnam(SERVICE)
    except KeyError:
        raise Failure(
            f"the user {SERVICE} does not exist", ExitCode.CONFIG, hint=f"useradd --system {SERVICE}"
        ) from None
    try:
        _prepare_folder(DATA_HOME, 0o700, user)
        _prepare_folder(SOCKET.parent, 0o750, user)  # systemd removes it when the service stops
        os.environ.update(
            HOME=user.pw_dir, STATE_DIRECTORY=str(DATA_HOME), RUNTIME_DIRECTORY=str(SOCKET.parent)
        )
        os.chdir(HOME)
        os.umask(0o077)
        os.initgroups(SERVICE, user.pw_gid)
        os.setgid(user.pw_gid)
        call_libc("prctl", _PR_SET_KEEPCAPS, 1, 0, 0, 0)
        os.setuid(user.pw_uid)
        effective_and_permitted = struct.pack("=II16x", _NET_BIND_SERVICE, _NET_BIND_SERVICE)
        call_libc("capset", struct.pack("=Ii", CAPABILITY_VERSION_3, 0), effective_and_permitted)
        call_libc("prctl", _PR_SET_DUMPABLE, 1, 0, 0, 0)  # otherwise /proc/self stays root's
    except OSError as error:
        place = f"{error.filename}: " if error.filename else ""
        raise Failure(f"cannot run as the user {SERVICE}: {place}{os_reason(error)}", ExitCode.CONFIG) from None


def _prepare_folder(folder: Path, mode: int, user: pwd.struct_passwd) -> None:
    """Create a folder, and give it to the user with its contents if it has another owner, as systemd does."""
    folder.mkdir(mode, exist_ok=True)
    if folder.stat().st_uid == user.pw_uid:
        return
    # From the bottom up, so that the user cannot put links into a folder that root still works in.
    for _, folders, files, descriptor in os.fwalk(folder.resolve(), topdown=False):
        for name in (*folders, *files):
            os.chown(name, user.pw_uid, user.pw_gid, dir_fd=descriptor, follow_symlinks=False)
    os.chown(folder, user.pw_uid, user.pw_gid)
