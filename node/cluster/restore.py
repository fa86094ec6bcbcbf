"""Start an empty cluster from a backup.

The whole file is verified before the node starts. Every node that was given the file tries to write it to the log: the
leader if it has the file, else the first such node by name, and any of them when there is no progress.
``node.state.apply.restore`` applies it.
"""

import asyncio
import os
import time
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import dataclass
from itertools import islice
from pathlib import Path
from typing import Any, BinaryIO

import structlog

from node.cluster.cluster import Cluster
from node.cluster.leader_tasks import find_shared_format
from node.state.apply.restore import NOT_EMPTY, SERIAL_STEP_MAX, pieces_for_log
from node.state.apply.signing import require_signing_secrets
from node.state.backup import BackupHeader, BackupReader, BadBackup
from node.state.model.command import Command, Member, RestorePieces, StartRestore
from node.state.node_tags import decode
from node.state.snapshot import BadState
from node.state.state import Refused, State
from node.util.progress import show_progress
from node.util.shell import quote_word
from node.util.times import to_datetime
from node.zone.dnssec.keys import NO_KEYRING, CannotSign, Keyring
from raft.formats import FORMAT
from raft.proposal import Committed, NotCommitted, Outcome
from raft.status import RaftStatus
from raft.storage.set_aside import data_names

logger = structlog.get_logger()

RESTORE_MARK = "restoring"
"""File in the data directory with the checksum of the backup that is being restored."""
PIECES_PER_ENTRY = 2
"""Pieces in one log entry. Two hold a thousand RRsets, which is small enough not to delay heartbeats."""
ENTRY_BYTES = 256 * 1024
PAUSE_S = 0.1
STALLED_S = 2.0
"""Seconds without progress after which any node with the file proposes."""
SERIALS_PER_S = 100
SERIAL_STEP_MIN = 65_536
LOG_INTERVAL_S = 1.0
_START_OVER = (
    "To go back to the backup, stop all nodes, run qdns node set-aside on each, and start this one first, "
    "with qdns restore."
)
_LEFT_TO_DO = (
    "When the cluster is running again, run qdns zone secondaries to find secondaries that are ahead. For each push "
    "target, run qdns push diff TARGET to find servers that were added after the backup, and look at the target itself "
    "for names that were created after the backup."
)


class CannotRestore(Exception):
    """The backup cannot be restored; the message says why and what to do."""


@dataclass(frozen=True, slots=True)
class BackupFile:
    """A verified backup."""

    path: Path
    header: BackupHeader
    checksum: str
    descriptor: int | None = None
    """The open file, for a process that has given up the right to open ``path``."""

    @property
    def source(self) -> str:
        """The cluster and the time of the backup, as words that can follow "the backup of"."""
        taken = to_datetime(self.header.taken_at_ms)
        return f"{self.header.cluster} from {taken:%Y-%m-%d %H:%M:%S} UTC"


def _open_backup(path: Path, descriptor: int | None) -> BinaryIO:
    if descriptor is None:
        return path.open("rb")
    os.lseek(descriptor, 0, os.SEEK_SET)
    return os.fdopen(descriptor, "rb", closefd=False)


def read_backup(
    path: Path, cluster: str, of: str | None, keyring: Keyring = NO_KEYRING, descriptor: int | None = None
) -> BackupFile:
    """Verify a backup of this cluster, or of the cluster ``of``.

    Raises ``CannotRestore``, also if ``keyring`` cannot decrypt the keys of signed zones.
    """
    logger.info("restore.checking", file=str(path))
    try:
        with _open_backup(path, descriptor) as file, show_progress("Verifying the backup"):
            reader = BackupReader(file)
            _require_cluster(path, reader.header.cluster, cluster, of)
            require_signing_secrets(reader.survey().state, keyring)
    except CannotSign as error:
        raise CannotRestore(
            f"the backup {path} has signed zones, and this node cannot sign: {error}. "
            "Use the [encryption] secret that was set when the backup was made."
        ) from None
    except BadBackup as error:
        raise CannotRestore(f"the backup {path} is not valid: {error}. Use another one.") from None
    except OSError as error:
        reason = (error.strerror or str(error)).lower()
        raise CannotRestore(f"the backup {path} cannot be read: {reason}.") from None
    return BackupFile(path, reader.header, reader.checksum, descriptor)


