"""Peers and verdicts for the status, and the codes of its problems."""

from collections.abc import Mapping
from json import loads
from typing import Any

from node.api.context import ApiContext
from node.api.http.json_encoding import encode
from node.cluster.peers import PeerAnswer
from node.monitoring.cluster_status import build_status, local_row
from tests.support.api.fake_cluster import FakeCluster


def as_json(response: object) -> Any:
    """Return a response as a client reads it."""
    return loads(encode(response))


def read_status(context: ApiContext, answers: Mapping[str, PeerAnswer]) -> dict[str, Any]:
    """Return the status of the cluster as a client reads it."""
    return dict(as_json(build_status(context, answers)))


def read_node(context: ApiContext) -> dict[str, Any]:
    """Return the status of a node as its peers read it."""
    return dict(as_json(local_row(context)))


def peers(cluster: FakeCluster, **fields: Any) -> dict[str, PeerAnswer]:
    """Return rows of two healthy peers, with these fields changed in the second."""
    row = read_node(cluster.context())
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
