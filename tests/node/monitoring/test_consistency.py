"""What the status and the health endpoints say of data that differs between nodes."""

from dataclasses import replace

import pytest

from node.api_types.node_status import Consistency, NodeStatus
from node.monitoring.replication_problems import find_consistency_problems
from raft.state_comparison import Divergence
from raft.state_repair import RepairStatus
from tests.support.api.fake_cluster import Api, FakeCluster
from tests.support.api.pages import text
from tests.support.api.status import codes, decided, peers, read_status


@pytest.mark.parametrize(
    ("repair", "sentence"),
    [
        (RepairStatus(is_running=True), "it is repairing itself"),
        (
            RepairStatus(next_attempt_s=50, repaired_s=10),
            "(the data differed again), and it tries again in 50 seconds",
        ),
        (RepairStatus(next_attempt_s=9, error="disk full"), "(disk full), and it tries again in 9 seconds"),
    ],
)
def test_diverged_node(api: Api, repair: RepairStatus, sentence: str) -> None:
    cluster = decided(api.cluster)
    answers = peers(cluster)
    assert api.get("/readyz").status_code == 200
    cluster.replica = replace(cluster.replica, divergence=Divergence((("ns1", 7),)), repair=repair)
    status = read_status(cluster.context(), answers)
    assert status["health"] == "critical"
    assert codes(status)[0] == "state_diverged"
    assert sentence in status["problems"][0]["text"]
    assert sentence in text(api.get("/").text)
    statuses = [api.get(path).status_code for path in ("/readyz", "/readyz?noleader", "/health", "/healthz")]
    assert statuses == [503, 200, 503, 200]


def test_versions_that_disagree(cluster: FakeCluster) -> None:
    answers = peers(decided(cluster))
    repair = RepairStatus(is_other_program=True)
    cluster.replica = replace(cluster.replica, divergence=Divergence((("ns1", 7),)), repair=repair)
    status = read_status(cluster.context(), answers)
    assert status["health"] == "critical"
    assert codes(status) == ["versions_disagree"]
    assert "go back to the old version" in status["problems"][0]["text"]


def test_versions_that_disagree_without_a_majority() -> None:
    report = Consistency({}, [["ns1"], ["ns2"]], False, 0, "", None, None, False)
    nodes = [NodeStatus("ns1", version="1.0.0", consistency=report), NodeStatus("ns2", version="1.1.0")]
    (problem,) = find_consistency_problems(nodes)
    assert "the versions disagree: ns1 (1.0.0) and ns2 (1.1.0)" in problem.text


def test_no_majority_leaves_all_nodes_ready(api: Api) -> None:
    cluster = decided(api.cluster)
    cluster.replica = replace(cluster.replica, divergence=Divergence(sides=(("ns1",), ("ns2",))))
    status = read_status(cluster.context(), peers(cluster))
    assert status["health"] == "critical"
    assert codes(status) == ["states_split"]
    assert api.get("/readyz").status_code == 200


@pytest.mark.parametrize(("repaired_s", "health"), [(1, "degraded"), (600, "healthy")])
def test_repair_is_a_warning_then_a_note(cluster: FakeCluster, repaired_s: int, health: str) -> None:
    answers = peers(decided(cluster))
    cluster.replica = replace(cluster.replica, repair=RepairStatus(repaired_s=repaired_s))
    status = read_status(cluster.context(), answers)
    assert status["health"] == health
    assert codes(status) == ["state_repaired"]


def test_skipped_entry_is_a_warning(cluster: FakeCluster) -> None:
    status = read_status(decided(cluster).context(cluster__skipped_index=lambda: 5), peers(cluster))
    assert status["health"] == "degraded"
    assert codes(status) == ["entry_skipped"]
