"""Peers and verdicts for the status, and the codes of its problems."""

from typing import Any

from node.api.monitoring.cluster_status import local_row
from node.api.peers import PeerAnswer
from tests.node.api.conftest import FakeCluster


def peers(cluster: FakeCluster, **fields: Any) -> dict[str, PeerAnswer]:
    """Return rows of two healthy peers, with these fields changed in the second."""
    row = local_row(cluster.context())
    second = row | {"name": "ns2", "role": "follower"}
    third = row | {"name": "ns3", "role": "follower"} | fields
    return {"ns2": PeerAnswer(second), "ns3": PeerAnswer(third)}


def decided(cluster: FakeCluster) -> FakeCluster:
    """Let every endpoint be voted up."""
    for address in ("192.0.2.10", "192.0.2.11", "2001:db8::12"):
        cluster.vote(address, True)
    return cluster


def codes(status: dict[str, Any]) -> list[str]:
    """Return the codes of the problems."""
    return [problem["code"] for problem in status["problems"]]