def _require_cluster(path: Path, origin: str, cluster: str, of: str | None) -> None:
    if of is not None and of != origin:
        raise CannotRestore(f"the backup {path} is from the cluster {origin}, not {of}.")
    if of is None and origin != cluster:
        raise CannotRestore(
            f"the backup {path} is from the cluster {origin}, but this is {cluster}. "
            f"To restore it anyway, add --cluster {quote_word(origin)}"
        )


def claim_data_dir(data_dir: Path, backup: BackupFile) -> None:
    """Mark an empty data directory as being restored; a marked one continues with the same backup.

    Raises ``CannotRestore`` if it contains anything else.
    """
    mark = data_dir / RESTORE_MARK
    try:
        data_dir.mkdir(0o700, parents=True, exist_ok=True)
        present = data_names(data_dir)
        if present in ([], [RESTORE_MARK]):  # the mark alone may be incomplete, and nothing depends on it yet
            with mark.open("w", encoding="ascii") as file:
                file.write(f"{backup.checksum}\n")
                file.flush()
                os.fsync(file.fileno())
        elif RESTORE_MARK in present and mark.read_text("ascii").strip() != backup.checksum:
            raise CannotRestore(
                f"the restore of another backup into {data_dir} was interrupted. Continue with that file. {_START_OVER}"
            )
        elif RESTORE_MARK not in present:
            raise CannotRestore(
                f"the data directory {data_dir} contains {present[0]}, "
                "but a backup can only be restored into an empty cluster. "
                f"Start with qdns run to go on with this data. {_START_OVER}"
            )
    except (OSError, UnicodeDecodeError) as error:
        raise CannotRestore(f"the data directory {data_dir} cannot be used: {error}.") from None


def release_data_dir(data_dir: Path) -> None:
    """Remove the mark after the restore."""
    (data_dir / RESTORE_MARK).unlink(missing_ok=True)


def serial_step(taken_at_ms: int, now_ms: int) -> int:
    """Return by how much to increase the serials of the backup, so that secondaries with later serials transfer.

    Allows for 100 changes of a zone per second since the backup, up to the limit of RFC 1982 section 3.2.
    """
    elapsed_s = max(0, now_ms - taken_at_ms) // 1000
    return max(SERIAL_STEP_MIN, min(SERIALS_PER_S * elapsed_s, SERIAL_STEP_MAX))


class Restorer:
    """Writes a backup to the log, together with other nodes that have the same file."""

    def __init__(
        self,
        cluster: Cluster,
        backup: BackupFile,
        members: tuple[Member, ...],
        now_ms: Callable[[], int],
        sleep: Callable[[float], Awaitable[None]] = asyncio.sleep,
        monotonic_s: Callable[[], float] = time.monotonic,
    ) -> None:
        self._monotonic_s = monotonic_s
        self._cluster = cluster
        self._backup = backup
        self._members = members
        self._now_ms = now_ms
        self._sleep = sleep
        self._parts = _Parts(backup)
        # -1 means that the restore has not started. This value differs, so the first step restarts the timer.
        self._position = -2
        self._log_at_s = time.monotonic() + LOG_INTERVAL_S
        self._progress_at_s = monotonic_s()

    async def run(self) -> None:
        """Return when the backup is restored. Raises ``CannotRestore``."""
        logger.info("restore.waiting", source=self._backup.source, file=str(self._backup.path))
        try:
            while not self._cluster.state.seeded:
                self._log_progress()
                if not await self._step():
                    await self._sleep(PAUSE_S)
        finally:
            self._parts.close()
        if self._cluster.state.restored != self._backup.checksum:
            raise CannotRestore(
                f"the cluster has already been seeded, so the backup was not restored. {_START_OVER}"
            )
        logger.info("restore.finished", source=self._backup.source, hint=_LEFT_TO_DO)

    def _log_progress(self) -> None:
        """The terminal of ``qdns restore`` shows the node's log, so the progress goes there."""
        restoring = self._cluster.state.restoring
        if restoring is not None and time.monotonic() >= self._log_at_s:
            self._log_at_s = time.monotonic() + LOG_INTERVAL_S
            zones = f"{len(restoring.content.zones)} of {self._backup.header.zones}"
            logger.info("restore.progress", zones=zones, parts=restoring.next)

    async def _step(self) -> bool:
        """Propose the next part if it is this node's turn; return False to wait before the next step."""
        state = self._cluster.state
        place = -1 if state.restoring is None else state.restoring.next
        if place != self._position:
            self._position, self._progress_at_s = place, self._monotonic_s()
        if state.restoring is not None and state.restoring.checksum != self._backup.checksum:
            raise CannotRestore(
                f"another backup ({state.restoring.source}) is already being restored. Give all nodes the same file."
            )
        status = self._cluster.status()
        is_stalled = self._monotonic_s() - self._progress_at_s >= STALLED_S
        if status.leader is None or not status.has_quorum or not (is_stalled or _has_turn(status)):
            return False
        if self._backup.header.state_format > state.format:
            return False  # the leader enables the format when all voters read it
        if state.restoring is None and state.format < find_shared_format(FORMAT, status):
            return False  # it does so only in an empty cluster, so an old backup would otherwise bring back old rules
        return self._is_accepted(
            await self._cluster.propose(await self._next(state), actor=status.node, reason="restore")
        )

    async def _next(self, state: State) -> Command:
        backup = self._backup
        if state.restoring is not None:
            # The position comes from the State, so any node can go on where another one has stopped.
            first = state.restoring.next
            pieces = await asyncio.to_thread(self._parts.take, first)
            if not pieces:
                raise CannotRestore(
                    f"the backup {backup.path} has fewer parts than have already been restored."
                )
            return RestorePieces(backup.checksum, first, pieces)
        step = serial_step(backup.header.taken_at_ms, self._now_ms())
        return StartRestore(backup.checksum, self._members, backup.header.state_format, step, backup.source)

    def _is_accepted(self, outcome: Outcome) -> bool:
        if isinstance(outcome, Committed) and isinstance(outcome.result, Refused):
            if outcome.result.code == "invalid" or outcome.result.detail == NOT_EMPTY:
                raise CannotRestore(f"{outcome.result.detail}.")
            return False
        if isinstance(outcome, NotCommitted) and outcome.reason == "too-large":
            raise CannotRestore(f"a part of the backup is too large for the log: {outcome.detail}.")
        return isinstance(outcome, Committed)


