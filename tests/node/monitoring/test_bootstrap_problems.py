"""The advice for two clusters of one name, and for a majority without data."""

from types import SimpleNamespace

import pytest

from node.cluster.startup import describe_empty_majority
from node.monitoring.bootstrap_problems import find_bootstrap_problems
from raft.cluster_summary import ClusterSummary
from raft.data_survey import DataSurvey


@pytest.mark.parametrize(
    ("created_ms", "rrsets", "advice"),
    [
        (2000, 5, "The cluster of ns1 is older and larger: keep it"),
        (500, 50, "The cluster of ns2 is older and larger: keep it"),
        (2000, 10, "The cluster of ns1 is older and at least as large: keep it"),
        (2000, 50, "The cluster of ns1 is older, but that of ns2 is larger: compare their zones"),
        (500, 5, "The cluster of ns2 is older, but that of ns1 is larger: compare their zones"),
        (1000, 50, "They have the same origin"),
    ],
)
def test_two_clusters_are_compared(created_ms: int, rrsets: int, advice: str) -> None:
    survey = DataSurvey(
        own_cluster=ClusterSummary(1000, 7, 1, 10, "own"),
        other_clusters={"ns2": ClusterSummary(created_ms, 7, 1, rrsets, "other")},
    )
    (problem,) = find_bootstrap_problems(SimpleNamespace(node="ns1", voting_peers=(), survey=survey))
    assert problem.code == "two_clusters"
    assert problem.severity == "critical"
    assert advice in problem.text


@pytest.mark.parametrize(
    ("empty", "holders", "advice"),
    [
        (("ns1", "ns2"), ("edge", "ns3"), "Otherwise stop ns3, and run qdns node force-new-cluster"),
        (("ns1", "ns2"), ("edge",), "Otherwise start ns3; only if no voter has data, run qdns backup create"),
        (("ns1", "ns2", "ns3"), ("edge",), "Otherwise run qdns backup create FILE --data DIR on the replica"),
    ],
)
def test_voter_is_preferred_to_a_replica(empty: tuple[str, ...], holders: tuple[str, ...], advice: str) -> None:
    survey = DataSurvey(empty_voters=empty, holders=holders)
    status = SimpleNamespace(voters=("ns1", "ns2", "ns3"), replica_names=("edge",), survey=survey)
    assert advice in describe_empty_majority(status)
