"""One sick node does not look like a dead cluster."""

from dataclasses import replace

import pytest
from msgspec import structs

from node.api_types.problem_summary import merge_problems, reported_leader
from node.cli.api_errors import _refused
from node.cli.status_view import headline
from node.cluster.peers import PeerAnswer, Peers
from node.monitoring.cluster_status import build_status
from node.monitoring.context import Token
from node.util.passwords import hash_password
from raft.consensus.halt import Halt
from raft.proposal import NotCommitted
from tests.support.api.fake_cluster import Api, FakeCluster, Peer
from tests.support.api.forms import SERVICE, send
from tests.support.api.pages import text
from tests.support.api.status import decided, peers
from tests.support.api.tokens import ADMIN, bearer, digest_of
from tests.support.api_context import returning

URLS = {"ns2": "http://192.0.2.2:7380", "ns3": "http://192.0.2.3:7380"}
DISK_FULL = Halt(5, "The disk is full.")
TOKENS = (Token("admin", digest_of(ADMIN), ("admin",)),)


def lose_leader(cluster: FakeCluster, **fields: object) -> None:
    cluster.replica = replace(cluster.replica, role="follower", leader=None, has_quorum=False, **fields)
    cluster.refusal = NotCommitted("no-leader", "there is no leader")


@pytest.mark.parametrize(
    "why", ["It has halted. The disk is full.", "It cannot reach the leader. Check the network, also its MTU."]
)
def test_pages_status_and_refusals_say_the_same(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch, why: str
) -> None:
    cluster.replica = replace(decided(cluster).replica, leader="ns2")
    answers = peers(cluster)
    if "halted" in why:
        lose_leader(cluster, hears_of_majority=True, halt=DISK_FULL)
    else:
        lose_leader(cluster, hears_of_majority=True, peers=(Peer("ns2", connected=False), Peer("ns3")))
        answers["ns2"] = PeerAnswer(error="timed out")
    monkeypatch.setattr(Peers, "ask", returning(answers))
    api = Api(cluster, peer_urls=URLS, dns__freshness__is_behind=True)
    reason = f"ns1 is behind, but the cluster works without it. {why}"

    home = api.get("/").text.partition('id="freshness"')[2]
    assert home.count('class="message ') == 1
    assert reason in text(home)
    assert f'href="{URLS["ns3"]}/">Open ns3' in home
    assert "In sync 2 of 3 See the table below Leader ns2" in text(api.get("/nodes").text)

    status = build_status(api.context, answers)
    assert headline(status).endswith("The cluster works without it.")
    assert [problem.text.partition(" Ask another node: --api ")[0] for problem in merge_problems(status)] == [
        reason
    ]

    assert f"Not changed: {reason}" in text(send(api, SERVICE, action="drain", endpoint="192.0.2.10").text)
    failure = _refused(api.put(f"/v1{SERVICE}/endpoints/192.0.2.10/drain").json(), has_token=True)
    assert failure.message == f"not changed: {reason}"
    assert failure.hint == f"use another node: --api {URLS['ns2']} or --api {URLS['ns3']}"


def test_removed_node_does_not_blame_the_quorum_after_its_start(api: Api) -> None:
    lose_leader(api.cluster, ready=False, is_disowned=True)
    assert (
        "It was removed from the cluster or replaced" in api.get("/v1/zones/missing.example").json()["detail"]
    )


def test_halted_node_does_not_guess_that_the_cluster_works(api: Api) -> None:
    lose_leader(api.cluster, halt=DISK_FULL)
    home = text(api.get("/").text)
    assert "the cluster works" not in home
    assert DISK_FULL.reason in home


def test_client_of_some_zones_does_not_learn_why_a_node_has_halted(api: Api) -> None:
    lose_leader(api.cluster, hears_of_majority=True, halt=DISK_FULL)
    assert replace(api.context, has_zone_view=True).behind_reason().endswith("It has halted.")


@pytest.mark.parametrize(
    ("state", "frozen", "tile"),
    [
        ("ready", "", "Nodes up 3 ns1"),
        ("halted", "", "Nodes up 2 of 3 ns1"),
        ("behind", "", "Nodes up 2 of 3 ns1"),
        ("halted", "ns1 has no quorum", "Reachable nodes 3 ns1"),
    ],
)
def test_home_counts_the_nodes_that_work(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch, state: str, frozen: str, tile: str
) -> None:
    monkeypatch.setattr(Peers, "ask", returning(peers(cluster, state=state)))
    api = Api(cluster, peer_urls=URLS, dns__freshness__frozen_reason=lambda: frozen)
    assert tile in text(api.get("/").text)


def test_sidebar_does_not_count_halted_nodes(api: Api) -> None:
    assert "3 nodes up" in text(api.get("/zones").text)
    api.cluster.replica = replace(api.cluster.replica, peers=(Peer("ns2"), Peer("ns3", halt=DISK_FULL)))
    assert "2 of 3 nodes up" in text(api.get("/zones").text)
    lose_leader(api.cluster, halt=DISK_FULL)
    assert "1 of 3 nodes up" in text(api.get("/zones").text)


def test_frozen_votes_are_not_green(cluster: FakeCluster) -> None:
    page = Api(decided(cluster), dns__freshness__frozen_reason=lambda: "ns1 has no quorum").get(SERVICE).text
    assert "ns1 was up ns2 was up ns3 was up" in text(page)


def test_login_without_a_quorum_offers_the_token(cluster: FakeCluster) -> None:
    api = Api(cluster, tokens=TOKENS)
    password = "a long and odd password"
    user = {"password_hash": hash_password(password), "scopes": ["read"]}
    api.put("/v1/users/alice", json=user, headers=bearer(ADMIN)).raise_for_status()
    assert "A token still works" not in api.get("/").text

    lose_leader(cluster)
    assert "A token still works" in api.get("/").text
    assert (
        "A token still works" in api.call("POST", "/login", data={"user": "alice", "password": password}).text
    )
    assert api.call("POST", "/login", data={"token": ADMIN}).status_code == 303


def test_replica_names_neither_the_leader_nor_the_node_to_ask(cluster: FakeCluster) -> None:
    cluster.replica = replace(decided(cluster).replica, leader="ns2")
    answers = peers(cluster)
    lose_leader(cluster, hears_of_majority=True, halt=DISK_FULL)
    status = build_status(Api(cluster, peer_urls=URLS, dns__freshness__is_behind=True).context, answers)
    claims = {"api": "https://evil.example", "leader": "edge", "term": 1000}
    status.nodes.insert(0, structs.replace(status.nodes[1], name="edge", member_role="replica", **claims))

    mentions = [problem.text for problem in merge_problems(status) if "evil" in problem.text]
    assert reported_leader(status.nodes) == "ns2"
    assert mentions == []
