"""A node that is left out learns whether a majority works without it."""

import pytest

from raft.consensus.majority import BELIEVED_S
from raft.errors import Refusal
from raft.membership import MembershipChange
from raft.settings import WITNESS_TAG
from tests.sim.fault_free import FaultFreeCluster, fault_free_cluster


def informed_nodes(cluster: FaultFreeCluster) -> set[str]:
    """Return the nodes that hear of a majority once older news has passed."""
    cluster.run_until(cluster.now_s + 3 * BELIEVED_S)
    return {name for name in cluster.running() if cluster.driver(name).status.hears_of_majority}


def test_follower_passes_on_the_news_until_the_leader_is_gone() -> None:
    with fault_free_cluster() as cluster:
        leader = cluster.find_leader()
        left_out, other = cluster.followers()
        cluster.network.block(leader, left_out)
        cluster.network.block(left_out, leader)
        assert left_out in informed_nodes(cluster)
        assert not cluster.driver(left_out).status.has_quorum
        cluster.crash(other, power=True)
        assert informed_nodes(cluster) == set()


def test_halted_node_hears_of_a_majority_until_the_next_disk_is_full() -> None:
    with fault_free_cluster() as cluster:
        leader = cluster.find_leader()
        first, second = cluster.followers()
        cluster.machines[first].disk.is_full = True
        cluster.write(leader)
        assert first in informed_nodes(cluster)
        assert cluster.driver(first).status.halt is not None
        cluster.machines[second].disk.is_full = True
        cluster.propose(leader)
        assert informed_nodes(cluster) == set()


def test_majority_of_witnesses_says_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    with fault_free_cluster() as cluster:
        leader = cluster.find_leader()
        left_out, other = cluster.followers()
        core = cluster.driver(leader).core
        witnesses = {other}
        monkeypatch.setattr(core.majority_news, "_is_witness", True)
        monkeypatch.setattr(
            core.transport, "tags_of", lambda node: {WITNESS_TAG: "yes"} if str(node.id) in witnesses else {}
        )
        assert left_out in informed_nodes(cluster)
        cluster.network.block(leader, left_out)
        cluster.network.block(left_out, leader)
        assert informed_nodes(cluster) == set()
        witnesses.clear()
        assert left_out in informed_nodes(cluster)


@pytest.mark.parametrize(
    ("by_voter", "refusal", "is_disowned"),
    [
        (True, Refusal("not-a-member", "", by_peer=True, has_majority=True), True),
        (False, Refusal("not-a-member", "", by_peer=True, has_majority=True), False),
        (True, Refusal("not-a-member", "", by_peer=True), False),
        (True, Refusal("data-directory", "", has_majority=True), False),
    ],
    ids=["by a voter", "by a replica", "without a majority", "by this node"],
)
def test_only_a_voter_of_a_majority_disowns_a_node(by_voter: bool, refusal: Refusal, is_disowned: bool) -> None:
    with fault_free_cluster() as cluster:
        leader = cluster.find_leader()
        name = cluster.followers()[0]
        cluster.outcome(cluster.change(leader, MembershipChange("add", "n4", cluster.address("n4"), "replica")))
        cluster.write(name)
        cluster.network.block(leader, name)
        cluster.wait(lambda: not cluster.driver(name).status.has_quorum)
        with cluster.in_turn(name):
            cluster.network.transports[name].local.refused(leader if by_voter else "n4", refusal)
            assert cluster.driver(name).core.majority_news.is_disowned() == is_disowned
