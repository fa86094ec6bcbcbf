"""The status says beforehand when the next failure will not be handled."""

from dataclasses import replace
from typing import Any

import msgspec
import pytest

from node.health.verdict import Rule
from node.monitoring.context import Token
from node.monitoring.redundancy_problems import DISSENT_MS
from node.state.model.command import ClearVotes, Member, PutService
from node.state.model.command_types import WithdrawnVote, WithdrawVotes
from node.state.state import Accepted
from node.util.passwords import hash_password
from node.zone.name import from_text
from tests.support.api.fake_cluster import SEED, WWW, Api, FakeCluster, Peer, service
from tests.support.api.status import peers, read_status
from tests.support.api.tokens import bearer, body, digest_of

FIRST = "192.0.2.10"
SECOND = "192.0.2.11"
SHOP = from_text("shop.example.org")


def make_cluster(
    voters: int = 3,
    probe_from: tuple[str, ...] = (),
    addresses: tuple[str, ...] = (FIRST, SECOND),
    **fields: Any,
) -> FakeCluster:
    """Return a cluster with one service whose endpoints all have up votes."""
    names = [f"ns{number}" for number in range(1, voters + 1)]
    defined = service(*addresses, **fields)
    endpoints = tuple(msgspec.structs.replace(row, probe_from=probe_from) for row in defined.endpoints)
    defined = msgspec.structs.replace(defined, endpoints=endpoints)
    cluster = FakeCluster()
    seed = msgspec.structs.replace(SEED, members=tuple(map(Member, names)), services=(defined,))
    assert isinstance(cluster.do(seed), Accepted)
    cluster.replica = replace(cluster.replica, voters=tuple(names), peers=tuple(map(Peer, names[1:])))
    for address in addresses:
        cluster.vote(address, True, *names)
    return cluster


def found(cluster: FakeCluster, code: str) -> list[dict[str, Any]]:
    problems = read_status(cluster.context(), peers(cluster))["problems"]
    return [problem for problem in problems if problem["code"] == code]


def disconnect(cluster: FakeCluster, node: str) -> None:
    connections = tuple(replace(peer, connected=peer.name != node) for peer in cluster.replica.peers)
    cluster.replica = replace(cluster.replica, peers=connections)


@pytest.mark.parametrize(("voters", "advises_probe_from"), [(3, False), (4, True)])
def test_one_warning_for_a_node_that_keeps_voting_down(voters: int, advises_probe_from: bool) -> None:
    cluster = make_cluster(voters)
    for address in (FIRST, SECOND):
        cluster.vote(address, False, "ns3", evidence="timed out")
    cluster.now_ms += DISSENT_MS - 1
    assert found(cluster, "node_votes_down") == []

    cluster.now_ms += 1
    (warning,) = found(cluster, "node_votes_down")
    assert warning["subject"] == "ns3"
    assert warning["severity"] == "warning"
    assert f"www.example.org {FIRST} and 1 more, which other nodes reach (timed out)" in warning["text"]
    assert ("probe_from" in warning["text"]) == advises_probe_from


def block_node_in_limited_service(cluster: FakeCluster) -> None:
    """Let ns3 keep voting down on an endpoint that a limited client defined."""
    assert isinstance(cluster.do(PutService(service(FIRST, fqdn=SHOP), is_limited=True)), Accepted)
    cluster.vote(FIRST, True, "ns1", "ns2", fqdn=SHOP)
    cluster.vote(FIRST, False, "ns3", fqdn=SHOP)
    cluster.now_ms += DISSENT_MS


@pytest.mark.parametrize(
    ("scope", "severity"),
    [
        ("write zone=example.org", "note"),
        ("services:write zone=example.org", "note"),
        ("endpoints:operate zone=example.org", "note"),
        ("write", "warning"),
        ("write zone=example.net", "warning"),
        ("acme zone=example.org", "warning"),
    ],
)
def test_firewall_of_a_customer_is_only_a_note(scope: str, severity: str) -> None:
    cluster = make_cluster()
    block_node_in_limited_service(cluster)
    context = cluster.context(tokens=(Token("client", digest_of("secret"), (scope,)),))
    problems = read_status(context, peers(cluster))["problems"]
    assert [row["severity"] for row in problems if row["code"] == "node_votes_down"] == [severity]


@pytest.mark.parametrize(
    ("path", "client"),
    [
        ("/v1/tokens/customer", body("write zone=example.org")),
        (
            "/v1/users/customer",
            {"scopes": ["write zone=example.org"], "password_hash": hash_password("secret")},
        ),
    ],
)
def test_firewall_of_a_customer_does_not_hide_that_of_the_operator(path: str, client: dict[str, Any]) -> None:
    cluster = make_cluster()
    api = Api(cluster, tokens=(Token("admin", digest_of("qdns_admin"), ("admin",)),))
    api.put(path, json=client, headers=bearer("qdns_admin")).raise_for_status()
    block_node_in_limited_service(cluster)
    cluster.vote(SECOND, False, "ns3")
    cluster.now_ms += DISSENT_MS
    texts = {row["severity"]: row["text"] for row in found(cluster, "node_votes_down")}
    assert f"www.example.org {SECOND}, which" in texts["warning"]
    assert f"shop.example.org {FIRST}, which" in texts["note"]


def test_node_has_three_turns_to_notice_a_recovery() -> None:
    cluster = make_cluster(interval_ms=60_000)
    cluster.vote(FIRST, False)
    cluster.now_ms += 3_600_000
    assert found(cluster, "node_votes_down") == []
    cluster.vote(FIRST, True, "ns1", "ns2")
    cluster.now_ms += 9 * 60_000 - 1
    assert found(cluster, "node_votes_down") == []
    cluster.now_ms += 1
    assert len(found(cluster, "node_votes_down")) == 1


