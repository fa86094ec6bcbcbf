"""Keeps another version from replaying the journal with another result.

A changed rule must depend on the format of the cluster. This is the guard for the day when that is forgotten: a node
notes the digest of its State in the file ``checkpoint``, and another program must reach the same digest at that index
before it may open the log. So must the same program after an upgrade of Python or a library. Otherwise a write that
was acknowledged could be refused in the replay, and vanish.
"""

import asyncio
import platform
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

import cryptography
import dns.version
import msgspec
import structlog

from node.cluster.cluster import Machine
from node.state import snapshot
from node.state.state import State
from node.util.files import replace_file
from node.util.paths import exists
from node.util.tasks import start_task
from node.util.text import pluralize
from node.util.threads import run_in_own_thread
from node.util.version import program_id
from node.zone.dnssec.keys import Keyring
from raft.errors import EXIT_WRONG_SETUP, RaftError
from raft.settings import RaftSettings
from raft.state_comparison import INTERVAL_S, TIME_SHARE_MAX
from raft.storage.repair_request import read_repair_request
from raft.storage.stored_log import open_stored_log

logger = structlog.get_logger()

_STOP_S = 10.0
"""Timeout in seconds for the last checkpoint. Hashing a large State takes a few seconds, and the disk may hang."""
FILE_NAME = "checkpoint"
WAIT_S_MAX = 2 * INTERVAL_S
"""Seconds that a check waits for the running node to note its latest changes."""
CHANGES_MIN = 1000
"""Minimum number of changes to replay after a snapshot. Fewer do not show that another version has the same rules."""
_POLL_S = 0.1


class Checkpoint(msgspec.Struct, frozen=True):
    """The digest that a program had at a log index.

    Every version must be able to read it, so keep the existing fields, and give new ones a default.
    """

    program: str
    index: int
    digest: str
    libraries: str = ""

    @property
    def is_own(self) -> bool:
        """Whether it was written by the code that runs now."""
        return (self.program, self.libraries) == (program_id(), _libraries())


def _libraries() -> str:
    """Return the versions of other code that decides whether a change is valid, as by parsing an address."""
    return (
        f"Python {platform.python_version()}, cryptography {cryptography.__version__}, "
        f"dnspython {dns.version.version}, msgspec {msgspec.__version__}"
    )


def read_checkpoint(data_dir: Path) -> Checkpoint | None:
    """Return None if the file is missing or damaged. Raises ``OSError``."""
    try:
        return msgspec.json.decode((data_dir / FILE_NAME).read_bytes(), type=Checkpoint)
    except FileNotFoundError, msgspec.DecodeError, UnicodeDecodeError:
        return None


class CheckpointWriter:
    """Notes the digest of the State every few seconds, and when the node has stopped."""

    def __init__(self, data_dir: Path, state: Callable[[], State]) -> None:
        self._path = data_dir / FILE_NAME
        self._state = state
        self._written: int | None = None
        self._has_failed = False
        self._is_stopping = asyncio.Event()
        self._task: asyncio.Task[None] | None = None

    def start(self) -> None:
        """Call it once this process has locked the data directory."""
        self._task = start_task(self._run(), "notes the digest of the data")

    async def stop(self) -> None:
        """Write the last checkpoint; call it after the log has stopped."""
        self._is_stopping.set()
        if self._task is not None:
            with suppress(TimeoutError):
                async with asyncio.timeout(_STOP_S):
                    await self._task
                    await run_in_own_thread(self._path, partial(self._write, self._state()))

    async def _run(self) -> None:
        while not self._is_stopping.is_set():
            state = self._state()
            work_s = 0.0
            if state.index != self._written:
                work_s = await run_in_own_thread(self._path, partial(self._write, state))
            del state  # an old State must not stay in memory during the wait
            with suppress(TimeoutError):
                await asyncio.wait_for(self._is_stopping.wait(), max(INTERVAL_S, work_s / TIME_SHARE_MAX))

    def _write(self, state: State) -> float:
        """Return the processor seconds that it took."""
        if not state.index:
            return 0.0  # the journal is not replayed yet, and the previous checkpoint is worth more
        started_s = time.thread_time()
        checkpoint = Checkpoint(program_id(), state.index, snapshot.digest(state), _libraries())
        try:
            self._path.with_suffix(".new").touch(0o600)
            replace_file(self._path, msgspec.json.encode(checkpoint) + b"\n")
        except OSError as error:
            if not self._has_failed:  # the journal reports the disk to the status
                logger.warning("checkpoint.failed", file=str(self._path), detail=error.strerror)
            self._has_failed = True
        else:
            self._written = state.index
            self._has_failed = False
        return time.thread_time() - started_s


