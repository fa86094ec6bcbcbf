"""A follower with real files, virtual time, and a worker that runs only when the test says so."""

import asyncio
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from unittest.mock import patch

from raft.consensus.core import Core
from raft.consensus.pysyncobj_adapter import REGULAR, Node
from raft.consensus.snapshot_sender import SnapshotSender
from raft.errors import DiskFault
from raft.settings import RaftSettings
from raft.storage.commit_file import CommitFile
from raft.storage.compaction import Compaction
from raft.storage.disk_recovery import DiskRecovery
from raft.storage.file_check import CHECK_S, FileCheck
from raft.storage.journal import WalJournal
from raft.storage.snapshot_file import SnapshotMeta, SnapshotStore
from tests.raft.nodes import RecordingStateMachine
from tests.raft.single_core import Clock, RecordingHost, RecordingTransport
from tests.support.raft.failing_disk import FailingDisk

ADDRESS = "127.0.0.1:7300"
PROGRAM = "1.0"


def commands_up_to(last_index: int) -> list[bytes]:
    """Return the state after an entry. Each command is its own index; entry 1 has none."""
    return [b"%d" % index for index in range(2, last_index + 1)]


class ManualWorker:
    """Takes the place of the event loop's threads."""

    def __init__(self) -> None:
        self.loop = asyncio.new_event_loop()
        self.waiting: list[tuple[Callable[[], Any], asyncio.Future[Any]]] = []

    def run_in_executor(self, _executor: None, work: Callable[[], Any]) -> asyncio.Future[Any]:
        future = self.loop.create_future()
        self.waiting.append((work, future))
        return future

    def finish(self) -> None:
        while self.waiting:
            work, future = self.waiting.pop(0)
            try:
                future.set_result(work())
            except Exception as error:
                future.set_exception(error)


class _ApplyingHost(RecordingHost):
    def __init__(self, machine: RecordingStateMachine) -> None:
        super().__init__()
        self._machine = machine

    def apply(self, index: int, _term: int, command: bytes | None) -> None:
        if command is not None:
            self._machine.apply(index, command)


class StoredCore:
    """The core and the storage of ``n1``, which follows ``n2``."""

    def __init__(self, folder: Path, clock: Clock) -> None:
        self.folder = folder
        self.data_dir = folder / "n1"
        self.clock = clock
        self.disk = FailingDisk()
        self.worker = ManualWorker()
        self._open(PROGRAM, 1000)

    def _open(self, program: str, snapshot_entries: int) -> None:
        members = dict.fromkeys(("n1", "n2", "n3"), ADDRESS)
        settings = RaftSettings("n1", members, ADDRESS, "test", self.data_dir, None)
        own, *self.peers = (Node(name, address=ADDRESS) for name in members)
        self.machine = RecordingStateMachine()
        self.journal = WalJournal(self.data_dir / "journal", "test", "n1", self.disk)
        self.store = SnapshotStore(self.data_dir / "snapshot", "test", self.disk)
        self.commit_file = CommitFile(self.data_dir / "commit", self.journal.data_dir_id)
        self.sender = SnapshotSender(self.store, lambda _node: 0)
        host = _ApplyingHost(self.machine)
        self.core = Core(settings, own, self.peers, self.journal, RecordingTransport(), host, self.sender)
        self.compaction = Compaction(
            self.core, self.machine, self.store, snapshot_entries, lambda: None, program
        )
        self.recovery = DiskRecovery(self.core, self.compaction)
        self.file_check = FileCheck(self.journal, self.store.written, self.commit_file, self.compaction)
        self.compaction.load()
        self.core.tick()

    def close(self) -> None:
        self.commit_file.close()
        self.store.abort()
        for node in self.peers:
            self.sender.stop(node)
        self.journal.close()

    def restart(self, program: str = PROGRAM, snapshot_entries: int = 1000) -> None:
        self.close()
        self._open(program, snapshot_entries)

    def append(self, *commands: bytes, commit: int | None = None) -> None:
        """Receive entries from the leader, and apply those that are committed: by default all."""
        engine = self.core.engine
        last = engine.last_index
        message = {
            "type": "append_entries",
            "term": 1,
            "round": 1,
            "prevLogIdx": last,
            "prevLogTerm": engine.term_at(last),
            "entries": [(REGULAR + command, index, 1) for index, command in enumerate(commands, last + 1)],
            "commit_index": last + len(commands) if commit is None else commit,
        }
        self.core.on_message(self.peers[0], message)
        self.core.tick()

    def apply_up_to(self, last_index: int) -> None:
        self.append(*commands_up_to(last_index)[self.core.engine.last_index - 1 :])

    def leader_snapshot(self, last_index: int, program: str | None = PROGRAM, cluster: str = "test") -> bytes:
        """Return the file that a leader would send."""
        path = self.folder / "leader"
        meta = SnapshotMeta(last_index, 1, last_index - 1, 1, (), program=program)
        SnapshotStore(path, cluster).write(meta, iter(commands_up_to(last_index)))
        return path.read_bytes()

    def receive(self, snapshot: bytes) -> None:
        self.compaction.receive_chunk("snapshot", 0, len(snapshot), snapshot)

    def compact(self) -> None:
        """Run the compaction until it has nothing left to do."""
        self.compaction.run()
        while self.compaction.is_busy:
            self.worker.finish()
            self.compaction.run()

    def write_snapshot(self) -> None:
        assert self.compaction.take_snapshot()
        self.compact()

    def run_for(self, seconds: int, *, is_halted: bool = False) -> None:
        """Check the files and the disk once a second, as the driver does. ``is_halted`` is for an outdated replica."""
        for _ in range(seconds):
            self.clock.now_s += CHECK_S
            self.worker.finish()
            self.recovery.run()
            try:
                if not self.core.halts.disk_fault:
                    self.file_check.run(is_halted=is_halted)
                if not self.core.halts.disk_fault and not is_halted:
                    self.compaction.run()
            except DiskFault as fault:
                self.recovery.halt(fault)

    def reported_damage(self) -> dict[str, str]:
        return {damage.path.name: damage.what for damage in self.file_check.status.damage}


@contextmanager
def stored_core(folder: Path, clock: Clock) -> Iterator[StoredCore]:
    node = StoredCore(folder, clock)
    try:
        with patch.object(asyncio, "get_running_loop", lambda: node.worker):
            yield node
    finally:
        node.close()
        node.worker.loop.close()
