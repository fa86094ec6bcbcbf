"""Faults of one node that last for a block. Unlike those of ``make faults``, they do not depend on who leads."""

import contextlib
import os
import signal
import subprocess
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager

from raft.storage.snapshot_file import MAGIC
from tests.live.disks import delete_contents
from tests.live.faults import HOUR_S, dropped, isolated
from tests.live.loaded_cluster import LoadedCluster
from tests.live.processes import stopped
from tests.live.soak.figures import read_machine
from tests.support.wait import wait_until

WATCHED = 1
"""The node that is never restarted, so that a leak can show."""
PATIENCE_S = 300
"""Only a fault of the product reaches it, even on a machine with much else to do."""

NodeFault = Callable[[LoadedCluster, int], AbstractContextManager[object]]


def others(cluster: LoadedCluster, node: int) -> list[int]:
    return [number for number in cluster.nodes.numbers if number != node]


def kill_machine(cluster: LoadedCluster, node: int) -> None:
    """Kill a node with its workers."""
    cluster.nodes.kill(node)
    for pid in read_machine(cluster.nodes.lab.namespace(node)):
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)


def _terminate(cluster: LoadedCluster, node: int) -> None:
    cluster.nodes.signal(node, signal.SIGTERM)
    assert cluster.nodes.wait_ended(node, PATIENCE_S) == 0


def _ended(end: Callable[[LoadedCluster, int], None]) -> NodeFault:
    @contextmanager
    def fault(cluster: LoadedCluster, node: int) -> Iterator[None]:
        with cluster.queries.away(node):
            end(cluster, node)
            try:
                yield
            finally:
                cluster.nodes.start(node)
            cluster.nodes.wait_ready(node, timeout_s=PATIENCE_S)

    return fault


@contextmanager
def _majority_killed(cluster: LoadedCluster, node: int) -> Iterator[None]:
    """Kill two nodes at once. The other one returns first, so it and the watched node must have every write."""
    (second,) = set(others(cluster, node)) - {WATCHED}
    with cluster.queries.away(second), _ended(kill_machine)(cluster, node):
        kill_machine(cluster, second)
        cluster.nodes.start(second)
        yield


@contextmanager
def _disk_full(cluster: LoadedCluster, node: int) -> Iterator[None]:
    ballast = cluster.disks.fill(cluster.nodes.folder / "data" / f"ns{node}")
    try:
        yield
    finally:
        ballast.unlink()


@contextmanager
def _disks_slow(cluster: LoadedCluster, _node: int) -> Iterator[None]:
    cluster.delay_syncs(500)
    try:
        yield
    finally:
        cluster.delay_syncs(0)


def _files_deleted(*, on_all_nodes: bool) -> NodeFault:
    @contextmanager
    def fault(cluster: LoadedCluster, node: int) -> Iterator[None]:
        folders = [cluster.data(number) for number in (cluster.nodes.numbers if on_all_nodes else (node,))]
        for folder in folders:
            delete_contents(folder)
        yield
        for folder in folders:
            wait_until((folder / "journal").exists, f"{folder.name} has a journal", PATIENCE_S, every_s=1)

    return fault


@contextmanager
def _snapshot_damaged(cluster: LoadedCluster, node: int) -> Iterator[None]:
    """Overwrite the first bytes of the snapshot. Early in a run, this creates a file that the node does not expect."""
    path = cluster.data(node) / "snapshot"
    with os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT), "wb") as file:
        file.write(b"damage")
    yield
    wait_until(lambda: path.read_bytes().startswith(MAGIC), "the snapshot is new", PATIENCE_S, every_s=1)


@contextmanager
def _disk_read_only(cluster: LoadedCluster, node: int) -> Iterator[None]:
    """Restart a node on a read-only disk: the kernel remounts none that has a file open for writing."""

    def remount(prefix: list[str], mode: str) -> bool:
        command = ["mount", "-o", f"remount,{mode}", str(cluster.nodes.folder / "data" / f"ns{node}")]
        return subprocess.run([*prefix, *command], check=False).returncode == 0

    disks = cluster.disks.command_prefix()
    with cluster.queries.away(node):
        _terminate(cluster, node)
        cluster.disks.release_files()
        try:
            wait_until(lambda: remount(disks, "ro"), "the disk is read-only", PATIENCE_S, every_s=1)
        finally:
            cluster.nodes.start(node)
        try:
            yield
        finally:
            assert remount(disks, "rw")
            # The node has its own copy of the mount.
            assert remount(["nsenter", "-t", str(cluster.nodes.pid(node)), "-m"], "rw")
        cluster.nodes.wait_ready(node, timeout_s=PATIENCE_S)


def _clock_moved(seconds: int) -> NodeFault:
    @contextmanager
    def fault(cluster: LoadedCluster, node: int) -> Iterator[None]:
        cluster.move_clock(node, seconds)
        try:
            yield
        finally:
            cluster.move_clock(node, 0)

    return fault


RESTARTING_FAULTS: dict[str, NodeFault] = {
    "main process killed": _ended(lambda cluster, node: cluster.nodes.kill(node)),
    "power cut": _ended(kill_machine),
    "power cut with a second node": _majority_killed,
    "terminated": _ended(_terminate),
    "disk read-only": _disk_read_only,
}
"""These never happen to the watched node."""

FAULTS: dict[str, NodeFault] = {
    **RESTARTING_FAULTS,
    "main process stopped": lambda cluster, node: stopped(cluster.nodes.pid(node)),
    "cut off": isolated,
    "receives nothing": lambda cluster, node: dropped(cluster, *((n, node) for n in others(cluster, node))),
    "sends nothing": lambda cluster, node: dropped(cluster, *((node, n) for n in others(cluster, node))),
    "disk full": _disk_full,
    "files deleted": _files_deleted(on_all_nodes=False),
    "files deleted on all nodes": _files_deleted(on_all_nodes=True),
    "snapshot damaged": _snapshot_damaged,
    "all disks slow": _disks_slow,
    "clock a day ahead": _clock_moved(24 * HOUR_S),
    "clock an hour behind": _clock_moved(-HOUR_S),
}
