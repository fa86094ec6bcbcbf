"""Faults of one node that last for a block. Unlike those of ``make faults``, they do not depend on who leads."""

import contextlib
import os
import signal
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager

from tests.live.faults import HOUR_S, dropped, isolated
from tests.live.loaded_cluster import LoadedCluster
from tests.live.processes import stopped
from tests.live.soak.figures import read_machine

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
    assert 0 == cluster.nodes.wait_ended(node, PATIENCE_S)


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
}
"""These never happen to the watched node."""

FAULTS: dict[str, NodeFault] = {
    **RESTARTING_FAULTS,
    "main process stopped": lambda cluster, node: stopped(cluster.nodes.pid(node)),
    "cut off": isolated,
    "receives nothing": lambda cluster, node: dropped(cluster, *((n, node) for n in others(cluster, node))),
    "sends nothing": lambda cluster, node: dropped(cluster, *((node, n) for n in others(cluster, node))),
    "disk full": _disk_full,
    "all disks slow": _disks_slow,
    "clock a day ahead": _clock_moved(24 * HOUR_S),
    "clock an hour behind": _clock_moved(-HOUR_S),
}
