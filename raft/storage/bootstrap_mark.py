"""The file by which an operator lets a new cluster start without some of its listed nodes.

It is in the data directory only until the running node takes it. A file, option or setting that stayed would create
a second cluster on the day that the nodes boot without their volumes.
"""

import fcntl
import os
import time
from contextlib import suppress
from pathlib import Path
from typing import Final

from raft.consensus.member_tracker import MemberTracker
from raft.errors import EXIT_WRONG_SETUP, RaftError, exit_code_of
from raft.settings import RaftSettings
from raft.storage.paths import exists
from raft.storage.stored_log import open_stored_log

FILE_NAME: Final = "bootstrap"
TAKE_TIMEOUT_S: Final = 15.0
_POLL_S: Final = 0.05


def require_empty_voter(settings: RaftSettings) -> None:
    """Raise ``RaftError`` unless this node has started, and could create a cluster. It may be running."""
    assert settings.data_dir is not None
    if settings.role != "voter" or not settings.may_bootstrap:
        problem = "only joins a cluster and cannot create one: run this on a voter whose file lists the initial members"
    elif not exists(settings.data_dir / "journal"):  # a directory that root creates is useless for the node
        problem = f"has no journal in {settings.data_dir}: start the node first"
    elif _has_entries(settings):
        problem = (
            "already has the data of a cluster; if its majority is lost, use `qdns node force-new-cluster`"
        )
    else:
        return
    raise RaftError(f"{settings.node} {problem}.", exit_code=EXIT_WRONG_SETUP)


def _has_entries(settings: RaftSettings) -> bool:
    try:
        with open_stored_log(settings) as log:
            return log.last_index > 0
    except OSError as error:
        raise _unusable(settings, error) from None


def request_bootstrap(settings: RaftSettings, timeout_s: float = TAKE_TIMEOUT_S) -> None:
    """Let the running node create a cluster with a majority of the voters. Raises ``RaftError`` if it will not."""
    assert settings.data_dir is not None
    path = settings.data_dir / FILE_NAME
    deadline_s = time.monotonic() + timeout_s
    try:
        _remove(path)  # of a command that was killed
        with path.open("xb") as file:  # root follows no link that the node's user has put there
            try:
                os.fchmod(file.fileno(), 0o644)
                fcntl.flock(file, fcntl.LOCK_EX)
                while exists(path) and time.monotonic() < deadline_s:
                    time.sleep(_POLL_S)
            finally:
                is_withdrawn = _remove(path)
    except OSError as error:
        raise _unusable(settings, error) from None
    if is_withdrawn:
        raise RaftError(
            f"{settings.node} did not create a cluster: it is not running, or it has met a node with data. "
            "`qdns status` shows the next step.",
            exit_code=EXIT_WRONG_SETUP,
        )


def _remove(path: Path) -> bool:
    """Return whether the file was there. If the node and the command both try, only one of them gets True."""
    try:
        path.unlink()
    except FileNotFoundError:
        return False
    return True


def _is_command_waiting(path: Path) -> bool:
    """Return whether ``request_bootstrap`` holds the lock of the file.

    That function would take the removal of the file for success.
    """
    try:
        with path.open("rb") as file:
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except OSError as error:
        return isinstance(error, BlockingIOError)
    return False


def _unusable(settings: RaftSettings, error: OSError) -> RaftError:
    return RaftError(f"{settings.data_dir} cannot be used: {error.strerror}.", exit_code=exit_code_of(error))


class BootstrapMark:
    """Passes the mark to the running node."""

    def __init__(self, data_dir: Path | None, members: MemberTracker) -> None:
        self._path = None if data_dir is None else data_dir / FILE_NAME
        """None once the file no longer matters."""
        self._members = members
        if self._path is not None and not _is_command_waiting(self._path):
            with suppress(OSError):
                _remove(self._path)  # of a command that was killed

    def run(self) -> None:
        """Take the file while the node waits for a new cluster."""
        if self._path is None:
            return
        if self._members.cluster_id or self._members.cluster_exists:
            self._path = None
            return
        with suppress(OSError):  # the journal reports a failing disk
            if _remove(self._path):
                self._members.is_bootstrap_forced = True
