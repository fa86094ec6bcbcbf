"""The cluster's time while wall clocks jump."""

import pytest

from raft.consensus.clocks import UNCONNECTED_S, ClockStatus
from tests.sim.fault_free import FaultFreeCluster, fault_free_cluster
from tests.sim.simulation import WALL_S

HOUR_S = 3_600
NOTICED_S = 2.0
"""Every node has read all clocks after this time."""


def clock_of(cluster: FaultFreeCluster, name: str) -> ClockStatus:
    return cluster.driver(name).status.clock


def error_s(cluster: FaultFreeCluster, name: str) -> float:
    """Return how far the time that a node would write into an entry is from the true one."""
    with cluster.in_turn(name):
        return clock_of(cluster, name).now_ms() / 1000 - (WALL_S + cluster.now_s)


def jump(cluster: FaultFreeCluster, name: str, offset_s: float) -> None:
    """Set a wall clock, and require that no node's time follows it at any moment."""
    cluster.machines[name].wall_offset_s = offset_s
    assert not cluster.run_until(
        cluster.now_s + NOTICED_S, lambda: any(abs(error_s(cluster, node)) > 1 for node in cluster.running())
    )


@pytest.mark.parametrize("offset_s", [10, 3 * HOUR_S, -9_000 * HOUR_S])
def test_no_node_follows_one_wrong_clock(offset_s: int) -> None:
    with fault_free_cluster() as cluster:
        for wrong in cluster.names:
            jump(cluster, wrong, offset_s)
            for name in cluster.names:
                clock = clock_of(cluster, name)
                assert clock.is_agreed
                expected = dict.fromkeys(cluster.names, 0) | {wrong: offset_s}
                assert clock.offsets_s == pytest.approx(expected, abs=1)
            jump(cluster, wrong, 0)


def test_node_that_starts_with_a_wrong_clock_takes_the_time_of_the_others() -> None:
    with fault_free_cluster() as cluster:
        name = cluster.followers()[0]
        cluster.crash(name, power=True)
        cluster.machines[name].wall_offset_s = 3 * HOUR_S
        cluster.start(name)
        cluster.run_until(cluster.now_s + NOTICED_S)
        cluster.write(name)
        assert abs(error_s(cluster, name)) < 1


def test_two_voters_that_disagree_keep_the_last_agreed_time() -> None:
    with fault_free_cluster() as cluster:
        leader = cluster.find_leader()
        follower, lost = cluster.followers()
        cluster.crash(lost, power=False)
        cluster.wait(
            lambda: all(lost not in clock_of(cluster, name).offsets_s for name in (leader, follower)), 10
        )
        jump(cluster, leader, 3 * HOUR_S)
        for name in (leader, follower):
            assert clock_of(cluster, name).is_agreed is False
            assert clock_of(cluster, name).is_disputed is True
        cluster.write(leader)
        jump(cluster, leader, 0)
        assert clock_of(cluster, leader).is_agreed


def test_all_nodes_follow_the_majority() -> None:
    with fault_free_cluster(nodes=5) as cluster:
        for name in cluster.names[:3]:
            cluster.machines[name].wall_offset_s = HOUR_S
        cluster.run_until(cluster.now_s + NOTICED_S)
        assert [error_s(cluster, name) for name in cluster.names] == pytest.approx([HOUR_S] * 5, abs=1)


def test_late_reply_is_not_a_wrong_clock() -> None:
    with fault_free_cluster() as cluster:
        cluster.run_until(cluster.now_s + 60)
        core = cluster.driver("n1").core
        peer = cluster.peer("n1", "n2")
        sent_us = int(1e6 * (cluster.clock_s("n1") - 40))
        clock_ms = cluster.wall_ms("n2") - 39_000
        with cluster.in_turn("n1"):
            core.on_message(peer, {"type": "pong", "sent_us": sent_us, "clock_ms": clock_ms})
            assert abs(core.clocks.compare().offsets_s["n2"]) < 1


def test_jump_without_a_majority_may_be_a_suspension() -> None:
    with fault_free_cluster() as cluster:
        for name in ("n2", "n3"):
            cluster.crash(name, power=False)
        cluster.wait(lambda: not cluster.driver("n1").core.members.connected, 10)
        for offset_s, jump_s in ((-HOUR_S, 0), (HOUR_S, HOUR_S), (0, 0)):
            jump(cluster, "n1", offset_s)
            assert clock_of(cluster, "n1").jump_s == pytest.approx(jump_s, abs=1)


def test_correction_without_a_majority_is_no_suspension() -> None:
    with fault_free_cluster() as cluster:
        jump(cluster, "n1", -9_000 * HOUR_S)
        for name in ("n2", "n3"):
            cluster.crash(name, power=False)
        cluster.wait(lambda: not cluster.driver("n1").core.members.connected, 10)
        jump(cluster, "n1", 0)
        assert clock_of(cluster, "n1").jump_s < 1


@pytest.mark.parametrize(
    ("readings_s", "latest_s"),
    [
        ({"n2": 0, "n3": 0}, 0),
        ({"n2": HOUR_S}, HOUR_S),
        ({"n2": 2 * HOUR_S, "n3": 2 * HOUR_S}, 2 * HOUR_S),
        ({"n2": 0}, HOUR_S),
        ({"n2": -HOUR_S, "n3": -HOUR_S}, HOUR_S),
    ],
    ids=["wrong clock", "suspended", "clock stood still", "one stolen key", "before any possible time"],
)
def test_time_from_refused_nodes(readings_s: dict[str, int], latest_s: int) -> None:
    with fault_free_cluster() as cluster:
        for name in ("n2", "n3"):
            cluster.crash(name, power=False)
        cluster.wait(lambda: not cluster.driver("n1").core.members.connected, 10)
        jump(cluster, "n1", HOUR_S)
        clocks = cluster.driver("n1").core.clocks
        true_s = WALL_S + cluster.now_s
        with cluster.in_turn("n1"):
            for name, offset_s in readings_s.items():
                clocks.on_handshake(name, int(1000 * (true_s + offset_s)))
            assert clocks.compare().latest_ms() / 1000 - true_s == pytest.approx(latest_s, abs=1)
        cluster.run_until(cluster.now_s + UNCONNECTED_S + NOTICED_S)
        assert set(clock_of(cluster, "n1").offsets_s) == {"n1"}