def _has_turn(status: RaftStatus) -> bool:
    """Return whether this node is the one that proposes, of all connected nodes with a backup."""
    peers = status.voting_peers
    names = {peer.name for peer in peers if peer.connected and decode(peer.tags).restore_format} | {status.node}
    return status.node == (status.leader if status.leader in names else min(names))


class _Parts:
    """Reads the pieces of the file for one log entry at a time, from any position."""

    def __init__(self, backup: BackupFile) -> None:
        self._path = backup.path
        self._descriptor = backup.descriptor
        self._checksum = backup.checksum
        self._file: Any = None
        self._pieces: Iterator[bytes] = iter(())
        self._position = -1
        self._last: tuple[bytes, ...] = ()

    def take(self, first: int) -> tuple[bytes, ...]:
        """Return the pieces of one log entry, from position ``first``. Raises ``CannotRestore``."""
        if first == self._position - len(self._last) and self._last:
            return self._last  # they are not in the log yet
        try:
            if first != self._position:
                self._seek(first)
            self._last = tuple(self._next_entry())
        except (BadBackup, BadState, OSError) as error:
            raise CannotRestore(f"the backup {self._path} cannot be read again: {error}.") from None
        self._position += len(self._last)
        return self._last

    def close(self) -> None:
        if self._file is not None:
            self._file.close()

    def _seek(self, first: int) -> None:
        self.close()
        self._file = _open_backup(self._path, self._descriptor)
        self._pieces = pieces_for_log(self._read(BackupReader(self._file)))
        self._position = first
        next(islice(self._pieces, first, first), None)  # skips ``first`` pieces

    def _read(self, reader: BackupReader) -> Iterator[bytes]:
        """Yield the pieces; the last one only if the checksum of the file is still the same."""
        # The checksum is known only at the end of the file. So stay one piece behind: the last piece completes
        # the restore, and must not reach the log if somebody has replaced the file meanwhile.
        last = None
        for piece in reader.pieces():
            if last is not None:
                yield last
            last = piece
        if last is None or reader.checksum != self._checksum:
            raise BadBackup("the file has changed")
        yield last

    def _next_entry(self) -> Iterator[bytes]:
        size = 0
        for piece in islice(self._pieces, PIECES_PER_ENTRY):
            yield piece
            size += len(piece)
            if size >= ENTRY_BYTES:
                return
