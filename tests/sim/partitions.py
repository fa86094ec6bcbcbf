"""Cuts a simulated node off from the others."""

from tests.sim.fault_free import FaultFreeCluster


def isolate(cluster: FaultFreeCluster, name: str) -> None:
    for other in cluster.names:
        if other != name:
            cluster.network.block(name, other)
            cluster.network.block(other, name)
