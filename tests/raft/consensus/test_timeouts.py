"""Measured round trips, and what a peer can do with them."""

import pytest

from raft.consensus.timeouts import ELECTION_TIMEOUT_S, HEARTBEAT_S, ROUND_TRIP_S_MAX
from raft.membership import Membership, RaftMember
from tests.raft.single_core import Clock, CoreHarness


def _follow(harness: CoreHarness) -> None:
    harness.append("n2", 1, (1, 0))


def test_timeouts_of_a_new_node_are_the_shortest(clock: Clock) -> None:
    harness = CoreHarness(clock)
    _follow(harness)
    assert harness.core.election.timeout_s(harness.core.engine.leader) == ELECTION_TIMEOUT_S
    assert harness.core.timeouts.heartbeat_s == HEARTBEAT_S


def test_a_few_late_replies_change_nothing(clock: Clock) -> None:
    harness = CoreHarness(clock)
    _follow(harness)
    for took_s in (0.04, 0.04, 0.4, 0.04, 0.4):
        harness.receive("n2", type="pong", clock_ms=0, sent_us=round((clock.now_s - took_s) * 1e6))
    assert harness.core.timeouts.round_trips_s[harness.peers["n2"]] == pytest.approx(0.04)


@pytest.mark.parametrize("sent_us", [2**63 - 1, 0])
def test_peer_cannot_leave_the_limits(clock: Clock, sent_us: int) -> None:
    harness = CoreHarness(clock)
    _follow(harness)
    harness.receive("n2", type="pong", clock_ms=0, sent_us=sent_us)
    found_s = harness.core.election.timeout_s(harness.core.engine.leader)
    assert ELECTION_TIMEOUT_S <= found_s <= ELECTION_TIMEOUT_S + 2 * ROUND_TRIP_S_MAX


@pytest.mark.parametrize("sent_us", [float("nan"), True, "1", None, -1])
def test_pong_without_a_number_is_ignored(clock: Clock, sent_us: object) -> None:
    """With NaN as its timeout, a node would never start an election."""
    harness = CoreHarness(clock)
    harness.receive("n2", type="pong", clock_ms=0, sent_us=sent_us)
    assert harness.core.timeouts.round_trips_s == {}


def test_measurements_end_with_the_connection(clock: Clock) -> None:
    """The next connection may take another path."""
    harness = CoreHarness(clock)
    node = harness.peers["n2"]
    harness.receive("n2", type="pong", clock_ms=0, sent_us=round((clock.now_s - 0.1) * 1e6))
    harness.transport._onNodeDisconnected(node)
    assert harness.core.timeouts.round_trips_s == {}


def test_measurements_of_a_moved_node_are_forgotten(clock: Clock) -> None:
    """Its connection is closed without a callback."""
    harness = CoreHarness(clock)
    core = harness.core
    harness.receive("n2", type="pong", clock_ms=0, sent_us=round((clock.now_s - 0.1) * 1e6))
    members = (RaftMember(name, "192.0.2.1:7300", "voter") for name in ("n1", "n2", "n3"))
    core.members.learn_members(core.engine.last_index + 1, Membership("x", tuple(members)))
    assert core.timeouts.round_trips_s == {}
