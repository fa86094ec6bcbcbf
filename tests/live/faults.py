"""Faults that happen to a real cluster under load."""

import contextlib
import os
import random
import signal
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass

from raft.storage.journal_records import MARK_BYTES, encode_entry, encode_mark, read_header, replay
from tests.live.journals import CommittedEntries
from tests.live.loaded_cluster import LoadedCluster
from tests.support.wait import wait_until
from tests.support.writers import Client, put_text, threads

ROUNDS = int(os.environ.get("QDNS_FAULT_ROUNDS", "1"))
"""How often each fault happens."""
EXIT_DISK_FAULT = 70
SILENT_S = 4.5
"""Longer than a connection between nodes may be silent."""
SPARE_TERMS = 2
"""A machine with too much to do may hold an election by itself; some faults cause none."""
HOUR_S = 3600


@dataclass(frozen=True)
class Fault:
    act: Callable[[LoadedCluster], None]
    raft: str = ""
    """Lines of that table of the configuration."""
    has_clocks: bool = False
    """Whether the nodes run with the library that moves clocks and delays disks."""


def kill_all(cluster: LoadedCluster) -> None:
    """Kill all nodes at once, or one before the others. Committed entries never change."""
    committed = CommittedEntries()
    chance = random.Random(ROUNDS)
    for number in range(3 * ROUNDS):
        cluster.wait_writes(chance.randrange(20, 60))
        index = max(
            row["commit_index"] for each in cluster.nodes.numbers if (row := cluster.nodes.status(each))
        )
        first, *others = chance.sample(list(cluster.nodes.numbers), 3)
        with cluster.queries.behind(first, *others):  # two may be back long before the third
            cluster.nodes.kill(first)
            if number % 3 == 1:
                cluster.wait_writes(10)
            cluster.nodes.kill(*others)
            committed.read(cluster.nodes, cluster.data, index)
            cluster.nodes.start()
            cluster.wait_writes(10)
            cluster.nodes.wait_ready()
    assert committed.duplicates() == {}


def stop_leader(cluster: LoadedCluster) -> None:
    """Stop the leader for a second, then longer and isolated. Waiting reads get no old value."""
    for is_cut in (False, True) * ROUNDS:
        old, others = cluster.leader_and_others()
        cluster.nodes.signal(old, signal.SIGSTOP)
        begin_s = time.monotonic()
        network = isolated(cluster, old) if is_cut else contextlib.nullcontext()
        with cluster.queries.behind(old), network, _waiting_reads(cluster, old):
            cluster.wait_writes(10, *others)
            wait_until(lambda: time.monotonic() - begin_s > (SILENT_S if is_cut else 1), "the time is over")  # noqa: B023
            cluster.nodes.signal(old, signal.SIGCONT)
        cluster.wait_writes(5, old)


@contextlib.contextmanager
def _waiting_reads(cluster: LoadedCluster, node: int) -> Iterator[None]:
    """Send reads to a stopped node, and wait for their responses at the end."""

    def read(_over: threading.Event) -> None:
        client = Client(cluster.nodes.lab.address(node))
        cluster.history.read_name(client)
        client.close()

    with threads(*[read] * 10):
        yield


def partition_network(cluster: LoadedCluster) -> None:
    """Block the connections in every way. One blocked connection causes no election."""
    for way in (
        _isolate_leader,
        _isolate_follower,
        _block_to_leader,
        _block_from_leader,
        _block_one_way,
        _flapping_connection,
    ) * ROUNDS:
        leader, (follower, other) = cluster.leader_and_others()
        with cluster.queries.behind(follower):
            way(cluster, leader, follower, other)
            cluster.wait_writes(5, *cluster.nodes.numbers)


def _isolate_leader(cluster: LoadedCluster, leader: int, follower: int, other: int) -> None:
    with isolated(cluster, leader):
        cluster.wait_writes(10, follower, other)
        wait_until(lambda: not (cluster.nodes.status(leader) or {"leader": 1})["leader"], "it leads no more")
        client = Client(cluster.nodes.lab.address(leader))
        assert put_text(client, "minority", "refused") == "no_leader"
        client.close()


def _isolate_follower(cluster: LoadedCluster, leader: int, follower: int, other: int) -> None:
    with _no_election(cluster, leader), isolated(cluster, follower):
        cluster.wait_writes(10, leader, other)