@dataclass(frozen=True, slots=True)
class DataCheck:
    """The result of a replay that found nothing wrong."""

    format: int
    index: int
    """Log index of the last committed change."""
    compared_index: int
    """The log index up to which the replay is known to give the same data as the node had."""
    written_by: str | None
    """The program that wrote the checkpoint; None without one."""
    compared_changes: int
    """Number of changes that were applied again and compared. Those in the snapshot are not among them."""
    snapshot_index: int
    doubt: str = ""
    """Why the replay does not show that this version has the same rules; empty if it does."""


def guard_start(settings: RaftSettings, keyring: Keyring) -> None:
    """Compare the replay with the checkpoint, if another program wrote that. Raises ``RaftError`` and ``OSError``."""
    if settings.data_dir is None or not has_data(settings):
        return
    if find_repair_source(settings):
        return  # the operator has given this data up
    checkpoint = read_checkpoint(settings.data_dir)
    if checkpoint is not None and not checkpoint.is_own:
        # Later entries are left to the log: a replica that cannot apply one must halt and answer, not end.
        check = _replay(settings, keyring, checkpoint, until_index=checkpoint.index)
        logger.info("data.checked", written_by=checkpoint.program, changes=check.compared_changes)


def find_repair_source(settings: RaftSettings) -> str | None:
    """Return the voter whose data the node takes at its next start. Raises ``RaftError`` and ``OSError``."""
    assert settings.data_dir is not None
    source = read_repair_request(settings.data_dir)
    if source is None or source == settings.node:
        return None
    with open_stored_log(settings) as stored:
        return source if source in stored.voters else None


def has_data(settings: RaftSettings) -> bool:
    """Return whether the node has ever run with its data directory."""
    return settings.data_dir is not None and exists(settings.data_dir / "journal")


def check_data(settings: RaftSettings, keyring: Keyring, wait_s: float = WAIT_S_MAX) -> DataCheck:
    """Load and replay all data of a node that may be running, and compare. Raises ``RaftError`` and ``OSError``."""
    assert settings.data_dir is not None
    checkpoint = read_checkpoint(settings.data_dir)
    if checkpoint is not None and checkpoint.is_own:
        return _replay(settings, keyring, checkpoint)
    with open_stored_log(settings) as stored:
        last_index = stored.last_index if stored.entries else 0
    # The checkpoint is some seconds behind the journal, and a new node has none yet.
    until_s = time.monotonic() + wait_s
    while (checkpoint.index if checkpoint else 0) < last_index and time.monotonic() < until_s:
        time.sleep(_POLL_S)
        checkpoint = read_checkpoint(settings.data_dir) or checkpoint
    check = _replay(settings, keyring, checkpoint)
    return replace(check, doubt=_find_doubt(check, last_index))


def _find_doubt(check: DataCheck, last_index: int) -> str:
    """``last_index`` is the last change that was in the journal when the check began."""
    if check.written_by is None:
        return "the version that ran last has left no result to compare with"
    if check.compared_index < last_index:
        return "the version that ran last has left no result for the latest changes"
    if check.compared_changes < (CHANGES_MIN if check.snapshot_index else 1):
        changes = pluralize(check.compared_changes, "change")
        return (
            f"it could apply only {changes} again; earlier changes cannot be replayed, "
            "because the snapshot holds only their result"
        )
    return ""


def _replay(
    settings: RaftSettings, keyring: Keyring, checkpoint: Checkpoint | None, until_index: int | None = None
) -> DataCheck:
    machine = Machine(lambda _: None, keyring=keyring)
    with open_stored_log(settings) as stored:
        compared_index = stored.snapshot_index  # a snapshot has its own digest, which loading checks
        for index in stored.replay(machine):
            # The snapshot wins over a checkpoint with the same index: a repair may have replaced a wrong State.
            if checkpoint is not None and index == checkpoint.index and index > stored.snapshot_index:
                if snapshot.digest(machine.state) != checkpoint.digest:
                    raise _differs(settings, checkpoint)
                compared_index = index
            if until_index is not None and index >= until_index:
                break
    written_by = None if checkpoint is None else checkpoint.program
    changes = sum(index <= compared_index for _, index, _ in stored.entries)
    return DataCheck(
        machine.state.format, stored.last_index, compared_index, written_by, changes, stored.snapshot_index
    )


def _differs(settings: RaftSettings, checkpoint: Checkpoint) -> RaftError:
    own = program_id()
    former = checkpoint.program
    if checkpoint.libraries not in ("", _libraries()):
        own = f"{own} with {_libraries()}"
        former = f"{former} with {checkpoint.libraries}"
    return RaftError(
        f"This version ({own}) reads the data in {settings.data_dir} differently than version "
        f"{former} did, so confirmed changes could be lost: run that version and report this bug. "
        "If you go back to this version because the versions disagree, first run `qdns node repair --from-node NODE`.",
        exit_code=EXIT_WRONG_SETUP,
    )
