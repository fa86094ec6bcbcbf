"""The one line of ``systemctl status``."""

from node.daemon.systemd import status_line
from node.state.model.command import PutService
from node.state.node_tags import DEFAULT_TAGS
from node.state.state import State
from raft.membership import RaftMember
from raft.status import PeerStatus, RaftStatus
from tests.support.api.fake_cluster import SEED, FakeCluster, service


def replica(**fields: object) -> RaftStatus:
    defaults = {
        "node": "ns1",
        "role": "follower",
        "leader": "ns2",
        "term": 12,
        "commit_index": 9,
        "applied_index": 9,
    }
    more = {
        "last_index": 9,
        "snapshot_index": 0,
        "log_bytes": 0,
        "has_quorum": True,
        "ready": True,
        "voters": ("ns1", "ns2", "ns3"),
    }
    peers = tuple(PeerStatus(name, "127.0.0.1:7300", name == "ns2", 0.1, None) for name in ("ns2", "ns3"))
    return RaftStatus(**(defaults | more | {"peers": peers} | fields))  # type: ignore[arg-type]


def test_status_line() -> None:
    cluster = FakeCluster()
    cluster.do(SEED)
    cluster.vote("192.0.2.10", True)
    assert status_line(cluster.state, replica(), DEFAULT_TAGS) == "follower, 2/3 nodes, 1 of 3 endpoints up"
    alone = replica(has_quorum=False, role="candidate")
    assert (
        status_line(cluster.state, alone, DEFAULT_TAGS)
        == "candidate, 2/3 nodes, no quorum, 1 of 3 endpoints up"
    )
    members = (RaftMember("ns1", "127.0.0.1:7300", "replica"),)
    of_replica = replica(role="learner", voters=("ns2", "ns3"), members=members)
    assert status_line(cluster.state, of_replica, DEFAULT_TAGS).startswith("replica, 1/2 nodes")
    starting = status_line(State(), replica(ready=False), DEFAULT_TAGS)
    assert starting.startswith("starting: the leader ns2 is waiting a few seconds for ns3")


def test_status_line_of_one_node_with_one_endpoint() -> None:
    cluster = FakeCluster()
    cluster.do(SEED)
    cluster.do(PutService(service("192.0.2.10")))
    alone = replica(role="leader", voters=("ns1",), peers=())
    assert status_line(cluster.state, alone, DEFAULT_TAGS) == "leader, 1/1 node, 0 of 1 endpoint up"
