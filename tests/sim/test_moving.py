"""Nodes that are removed and added again."""

from typing import Any

from raft.consensus.pysyncobj_adapter import Node
from raft.membership import MembershipChange
from tests.sim.fault_free import FaultFreeCluster, fault_free_cluster
from tests.sim.members import wait_for_data_dir_ids


def change_members(cluster: FaultFreeCluster, requested: MembershipChange) -> None:
    """Commit a membership change."""
    driver = cluster.driver(cluster.find_leader())
    cluster.wait(lambda: not driver.changes.is_pending)
    with cluster.in_turn(cluster.find_leader()):
        entry = driver.changes.propose(requested)
    assert entry is not None
    cluster.wait(lambda: driver.core.engine.commit_index >= entry[0])


def test_old_memberships_are_removed_by_snapshots() -> None:
    with fault_free_cluster(snapshot_entries=20) as cluster:
        wait_for_data_dir_ids(cluster)
        for number in range(40):
            change_members(
                cluster, MembershipChange("add", cluster.followers()[0], f"127.0.0.1:{8000 + number}")
            )
            cluster.write(cluster.find_leader(), 2)
        cluster.wait(
            lambda: all(len(cluster.driver(name).core.members.log._entries) < 25 for name in cluster.names)
        )


def test_learner_is_promoted_only_after_its_snapshot() -> None:
    with fault_free_cluster(snapshot_entries=20) as cluster:
        wait_for_data_dir_ids(cluster)
        leader = cluster.find_leader()
        core = cluster.driver(leader).core
        cluster.write(leader, 60)
        cluster.wait(lambda: core.engine.base_index > 1)
        change_members(cluster, MembershipChange("add", "n4", cluster.address("n4")))
        transport = cluster.network.transports[leader]
        send = transport.send

        def lose_pieces(node: Node, message: dict[str, Any], *, bulk: bool = False) -> bool:
            return bulk or send(node, message, bulk=bulk)

        transport.send = lose_pieces  # type: ignore[method-assign]
        cluster.fresh_machine("n4", "voter")
        cluster.start("n4")
        cluster.run_until(cluster.now_s + 5)
        assert "n4" not in core.members.log.current.voters
        transport.send = send  # type: ignore[method-assign]
        cluster.wait(lambda: "n4" in core.members.log.current.voters, 20.0)


def test_node_added_again_starts_without_acknowledged_entries() -> None:
    with fault_free_cluster(nodes=4) as cluster:
        wait_for_data_dir_ids(cluster)
        name = cluster.followers()[0]
        core = cluster.driver(cluster.find_leader()).core
        node = cluster.peer(cluster.find_leader(), name)
        cluster.write(cluster.find_leader(), 5)
        cluster.wait(lambda: core.engine.match_index[node] > 5)
        change_members(cluster, MembershipChange("remove", name))
        cluster.crash(name, power=True)
        driver = cluster.driver(cluster.find_leader())
        cluster.wait(lambda: not driver.changes.is_pending)
        with cluster.in_turn(cluster.find_leader()):
            assert driver.changes.propose(MembershipChange("add", name, cluster.address(name))) is not None
        assert core.engine.match_index[node] == 0
        assert node not in core.members.connected


def test_node_may_lead_until_its_removal_is_committed() -> None:
    """Its log may be the longest of a bare majority (Raft thesis, section 4.2.2)."""
    with fault_free_cluster(nodes=4) as cluster:
        wait_for_data_dir_ids(cluster)
        old = cluster.find_leader()
        gone, *rest = cluster.followers()
        for name in rest:
            cluster.network.block(old, name)
        with cluster.in_turn(old):
            assert cluster.driver(old).changes.propose(MembershipChange("remove", gone)) is not None
        cluster.wait(lambda: cluster.driver(gone).core.members.log.current.member(gone) is None, 1.0)
        cluster.crash(old, power=True)
        cluster.wait(
            lambda: all(cluster.driver(name).core.members.log.current.member(gone) is None for name in rest),
            10.0,
        )
        cluster.wait(lambda: cluster.leader() in rest, 10.0)
        cluster.write(rest[0])


def test_node_that_commits_its_own_replacement_steps_down() -> None:
    """No leader promotes itself, so the cluster would lack this voter for as long as it leads."""
    with fault_free_cluster(nodes=4) as cluster:
        wait_for_data_dir_ids(cluster)
        old = cluster.find_leader()
        replaced, *rest = cluster.followers()
        for name in rest:
            cluster.network.block(old, name)
        cluster.change(old, MembershipChange("replace", replaced))
        cluster.wait(lambda: not cluster.driver(replaced).core.members.is_voter)
        cluster.crash(old, power=True)
        cluster.wait(lambda: cluster.checker.members()[replaced] == "learner")
        assert cluster.checker.leaders[max(cluster.checker.leaders)].startswith(replaced)
        cluster.wait(lambda: cluster.checker.members()[replaced] == "voter")
        assert cluster.leader() in rest
