"""Heartbeats between real Raft drivers, with their own timers, in virtual time.

Tests in real time do not notice lost heartbeats, because ``trust_connected_nodes`` turns their timeouts off.
"""

import pytest

from raft.consensus.timeouts import ELECTION_TIMEOUT_S, HEARTBEAT_S
from tests.sim.fault_free import fault_free_cluster

IDLE_S = 10 * ELECTION_TIMEOUT_S


def test_idle_cluster_keeps_its_leader() -> None:
    with fault_free_cluster() as cluster:
        leader = cluster.find_leader()
        term = cluster.driver(leader).status.term
        sent_by_followers = [cluster.sent_by(name) for name in cluster.followers()]
        cluster.run_until(cluster.now_s + IDLE_S)
        for name in cluster.names:
            assert cluster.driver(name).status.leader == leader
            assert cluster.driver(name).status.term == term
        for sent in sent_by_followers:
            # A follower that misses its leader asks for pre-votes. If the others refuse, the term stays the same.
            assert "pre_vote" not in {message["type"] for message in sent}


def test_idle_leader_sends_one_heartbeat_per_interval() -> None:
    with fault_free_cluster() as cluster:
        followers = cluster.followers()
        sent = cluster.sent_by(cluster.find_leader())
        cluster.run_until(cluster.now_s + IDLE_S)
        recipients = [message["to"] for message in sent if message["type"] == "append_entries"]
        for name in followers:
            assert recipients.count(name) == pytest.approx(IDLE_S / HEARTBEAT_S, abs=2)