def test_warning_stays_while_the_vote_keeps_a_server_out_of_dns() -> None:
    cluster = make_cluster()
    cluster.do(ClearVotes("ns2"))
    cluster.vote(FIRST, False, "ns1", "ns3")
    cluster.vote(FIRST, True, "ns1")
    cluster.now_ms += DISSENT_MS
    assert cluster.state.services[WWW].published == (SECOND,)
    assert [warning["subject"] for warning in found(cluster, "node_votes_down")] == ["ns3"]


@pytest.mark.parametrize("path", [f"endpoints/{FIRST}/drain", "maintenance"])
def test_planned_work_causes_no_warning(path: str) -> None:
    cluster = make_cluster()
    cluster.vote(FIRST, False, "ns3")
    cluster.now_ms += DISSENT_MS
    assert found(cluster, "node_votes_down")
    response = Api(cluster).put(f"/v1/services/www.example.org/{path}", json={})
    assert response.is_success, response.text
    assert found(cluster, "node_votes_down") == []


def test_failover_is_frozen_without_a_node_of_probe_from() -> None:
    cluster = make_cluster(probe_from=("ns2", "ns3"))
    disconnect(cluster, "ns3")
    assert found(cluster, "failover_frozen") == []  # it may still reach the leader
    cluster.do(ClearVotes("ns3"))
    (problem,) = found(cluster, "failover_frozen")
    assert f"{FIRST} and 1 more, so the last verdict stays (ns3: it is unreachable)" in problem["text"]

    cluster.replica = replace(cluster.replica, has_quorum=False)
    assert found(cluster, "failover_frozen") == []


def test_failover_is_frozen_after_the_removal_of_its_only_voter() -> None:
    cluster = make_cluster(4, probe_from=("ns4",))
    assert found(cluster, "failover_frozen") == []
    cluster.state = msgspec.structs.replace(cluster.state, members=cluster.state.members[:3])
    (problem,) = found(cluster, "failover_frozen")
    assert "its probe_from names no voter" in problem["text"]


@pytest.mark.parametrize(
    ("www", "shop_endpoint", "severity"),
    [
        ({"endpoints": [FIRST]}, SECOND, "warning"),
        ({"endpoints": [FIRST, SECOND]}, SECOND, "critical"),
        ({"endpoints": [FIRST], "fallback": [SECOND]}, SECOND, "critical"),
        ({"endpoints": ["one.example.org"]}, SECOND, "warning"),
        ({"endpoints": ["two.example.org"]}, SECOND, "critical"),
        ({"endpoints": [FIRST]}, "www.example.org", "critical"),
        ({"endpoints": [FIRST]}, "alias.example.org", "critical"),
    ],
)
def test_frozen_failover_is_critical_only_with_an_alternative(
    www: dict[str, Any], shop_endpoint: str, severity: str
) -> None:
    cluster = make_cluster(addresses=(FIRST,))
    api = Api(cluster)
    rrsets = {
        "one.example.org/A": [FIRST],
        "two.example.org/A": [FIRST, SECOND],
        "alias.example.org/ALIAS": ["www.example.org."],
    }
    for path, rdatas in rrsets.items():
        api.put(f"/v1/zones/example.org/rrsets/{path}", json={"rdatas": rdatas}).raise_for_status()
    for label, keys in {"www": www, "shop": {"endpoints": [shop_endpoint]}}.items():
        definition = {"zone": "example.org", "healthcheck": "http://{}/", **keys}
        api.put(f"/v1/services/{label}.example.org", json=definition).raise_for_status()
    cluster.vote(FIRST, True)
    for node in ("ns1", "ns2"):
        cluster.do(WithdrawVotes(node, (WithdrawnVote(WWW, FIRST, "no route"),)))
    assert [problem["severity"] for problem in found(cluster, "failover_frozen")] == [severity]


def test_failover_is_not_frozen_while_a_first_vote_is_awaited() -> None:
    cluster = make_cluster()
    cluster.do(WithdrawVotes("ns1", (WithdrawnVote(WWW, FIRST, "no route"),)))
    cluster.do(ClearVotes("ns3"))
    assert found(cluster, "failover_frozen") == []
    disconnect(cluster, "ns3")
    assert len(found(cluster, "failover_frozen")) == 1


@pytest.mark.parametrize(
    ("setup", "text"),
    [
        ({"voters": 1}, None),
        ({"voters": 2}, "while one of the two voters is down"),
        ({"voters": 2, "probe_from": ("ns1",)}, "while one of the two voters is down"),
        ({}, None),
        ({"probe_from": ("ns2",)}, "failover of 2 endpoints stops"),
        ({"probe_from": ("ns2", "ns3")}, f"www.example.org {FIRST} needs the vote of ns2"),
        ({"probe_from": ("ns2", "ns3"), "rule": Rule("any", min_voters=1)}, None),
        ({"probe_from": ("ns2",), "addresses": (FIRST,)}, None),
        ({"voters": 5, "probe_from": ("ns1", "ns2", "ns3")}, None),
        ({"rule": Rule("count", 3)}, "needs the vote of ns1"),
        ({"rule": Rule("count", 4)}, None),
    ],
)
def test_note_if_no_voter_is_to_spare(setup: dict[str, Any], text: str | None) -> None:
    notes = found(make_cluster(**setup), "no_spare_voter")
    if text is None:
        assert notes == []
    else:
        (note,) = notes
        assert note["severity"] == "note"
        assert (text in note["text"]) is True
