"""Unauthenticated connections to the Raft port under load."""

import contextlib
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from raft.network.connection_manager import PENDING_CONNECTIONS_MAX
from tests.live.cluster import flood
from tests.support.netns import namespace_problem
from tests.support.nodes import RAFT_PORT, Nodes, three_nodes
from tests.support.wait import wait_until
from tests.support.write_log import WriteLog, check
from tests.support.writers import Writers, threads

pytestmark = [
    pytest.mark.live,
    pytest.mark.safety,
    pytest.mark.skipif(namespace_problem() is not None, reason=f"{namespace_problem()}"),
]

WRITERS = 9
PAUSE_S = 0.1
EACH_KIND = 50
"""Connections of each of three kinds with each node, more than a node accepts."""
FLOOD_S = 4.0
"""Longer than a node waits for a handshake."""
SPARE_DESCRIPTORS = 24
"""Connections being made or ended, and files that are open for a moment."""
SPARE_TERMS = 2


def test_cluster_survives_a_flood_of_connections(tmp_path: Path) -> None:
    with three_nodes(tmp_path) as nodes:
        flood_all(nodes, WriteLog())


def flood_all(nodes: Nodes, writes: WriteLog) -> None:
    """Flood all nodes with connections while clients write, and check that they cope.

    The connections come from outside the cluster and from the address of a follower.
    """
    leader = nodes.leader()
    follower = next(number for number in nodes.numbers if number != leader)
    with Writers(nodes, writes, WRITERS, PAUSE_S):
        writes.wait_acknowledged(50, *nodes.numbers)
        before = {number: _descriptors(nodes, number) for number in nodes.numbers}
        term = _term(nodes)
        most: dict[int, int] = {}
        with threads(lambda over: _record_descriptors(nodes, most, over)), _flood(nodes, follower) as made:
            begin_s = time.monotonic()
            wait_until(lambda: time.monotonic() - begin_s > FLOOD_S, "the flood has lasted")
            writes.wait_acknowledged(20, *nodes.numbers)
            terms = _term(nodes) - term
        for number in nodes.numbers:
            assert most[number] <= before[number] + PENDING_CONNECTIONS_MAX + SPARE_DESCRIPTORS
            wait_until(lambda n=number: _descriptors(nodes, n) <= before[n] + 2, f"ns{number} gives back", 10)
        assert terms <= SPARE_TERMS
        with _flood(nodes, follower):
            nodes.kill(follower)
            nodes.start(follower)
            writes.wait_acknowledged(5, follower)
    assert made[0] > 0
    check(nodes, writes)


@contextlib.contextmanager
def _flood(nodes: Nodes, peer: int) -> Iterator[list[int]]:
    """Flood all nodes from the router and from the machine of a node; yields a list for the number of connections."""
    targets = [f"{nodes.lab.address(number)}:{RAFT_PORT}" for number in nodes.numbers]
    words = [sys.executable, flood.__file__, str(EACH_KIND)]
    outside = [*words, *targets]
    inside = nodes.lab.command(peer, *words[:2], "10", *targets)
    programs = [
        subprocess.Popen(each, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        for each in (outside, inside)
    ]
    made: list[int] = []
    try:
        yield made
    finally:
        made.append(sum(int(program.communicate("", timeout=30)[0]) for program in programs))


def _record_descriptors(nodes: Nodes, most: dict[int, int], over: threading.Event) -> None:
    """Record the highest number of file descriptors of each node."""
    while not over.wait(0.05):
        for number in nodes.numbers:
            most[number] = max(most.get(number, 0), _descriptors(nodes, number))


def _descriptors(nodes: Nodes, number: int) -> int:
    return len(list(Path(f"/proc/{nodes.pid(number)}/fd").iterdir()))


def _term(nodes: Nodes) -> int:
    return max(row["term"] for number in nodes.numbers if (row := nodes.status(number)) is not None)
