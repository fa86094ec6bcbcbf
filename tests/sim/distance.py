"""Measure a cluster whose nodes are in different sites, in virtual time."""

from dataclasses import dataclass
from itertools import permutations
from statistics import mean

from tests.sim.fault_free import FaultFreeCluster, fault_free_cluster
from tests.sim.network import NetworkConditions

JITTER = 0.1
"""Deviation of a delay, as a share of it."""
OUTAGE_EVERY_S = 120.0
"""Seconds between link failures. Only one link fails at a time."""
OUTAGE_S = 5.0
"""Seconds that a link failure lasts."""


@dataclass(frozen=True)
class Distance:
    """The measurements of one run: the number of elections, and the times of writes and failovers."""

    elections: int
    """Elections without a cause."""
    leader_write_s: float
    """Mean duration of a write on the leader,"""
    other_write_s: float
    """and on other nodes."""
    failovers_s: tuple[float, ...]
    """From the crash of a leader to the first commit of the next one."""


def between(round_trip_s: float) -> tuple[float, float]:
    """Return the delays of one direction."""
    return round_trip_s / 2 * (1 - JITTER), round_trip_s / 2 * (1 + JITTER)


def distant(round_trip_s: float, loss: float = 0.0, slow_link_s: float | None = None) -> NetworkConditions:
    """Return the conditions between three sites; ``slow_link_s`` is the round trip between n1 and n2 if it differs."""
    links = {} if slow_link_s is None else {frozenset(("n1", "n2")): between(slow_link_s)}
    return NetworkConditions(delay_s=between(round_trip_s), slow=0.0, links=links, repeated=loss)


def measure(conditions: NetworkConditions, length_s: float, failovers: int, seed: int = 1) -> Distance:
    """Let a cluster run for ``length_s`` while links fail, write, then crash its leaders one by one."""
    with fault_free_cluster(conditions=conditions, seed=seed) as cluster:
        cluster.run_until(cluster.now_s + 5.0)  # the first measurements
        before = _elections(cluster)
        _run_with_outages(cluster, length_s)
        elections = _elections(cluster) - before
        leader = cluster.find_leader()
        other, _ = cluster.followers()
        writes = [[_write_s(cluster, name) for _ in range(20)] for name in (leader, other)]
        return Distance(
            elections, mean(writes[0]), mean(writes[1]), tuple(_failover_s(cluster) for _ in range(failovers))
        )


def _run_with_outages(cluster: FaultFreeCluster, length_s: float) -> None:
    count = max(1, round(length_s / OUTAGE_EVERY_S))
    links = list(permutations(cluster.names, 2))
    for number in range(count):
        source, target = links[number % len(links)]
        cluster.run_until(cluster.now_s + length_s / count - OUTAGE_S)
        for way in ((source, target), (target, source)):
            cluster.network.block(*way)
        cluster.run_until(cluster.now_s + OUTAGE_S)
        for way in ((source, target), (target, source)):
            cluster.network.unblock(*way)


def _elections(cluster: FaultFreeCluster) -> int:
    return sum(cluster.driver(name).core.election.count for name in cluster.running())


def _write_s(cluster: FaultFreeCluster, name: str) -> float:
    began_s = cluster.now_s
    cluster.write(name)
    return cluster.now_s - began_s


def _failover_s(cluster: FaultFreeCluster) -> float:
    leader = cluster.find_leader()
    cluster.crash(leader, power=True)
    took_s = cluster.wait(lambda: cluster.leader() is not None)
    cluster.start(leader)
    cluster.run_until(cluster.now_s + 5.0)
    return took_s
