"""A real cluster under load, with small disks and adjustable clocks."""

import contextlib
import signal
import struct
import subprocess
from collections.abc import Iterator
from functools import partial
from pathlib import Path

from scripts.build_native import compiler
from tests.live.disks import SmallDisks
from tests.live.history import History
from tests.live.queries import Queries
from tests.support.nodes import Nodes, three_nodes
from tests.support.wait import wait_until
from tests.support.write_log import WriteLog, check
from tests.support.writers import Writers, threads

WRITERS = 3
PAUSE_S = 0.15
"""Pause of a writer between two writes, so that clients use little CPU time."""
DISK_BYTES = 16 * 1024 * 1024


class Clocks:
    """A wall clock for each node; monotonic clocks are unchanged."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._library = folder / "clock.so"
        sources = [Path(__file__).with_name(name) for name in ("clock.c", "slow_disk.c")]
        subprocess.run(
            [*compiler(), "-shared", "-fPIC", "-Wall", "-Werror", "-o", self._library, *sources], check=True
        )

    def move(self, node: int, seconds: int) -> None:
        """Set the offset of a wall clock."""
        path = self._folder / f"clock-{node}"
        with path.open("r+b" if path.exists() else "wb") as file:
            file.write(struct.pack("=q", seconds))

    def command_prefix(self, node: int) -> list[str]:
        """Return the words before a command that runs with the clock of the node."""
        if not (self._folder / f"clock-{node}").exists():
            self.move(node, 0)
        return [
            "env",
            f"LD_PRELOAD={self._library}",
            f"CLOCK_FILE={self._folder}/clock-{node}",
            f"SYNC_FILE={self._folder}/sync-ms",
        ]

    def delay_syncs(self, milliseconds: int) -> None:
        """Let each write to disk of all nodes take so much longer."""
        (self._folder / "sync-ms").write_text(str(milliseconds))


class LoadedCluster:
    def __init__(self, nodes: Nodes, disks: SmallDisks, clocks: Clocks | None) -> None:
        self.nodes = nodes
        self.disks = disks
        self._clocks = clocks
        self.writes = WriteLog()
        self.history = History(nodes)
        self.queries = Queries(nodes)

    def data(self, node: int) -> Path:
        return self.disks.path(self.nodes.folder / "data" / f"ns{node}")

    def move_clock(self, node: int, seconds: int) -> None:
        assert self._clocks is not None
        self._clocks.move(node, seconds)

    def delay_syncs(self, milliseconds: int) -> None:
        assert self._clocks is not None
        self._clocks.delay_syncs(milliseconds)

    def leader_and_others(self) -> tuple[int, list[int]]:
        leader = self.nodes.leader()
        return leader, [number for number in self.nodes.numbers if number != leader]

    def wait_writes(self, count: int, *nodes: int) -> None:
        """Wait until each of these nodes, or all together, acknowledged ``count`` more writes."""
        self.writes.wait_acknowledged(count, *nodes)

    def last_line(self, node: int, event: str) -> str:
        """Wait for a log line with this event; return the last one."""
        wait_until(lambda: event in self.nodes.log(node), f"ns{node} logs {event}")
        return next(line for line in reversed(self.nodes.log(node).splitlines()) if event in line)

    def restart(self, node: int) -> None:
        with self.queries.away(node):
            self.nodes.signal(node, signal.SIGTERM)
            assert self.nodes.wait_ended(node) == 0
            self.nodes.start(node)
            self.nodes.wait_ready(node)

    @contextlib.contextmanager
    def load(self) -> Iterator[None]:
        """Write, read and query through every node; then check the results."""
        clients = (self.history.use_names, self.history.use_keys, self.queries.ask)
        tasks = [partial(client, node) for client in clients for node in self.nodes.numbers]
        with Writers(self.nodes, self.writes, WRITERS, PAUSE_S), threads(*tasks):
            self.wait_writes(5, *self.nodes.numbers)
            yield
            self.wait_writes(5, *self.nodes.numbers)
        check(self.nodes, self.writes)
        self.history.check()
        self.queries.check()


@contextlib.contextmanager
def loaded_cluster(
    folder: Path, raft: str = "", *, has_clocks: bool = False, more: str = "", disk_bytes: int = DISK_BYTES
) -> Iterator[LoadedCluster]:
    """Start three nodes with small disks; ``raft`` are lines of that configuration table, ``more`` further tables."""
    data = folder / "cluster" / "data"
    clocks = Clocks(folder) if has_clocks else None
    with SmallDisks([data / f"ns{number}" for number in (1, 2, 3)], disk_bytes) as disks:

        def around(node: int) -> list[str]:
            return [*disks.command_prefix(), *(clocks.command_prefix(node) if clocks else ())]

        with three_nodes(folder, raft, around, more=more) as nodes:
            yield LoadedCluster(nodes, disks, clocks)