def _block_to_leader(cluster: LoadedCluster, leader: int, follower: int, other: int) -> None:
    with dropped(cluster, (follower, leader), (other, leader)):
        cluster.wait_writes(10, follower, other)


def _block_from_leader(cluster: LoadedCluster, leader: int, follower: int, other: int) -> None:
    with dropped(cluster, (leader, follower), (leader, other)):
        cluster.wait_writes(10, follower, other)


def _block_one_way(cluster: LoadedCluster, leader: int, follower: int, other: int) -> None:
    """A busy machine may elect the follower. Only the third node reaches every leader, so its writes count."""
    with _no_election(cluster, leader):
        for lost in ((leader, follower), (follower, leader)):
            with dropped(cluster, lost):
                cluster.wait_writes(10, other)


def _flapping_connection(cluster: LoadedCluster, leader: int, follower: int, other: int) -> None:
    """As in ``_block_one_way``, only the writes of the third node count while the connection is blocked."""
    with _no_election(cluster, leader):
        for _ in range(5):
            with dropped(cluster, (leader, follower), (follower, leader)):
                cluster.wait_writes(3, other)
            cluster.wait_writes(3, leader, other)


def fill_disk(cluster: LoadedCluster) -> None:
    """Fill the disk of the leader, then of a follower, which is restarted. The node responds, and catches up later."""
    for is_leader in (True, False) * ROUNDS:
        leader, followers = cluster.leader_and_others()
        full = leader if is_leader else followers[0]
        with cluster.queries.behind(full):
            _fill_disk_of(cluster, full, restarts=not is_leader)


def _fill_disk_of(cluster: LoadedCluster, full: int, *, restarts: bool) -> None:
    nodes = cluster.nodes
    others = [number for number in nodes.numbers if number != full]
    ballast = cluster.disks.fill(nodes.folder / "data" / f"ns{full}")
    wait_until(lambda: "No space left" in problem_text(cluster, others[0], "node_halted"), "the node halts")
    assert "Free some space" in cluster.last_line(full, "disk.failed")
    cluster.wait_writes(10, *others)
    if restarts:
        with cluster.queries.away(full):
            nodes.signal(full, signal.SIGTERM)
            assert nodes.wait_ended(full) == 0
            cluster.disks.fill(nodes.folder / "data" / f"ns{full}")
            nodes.start(full)
            wait_until(lambda: problem_text(cluster, others[0], "node_halted"), "it halts again")
            wait_until(lambda: nodes.answer(full, "example.org", "SOA") is not None, "it responds")
            wait_until(lambda: nodes.status(full), "its API responds")  # Raft and DNS start before it
    assert nodes.api("GET", full, "/readyz").status_code == 503
    ballast.unlink()
    cluster.wait_writes(5, full)


def slow_disks(cluster: LoadedCluster) -> None:
    """Let each write to disk take half a second on all nodes. Writes go on, and the status names the cause."""
    leader, _ = cluster.leader_and_others()
    with _no_election(cluster, leader):
        cluster.delay_syncs(500)
        cluster.wait_writes(8, *cluster.nodes.numbers)
        wait_until(lambda: "ms per write" in problem_text(cluster, leader, "disk_slow"), "the status warns")
        cluster.delay_syncs(0)
        wait_until(lambda: not problem_text(cluster, leader, "disk_slow"), "the warning ends")


def roll_back_disk(cluster: LoadedCluster) -> None:
    """Give a follower an older journal. It catches up, and is then the leader's only follower."""
    leader, (old, other) = cluster.leader_and_others()
    term = _term(cluster, leader)
    path = cluster.data(old) / "journal"
    journal = path.read_bytes()
    cluster.wait_writes(20, old)
    with cluster.queries.away(old):
        cluster.nodes.kill(old)
        cluster.wait_writes(5, leader, other)  # now both have all that it loses
        path.write_bytes(journal)
        cluster.nodes.start(old)
        cluster.nodes.wait_ready(old)
    if _term(cluster, leader) == term:  # a later leader knows nothing of what it had confirmed
        wait_until(
            lambda: "has caught up" in problem_text(cluster, other, "entries_lost"), "the status says so"
        )
    with cluster.queries.away(other):
        cluster.nodes.kill(other)
        cluster.wait_writes(5, leader, old)
        cluster.nodes.start(other)
        cluster.nodes.wait_ready(other)


