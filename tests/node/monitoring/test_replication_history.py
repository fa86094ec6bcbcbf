"""Lags and leaders of late: what one node remembers, what it tells, and what the cluster's page makes of all nodes'."""

from dataclasses import replace
from typing import Any

import pytest

from node.api.v1.nodes import merge_histories
from node.cluster.peers import PeerAnswer
from node.monitoring.replication_history import (
    LEADERS_MAX,
    STEP_S,
    STEPS,
    LeaderTerm,
    ReplicationHistory,
    merge_lags,
    merge_leader_terms,
)
from tests.support.api.fake_cluster import NOW_MS, Api, FakeCluster, Peer, Replica
from tests.support.api.pages import text

STEP_MS = STEP_S * 1000
LEADING = Replica(commit_index=100, applied_index=98, peers=(Peer("ns2", match_index=60), Peer("ns3")))


def test_leader_records_all_lags() -> None:
    """Each step holds the most that was seen in it; who has told nothing yet is unknown, not far behind."""
    course = ReplicationHistory()
    course.record(LEADING, NOW_MS)
    course.record(replace(LEADING, applied_index=100, peers=(Peer("ns2", match_index=90),)), NOW_MS + 1)
    course.record(
        replace(LEADING, peers=(Peer("ns2", match_index=100), Peer("ns3", match_index=0))), NOW_MS + STEP_MS
    )
    lags = course.lags(NOW_MS + STEP_MS)
    assert set(lags) == {"ns1", "ns2"}
    assert lags["ns2"] == [None] * (STEPS - 2) + [40, 0]
    assert lags["ns1"][-2:] == [2, 2]


def test_no_lag_without_leader() -> None:
    """A node that is cut off does not say that it has everything."""
    course = ReplicationHistory()
    course.record(Replica(role="follower", leader=None, commit_index=9, applied_index=9), NOW_MS)
    assert course.lags(NOW_MS) == {}
    assert course.leader_terms == ()


def test_length() -> None:
    """Older steps give way, also when the clock was set back, and names that are gone go with them."""
    course = ReplicationHistory()
    for step in range(3 * STEPS):
        course.record(
            replace(LEADING, peers=(Peer(f"n{step // STEPS}", match_index=1),)), NOW_MS + step * STEP_MS
        )
    last_ms = NOW_MS + (3 * STEPS - 1) * STEP_MS
    assert course.lags(last_ms) == {"ns1": [2] * STEPS, "n2": [99] * STEPS}
    assert course.lags(last_ms + STEPS * STEP_MS) == {}
    course.record(LEADING, NOW_MS)
    assert course.lags(NOW_MS)["ns1"][-1] == 2


def test_leaders_by_term() -> None:
    """A term is remembered once; what a node finds at its start did not begin then; old ones give way."""
    course = ReplicationHistory()
    course.record(Replica(ready=False, leader=None, term=2), NOW_MS)
    course.record(Replica(role="follower", leader="ns2", term=3), NOW_MS + 1)
    course.record(Replica(role="follower", leader=None, term=3), NOW_MS + 2)
    course.record(Replica(role="follower", leader="ns2", term=3), NOW_MS + 3)
    course.record(Replica(leader="ns1", term=5), NOW_MS + 4)
    assert course.leader_terms == (
        LeaderTerm(3, "ns2", NOW_MS + 1, began=False),
        LeaderTerm(5, "ns1", NOW_MS + 4, began=True),
    )
    for term in range(6, 6 + 2 * LEADERS_MAX):
        course.record(Replica(term=term), NOW_MS + term)
    assert len(course.leader_terms) == LEADERS_MAX


def test_merge() -> None:
    """The most that anybody tells, and each term as it was first seen to begin."""
    assert merge_lags([{"a": [None] * (STEPS - 2) + [3, None]}, {"a": [None] * (STEPS - 2) + [1, 7]}]) == {
        "a": [None] * (STEPS - 2) + [3, 7]
    }
    seen = (
        LeaderTerm(1, "a", 50, True),
        LeaderTerm(2, "b", 60, False),
        LeaderTerm(2, "b", 70, True),
        LeaderTerm(2, "b", 65, True),
    )
    assert list(merge_leader_terms(seen)) == [LeaderTerm(2, "b", 65, True), LeaderTerm(1, "a", 50, True)]


def told(**fields: Any) -> dict[str, PeerAnswer]:
    row = {
        "name": "ns2",
        "step_s": STEP_S,
        "step": NOW_MS // STEP_MS,
        "lag_entries": {"ns3": [None] * (STEPS - 1) + [5]},
        "leaders": [{"term": 4, "leader": "ns3", "at": "2023-11-14T22:00:00.000Z", "began": True}],
    }
    return {"ns2": PeerAnswer(row=row | fields)}


@pytest.mark.parametrize(("ahead", "place"), [(0, -1), (-2, -3)])
def test_different_steps(cluster: FakeCluster, ahead: int, place: int) -> None:
    """What the others tell is laid where it belongs by their clocks."""
    lags, leader_terms = merge_histories(cluster.context(), told(step=NOW_MS // STEP_MS + ahead))
    assert lags["ns3"][place] == 5
    assert sum(each is not None for each in lags["ns3"]) == 1
    assert [each.leader for each in leader_terms] == ["ns3"]


@pytest.mark.parametrize(
    "fields",
    [
        {"step_s": 60, "leaders": None},
        {"step": "now", "leaders": ["x", {"term": "x"}]},
        {"lag_entries": [1], "leaders": [{"term": 1, "leader": "a", "at": "yesterday"}]},
        {"lag_entries": {"ns3": [0] * (STEPS + 1)}, "leaders": [{"term": 1, "leader": None, "at": None}]},
        {"lag_entries": {"ns3": [-1] * STEPS}, "leaders": {}},
        {"lag_entries": {"ns3": ["0"] * STEPS}, "leaders": [{"term": 1, "leader": "a", "at": 5}]},
    ],
)
def test_unexpected_answer_of_peer(cluster: FakeCluster, fields: dict[str, Any]) -> None:
    """A node of another version spoils nothing."""
    assert merge_histories(cluster.context(), told(**fields)) == ({}, [])


def test_page_and_api(cluster: FakeCluster) -> None:
    """Both tell the same; without scripts the chart is words and the leaders are a table."""
    course = ReplicationHistory()
    course.record(replace(LEADING, term=6), NOW_MS - 3_600_000)
    course.record(replace(LEADING, term=7), NOW_MS)
    api = Api(cluster, replication_history=course)
    row = api.get("/v1/replication-history").json()
    assert row["lag_entries"]["ns2"][-1] == 40
    assert row["step_s"] == STEP_S
    assert row["name"] == "ns1"
    assert [each["term"] for each in row["leaders"]] == [6, 7]
    shown = text(api.get("/nodes").text)
    assert "ns2: now 40" in api.get("/nodes").text
    assert "ns1 0s ago ns1 1h ago or earlier" in shown
    assert "No data for this period yet." in Api(cluster).get("/nodes").text
