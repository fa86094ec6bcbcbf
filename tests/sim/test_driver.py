"""When the Raft thread ends, and when it goes on."""

from unittest.mock import Mock

import pytest

from tests.sim.fault_free import fault_free_cluster


def test_leader_stops_although_no_follower_takes_over(monkeypatch: pytest.MonkeyPatch) -> None:
    with fault_free_cluster() as cluster:
        leader = cluster.find_leader()
        for name in cluster.followers():
            monkeypatch.setattr(cluster.driver(name).core.election, "start", Mock())
        cluster.stop(leader)
        cluster.wait(lambda: leader not in cluster.running())


def test_error_in_a_callback_is_logged_and_the_node_goes_on() -> None:
    with fault_free_cluster() as cluster:
        leader = cluster.find_leader()
        loop = Mock()
        context = {"exception": ValueError()}
        cluster.driver(leader).handle_loop_error(loop, context)
        cluster.write(leader)
        loop.default_exception_handler.assert_called_once_with(context)


def test_restarted_node_applies_more_entries_than_fit_into_one_tick(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raft.consensus.core.APPLIED_AT_ONCE_MAX", 1)
    with fault_free_cluster() as cluster:
        name = cluster.followers()[0]
        cluster.write(name, 3)
        cluster.crash(name, power=False)
        cluster.start(name)
        cluster.write(name)
