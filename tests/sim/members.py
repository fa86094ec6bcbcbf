"""Waits for the members of a simulated cluster."""

from tests.sim.fault_free import FaultFreeCluster


def wait_for_data_dir_ids(cluster: FaultFreeCluster) -> None:
    """Wait until the log contains the data directory ID of every node."""

    def is_known() -> bool:
        membership = cluster.checker.membership
        return membership is not None and all(member.data_dir_id for member in membership.members)

    cluster.wait(is_known)
    last = max(cluster.checker.memberships)
    cluster.wait(
        lambda: all(cluster.driver(name).core.engine.applied_index >= last for name in cluster.running())
    )
