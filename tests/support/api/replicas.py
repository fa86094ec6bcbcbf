"""A cluster with replicas."""

from dataclasses import replace
from typing import Any

import msgspec

from node.state.model.command import Member
from node.state.node_tags import NodeTags
from node.state.state import Learner
from raft.membership import RaftMember
from tests.support.api.fake_cluster import FakeCluster, Peer
from tests.support.api.status import decided

NAMES = tuple(f"r{number}" for number in range(30))
MEMBERS = tuple(RaftMember(name, "127.0.1.1:7300", "replica") for name in NAMES)


def with_replicas(cluster: FakeCluster, **changed: dict[str, Any]) -> FakeCluster:
    """Add 30 replicas that are two entries behind; ``changed`` has other fields of some, by name."""
    decided(cluster)
    learners = tuple(Learner(Member(name, api=f"http://{name}"), "replica") for name in NAMES)
    cluster.state = msgspec.structs.replace(cluster.state, learners=learners)
    usual = {"match_index": cluster.state.index - 2, "tags": NodeTags("1.0.0").encode()}
    connections = tuple(Peer(name, **usual | changed.get(name, {})) for name in NAMES)
    cluster.replica = replace(cluster.replica, learners=connections, members=MEMBERS)
    return cluster
