"""A node that has lost its leader still answers queries, but nothing calls it ready."""

from dataclasses import replace

import pytest

from tests.support.api.fake_cluster import Api, FakeCluster

WHY = "no contact with a leader"


@pytest.fixture(name="cut_off")
def _cut_off(cluster: FakeCluster) -> Api:
    cluster.replica = replace(cluster.replica, has_quorum=False, leader=None, role="follower")
    return Api(cluster, dns__freshness__outdated_reason=lambda: WHY)


def test_it_is_outdated_and_says_why(cut_off: Api) -> None:
    row = cut_off.get("/v1/nodes/ns1").json()
    assert row["state"] == "outdated"
    assert row["error"] == WHY


def test_a_lost_quorum_stays_one_problem(cut_off: Api) -> None:
    codes = [problem["code"] for problem in cut_off.get("/v1/status").json()["problems"]]
    assert "no_quorum" in codes
    assert "node_outdated" not in codes