def problem_text(cluster: LoadedCluster, node: int, code: str) -> str:
    """Return the texts of the problems with this code in the status of a node."""
    problems = cluster.nodes.api("GET", node, "/v1/status").json().get("problems", ())
    return " ".join(problem["text"] for problem in problems if problem["code"] == code)


def move_clocks(cluster: LoadedCluster) -> None:
    """Change the wall clock of each node by an hour and by a day."""
    leader, _ = cluster.leader_and_others()
    with _no_election(cluster, leader):
        for node in (*cluster.nodes.numbers,) * ROUNDS:
            for seconds in (HOUR_S, -24 * HOUR_S, 0):
                cluster.move_clock(node, seconds)
                _wait_for_clock(cluster, node, seconds)
                cluster.wait_writes(5, *cluster.nodes.numbers)


def _wait_for_clock(cluster: LoadedCluster, node: int, seconds: int) -> None:
    def offset_s() -> float:
        return float((cluster.nodes.status(node) or {}).get("clock_ms", 0)) / 1000 - time.time()

    wait_until(lambda: abs(offset_s() - seconds) < HOUR_S / 2, "the node has read its clock")


def damage_journal(cluster: LoadedCluster) -> None:
    """Change a byte of the journal: the node does not start. An unfinished write is cut off."""
    for damage in (_torn_write, _empty_write) * ROUNDS:
        leader, _ = cluster.leader_and_others()
        with cluster.queries.away(leader):
            cluster.nodes.kill(leader)
            path = cluster.data(leader) / "journal"
            whole = path.read_bytes()
            header, begin = read_header(path, whole, "lab", f"ns{leader}")
            offsets = replay(path, whole, begin, header.salt).offsets
            offset = offsets[len(offsets) // 2]
            damaged = bytearray(whole)
            damaged[offset + 20] ^= 0x10  # in its term, because a new leader's no-op has hardly any command
            path.write_bytes(damaged)
            cluster.nodes.start(leader)
            assert cluster.nodes.wait_ended(leader) == EXIT_DISK_FAULT
            for part in (
                f"ns{leader}/journal",
                f"at offset {offset}",
                "qdns node replace",
            ):
                assert part in cluster.last_line(leader, "node.start_failed")
            path.write_bytes(damage(whole, header.salt))
            cluster.nodes.start(leader)
            cluster.nodes.wait_ready(leader)


def _torn_write(whole: bytes, salt: bytes) -> bytes:
    """Return the journal after a power failure during its last write."""
    entry = encode_entry(2**40, 2**30, bytes(range(200)))
    return whole + encode_mark(salt, MARK_BYTES + len(entry)) + entry[:-7]


def _empty_write(whole: bytes, _salt: bytes) -> bytes:
    """Return a journal whose last write only allocated space."""
    return whole + bytes(700)


def restart_each(cluster: LoadedCluster) -> None:
    for node in (*cluster.nodes.numbers,) * ROUNDS:
        cluster.restart(node)
        cluster.wait_writes(5, *cluster.nodes.numbers)


FAULTS = {
    "all nodes killed": Fault(kill_all, raft="snapshot_every = 150"),
    "leader stopped": Fault(stop_leader),
    "network partitions": Fault(partition_network),
    "disk full": Fault(fill_disk),
    "disks slow": Fault(slow_disks, has_clocks=True),
    "disk rolled back": Fault(roll_back_disk),
    "clock jumps": Fault(move_clocks, has_clocks=True),
    "journal damaged": Fault(damage_journal),
    "rolling restart": Fault(restart_each),
}


@contextlib.contextmanager
def isolated(cluster: LoadedCluster, node: int) -> Iterator[None]:
    cluster.nodes.lab.isolate(node)
    try:
        yield
    finally:
        cluster.nodes.lab.rejoin(node)


@contextlib.contextmanager
def dropped(cluster: LoadedCluster, *ways: tuple[int, int]) -> Iterator[None]:
    for way in ways:
        cluster.nodes.lab.drop(*way)
    try:
        yield
    finally:
        for way in ways:
            cluster.nodes.lab.carry(*way)


@contextlib.contextmanager
def _no_election(cluster: LoadedCluster, leader: int) -> Iterator[None]:
    """Fail if the block causes elections."""
    before = _term(cluster, leader)
    yield
    assert _term(cluster, leader) - before <= SPARE_TERMS


def _term(cluster: LoadedCluster, node: int) -> int:
    return int(cluster.nodes.running_status(node)["term"])
