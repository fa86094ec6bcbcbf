"""What a node concludes from refused handshakes about the data of the others."""

import pytest

from raft.cluster_summary import ClusterSummary
from raft.data_survey import OTHER_CLUSTER_S, DataSurveyor
from raft.errors import Refusal
from raft.membership import NODES_MAX
from raft.settings import RaftSettings
from tests.raft.single_core import Clock, CoreHarness, membership_of

MEMBERS = (membership_of(n1="voter", n2="voter", n3="voter"), 2, 1)
OTHER_CLUSTER = Refusal("cluster-id", "", peer_cluster=ClusterSummary(0, 9, 1, 1, "other"))


def surveyor_of(harness: CoreHarness, *, may_bootstrap: bool = True) -> DataSurveyor:
    settings = RaftSettings("n1", {}, "", "test", None, None, may_bootstrap=may_bootstrap)
    return DataSurveyor(settings, harness.core, harness.transport)


def test_nodes_of_another_cluster_are_reported_while_they_dial(clock: Clock) -> None:
    harness = CoreHarness(clock)
    harness.append("n2", 1, (1, 0), MEMBERS, commit=2)
    surveyor = surveyor_of(harness)
    for number in range(NODES_MAX + 1):
        surveyor.note_refusal(f"stranger{number}", OTHER_CLUSTER)
    assert len(surveyor.survey().other_clusters) == NODES_MAX
    clock.now_s += OTHER_CLUSTER_S + 1
    assert surveyor.survey().other_clusters == {}


def test_node_that_is_loading_its_data_tells_no_size(clock: Clock) -> None:
    """The operator would take its cluster for the empty one, and delete it."""
    harness = CoreHarness(clock)
    harness.core.is_applying_paused = True
    harness.append("n2", 1, (1, 0), MEMBERS, commit=2)
    surveyor = surveyor_of(harness)
    assert surveyor.summarize() is None
    harness.core.is_applying_paused = False
    harness.tick()
    assert surveyor.summarize() is not None


@pytest.mark.parametrize(
    ("may_bootstrap", "has_joined", "has_vanished"),
    [(True, False, True), (False, False, False), (True, True, False)],
)
def test_data_has_vanished_only_for_an_empty_node_that_could_create_a_cluster(
    clock: Clock, may_bootstrap: bool, has_joined: bool, has_vanished: bool
) -> None:
    """n2 had data when it refused this node, and has connected without any since."""
    harness = CoreHarness(clock)
    surveyor = surveyor_of(harness, may_bootstrap=may_bootstrap)
    surveyor.note_refusal("n2", Refusal("data-directory", "", by_peer=True))
    if has_joined:
        harness.append("n2", 1, (1, 0), MEMBERS, commit=2)
    assert surveyor.survey().has_data_vanished == has_vanished


def test_empty_node_names_as_holders_only_those_that_refused_it(clock: Clock) -> None:
    harness = CoreHarness(clock, nodes=5)
    surveyor = surveyor_of(harness)
    for name, by_peer in (("n2", True), ("n3", False)):
        harness.transport._onNodeDisconnected(harness.peers[name])
        surveyor.note_refusal(name, Refusal("data-directory", "", by_peer=by_peer))
    assert surveyor.survey().holders == ("n2",)
