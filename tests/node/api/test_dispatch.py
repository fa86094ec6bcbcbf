"""``wait=all``: who is waited for, and what is said of the others."""

from dataclasses import replace
from typing import Any

import pytest

from node.api import dispatch
from node.cluster.peers import PeerAnswer, Peers
from raft.membership import RaftMember
from tests.node.api.conftest import Api, FakeCluster, Peer

PATH = "/v1/zones/example.org/rrsets/a.example.org/A"
BODY = {"rdatas": ["192.0.2.1"], "ttl": 60}


@pytest.fixture
def answers(monkeypatch: pytest.MonkeyPatch) -> dict[str, list[PeerAnswer]]:
    """Let the other nodes answer so, one after the other; the last answer stays."""
    found = {name: [PeerAnswer({"name": name})] for name in ("ns2", "ns3")}

    async def ask(_self: Peers, path: str, _replicas: object) -> dict[str, PeerAnswer]:
        assert "min_index=" in path
        return {name: each.pop(0) if len(each) > 1 else each[0] for name, each in found.items()}

    monkeypatch.setattr(Peers, "ask", ask)
    monkeypatch.setattr(dispatch, "WAIT_ALL_S_MAX", 0.3)
    return found


def write(cluster: FakeCluster, **fields: Any) -> tuple[int, dict[str, Any]]:
    """Write a record with ``wait=all``."""
    response = Api(cluster, **fields).put(f"{PATH}?wait=all", json=BODY)
    return response.status_code, response.json()


def test_wait_for_all_nodes(cluster: FakeCluster, answers: dict[str, list[PeerAnswer]]) -> None:
    """As any other write, once the last one has confirmed."""
    answers["ns3"].insert(0, PeerAnswer(error="timed out"))
    status, body = write(cluster)
    assert (200, True) == (status, body["changed"])
    assert "unconfirmed" not in body
    assert 1 == len(answers["ns3"])


def test_unconfirmed_nodes(cluster: FakeCluster, answers: dict[str, list[PeerAnswer]]) -> None:
    """The write has succeeded, so it is no error: 202, with a reason for each node, this one too."""
    answers["ns3"] = [PeerAnswer(error="timed out 127.0.0.3:7380")]

    async def wait_applied(_index: int, _timeout_s: float) -> bool:
        return False

    status, body = write(cluster, cluster__wait_applied=wait_applied)
    assert (202, True) == (status, body["changed"])
    assert {"ns1": "its DNS answers are behind", "ns3": "timed out 127.0.0.3:7380"} == body["unconfirmed"]


def test_stopped_node(
    cluster: FakeCluster, answers: dict[str, list[PeerAnswer]], monkeypatch: pytest.MonkeyPatch
) -> None:
    """One that may run, cut off from the others, is named at once."""
    monkeypatch.setattr(dispatch, "WAIT_ALL_S_MAX", 60)
    cluster.replica = replace(cluster.replica, peers=(Peer("ns2"), Peer("ns3", connected=False)))
    answers["ns3"] = [PeerAnswer(error="connection refused 127.0.0.3:7380")]
    assert 200 == write(cluster)[0]
    answers["ns3"] = [PeerAnswer(error="timed out 127.0.0.3:7380")]
    status, body = write(cluster)
    assert (202, ["ns3"]) == (status, list(body["unconfirmed"]))


def test_refusals_do_not_wait(cluster: FakeCluster) -> None:
    """A write can have ``wait=all`` only."""
    assert 400 == Api(cluster).put(f"{PATH}?wait=5s", json=BODY).status_code
    assert 422 == Api(cluster).put(f"{PATH}?wait=all", json={"rdatas": ["x"], "ttl": 60}).status_code


@pytest.mark.usefixtures("answers")
@pytest.mark.parametrize(("connected", "status"), [(False, 200), (True, 202)])
def test_replica_without_url(cluster: FakeCluster, connected: bool, status: int) -> None:
    members = (RaftMember("ns4", "127.0.0.4:7300", "replica"),)
    cluster.replica = replace(cluster.replica, learners=(Peer("ns4", connected=connected),), members=members)
    assert status == write(cluster)[0]
