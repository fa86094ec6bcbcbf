"""``/v1/nodes``: the members, and what is asked of the leader about them."""

import hashlib
from typing import Any

import pytest

from node.api_types.node_status import NatMapping
from node.cluster.peers import PeerAnswer
from node.monitoring.context import Token
from node.state.model.command import Member
from raft.proposal import Committed, NotCommitted, Outcome
from tests.support.api.fake_cluster import Api, FakeCluster
from tests.support.api.status import read_node, read_status


class Asked:
    """A stub for requests to the leader that records each call and returns a fixed outcome."""

    def __init__(self, outcome: Outcome) -> None:
        self.outcome = outcome
        self.calls: list[tuple[Any, ...]] = []

    async def __call__(self, kind: str, name: str, **more: Any) -> Outcome:
        self.calls.append((kind, name, more))
        return self.outcome


def test_list_and_show(api: Api) -> None:
    """The rows are those of the status."""
    rows = api.call("GET", "/v1/nodes").json()["items"]
    assert [row["name"] for row in rows] == ["ns1", "ns2", "ns3"]
    assert [row["member_role"] for row in rows] == ["voter"] * 3
    assert api.call("GET", "/v1/nodes/ns2").json()["name"] == "ns2"
    assert api.call("GET", "/v1/nodes/ns9").status_code == 404
    assert api.call("GET", "/v1/nodes/ns9").json()["code"] == "not_found"


@pytest.mark.parametrize(("method", "path"), [("PUT", "/v1/nodes/ns4"), ("POST", "/v1/nodes/ns3/replace")])
def test_raft_address_may_be_a_host_name(cluster: FakeCluster, method: str, path: str) -> None:
    asked = Asked(Committed(77, None))
    api = Api(cluster, cluster__change_nodes=asked)
    assert api.call(method, path, json={"raft": "NS4.example.net:7300"}).status_code == 200
    for wrong in ("ns4.example.net", "192.0.2.256:7300", "0.0.0.0:7300", "ns 4:7300"):
        assert api.call(method, path, json={"raft": wrong}).status_code == 422
    assert [more["raft"] for _, _, more in asked.calls] == ["ns4.example.net:7300"]


def test_add_node(cluster: FakeCluster) -> None:
    """What only the State knows of it travels with the change."""
    asked = Asked(Committed(77, None))
    api = Api(cluster, cluster__change_nodes=asked)
    body = {"raft": "192.0.2.4:7300", "api": "https://192.0.2.4:7380", "site": "ams", "role": "replica"}
    answer = api.call("PUT", "/v1/nodes/ns4", json=body, headers={"Qdns-Reason": "edge"})
    assert answer.status_code == 200
    assert answer.json()["index"] == 77
    assert answer.headers["Qdns-Index"] == "77"
    ((kind, name, more),) = asked.calls
    assert kind == "add"
    assert name == "ns4"
    assert more["raft"] == "192.0.2.4:7300"
    assert more["role"] == "replica"
    assert more["reason"] == "edge"
    assert more["member"] == Member("ns4", api="https://192.0.2.4:7380", site="ams")


@pytest.mark.parametrize(
    ("method", "path", "more"),
    [("PUT", "/v1/nodes/ns4", {"raft": "192.0.2.4:7300"}), ("POST", "/v1/nodes/ns3/replace", {})],
)
@pytest.mark.parametrize(
    "url",
    ["192.0.2.4:7380", "ftp://192.0.2.4:7380", "http://ns4/x", "javascript:alert(1)", "http://" + "a" * 300],
)
def test_invalid_api_url(cluster: FakeCluster, method: str, path: str, more: dict[str, str], url: str) -> None:
    """Other nodes and browsers are sent there, so it is a URL of HTTP or nothing reaches the leader."""
    asked = Asked(Committed(77, None))
    answer = Api(cluster, cluster__change_nodes=asked).call(method, path, json={"api": url, **more})
    assert answer.status_code == 422
    assert [each["pointer"] for each in answer.json()["errors"]] == ["/api"]
    assert asked.calls == []


@pytest.mark.parametrize(
    ("method", "path", "kind"),
    [
        ("DELETE", "/v1/nodes/ns3", "remove"),
        ("POST", "/v1/nodes/ns3/replace", "replace"),
        ("POST", "/v1/nodes/ns3/transfer-leader", "lead"),
    ],
)
def test_other_changes(cluster: FakeCluster, method: str, path: str, kind: str) -> None:
    """One call each, and the answer carries the log index."""
    asked = Asked(Committed(78, None))
    answer = Api(cluster, cluster__change_nodes=asked).call(method, path)
    assert answer.status_code == 200
    assert answer.json()["index"] == 78
    assert asked.calls[0][:2] == (kind, "ns3")


def test_refusal(cluster: FakeCluster) -> None:
    """The leader's sentence reaches the caller."""
    api = Api(cluster, cluster__change_nodes=Asked(NotCommitted("refused", "the quorum would be lost")))
    answer = api.call("DELETE", "/v1/nodes/ns3")
    assert answer.status_code == 409
    assert answer.json()["code"] == "conflict"
    assert "the quorum would be lost" in answer.json()["detail"]


def test_no_leader(cluster: FakeCluster) -> None:
    """Nothing was changed, and the code says so."""
    api = Api(cluster, cluster__change_nodes=Asked(NotCommitted("no-leader", "nobody leads")))
    assert api.call("DELETE", "/v1/nodes/ns3").status_code == 503
    assert api.call("DELETE", "/v1/nodes/ns3").json()["code"] == "no_leader"


def test_requires_admin(cluster: FakeCluster) -> None:
    """A token that may write records and services may not touch the cluster."""
    secret = "s" * 32
    token = Token("ci", hashlib.sha256(secret.encode()).hexdigest(), ("write",))
    api = Api(cluster, tokens=(token,), trusted_loopback=False, cluster__change_nodes=Asked(Committed(1, None)))
    answer = api.call("DELETE", "/v1/nodes/ns3", headers={"Authorization": f"Bearer {secret}"})
    assert answer.status_code == 403


@pytest.mark.parametrize("name", ["a b", "ns4%2F", "ns%00", "x" * 64, "né"])
def test_invalid_names(cluster: FakeCluster, name: str) -> None:
    """What will stand in file names, certificates and log lines is plain."""
    asked = Asked(Committed(1, None))
    answer = Api(cluster, cluster__change_nodes=asked).call(
        "PUT", f"/v1/nodes/{name}", json={"raft": "192.0.2.4:7300"}
    )
    assert answer.status_code in (404, 422)
    assert asked.calls == []


def test_different_configuration_files(cluster: FakeCluster) -> None:
    """Nodes whose files say otherwise in what all share are named, those of the smaller side first."""
    context = cluster.context(file__config_hashes={"dns.cookies": "a", "[[nodes]]": "a"})
    own = read_node(context)
    answers = {
        "ns2": PeerAnswer(own | {"name": "ns2", "config_hashes": {"dns.cookies": "b", "[[nodes]]": "a"}}),
        "ns3": PeerAnswer(own | {"name": "ns3"}),
    }
    told = {each["code"]: each["text"] for each in read_status(context, answers)["problems"]}
    assert (
        told["config_drift"]
        == "the configuration of ns2 differs from that of ns1, ns3 in settings that must be equal: dns.cookies"
    )
    answers["ns2"] = PeerAnswer(own | {"name": "ns2", "config_hashes": {}})
    assert "config_drift" not in {each["code"] for each in read_status(context, answers)["problems"]}


def test_configuration_is_compared_within_a_version(cluster: FakeCluster) -> None:
    """A later version has more settings, and other hashes for the same file."""
    context = cluster.context(file__config_hashes={"[[services]]": "a"})
    later = read_node(context) | {"version": "9.0", "config_hashes": {"[[services]]": "b", "[[labels]]": "a"}}
    answers = {name: PeerAnswer(later | {"name": name}) for name in ("ns2", "ns3")}
    assert "config_drift" not in {problem["code"] for problem in read_status(context, answers)["problems"]}
    answers["ns3"] = PeerAnswer(
        later | {"name": "ns3", "config_hashes": {"[[services]]": "c", "[[labels]]": "a"}}
    )
    texts = {problem["code"]: problem["text"] for problem in read_status(context, answers)["problems"]}
    assert (
        "of ns2 differs from that of ns3 in settings that must be equal: [[services]]" in texts["config_drift"]
    )


def test_configuration_differs_from_members(cluster: FakeCluster) -> None:
    """A configuration that says otherwise is shown, never followed."""
    api = Api(cluster, configured={"ns1": "127.0.0.1:7300", "ns2": "127.0.0.9:7300", "ns4": "127.0.0.4:7300"})
    problems = {each["code"]: each["text"] for each in api.call("GET", "/v1/status").json()["problems"]}
    assert "ns4 is in the file but not a member" in problems["config_differs"]
    assert "ns3 is a member but not in the file" in problems["config_differs"]


@pytest.mark.parametrize(
    ("configured", "command"),
    [
        ("127.0.0.9:7300", "qdns node move ns1 127.0.0.9"),
        ("127.0.0.1:7301", "qdns node set ns1 --raft 127.0.0.1:7301"),
    ],
)
def test_node_runs_at_another_address(cluster: FakeCluster, configured: str, command: str) -> None:
    api = Api(cluster, raft_address=configured)
    status = api.call("GET", "/v1/status").json()
    (problem,) = [problem for problem in status["problems"] if problem["code"] == "config_differs"]
    assert problem["text"] == f"ns1 runs at {configured}, but the list of members has 127.0.0.1:7300"
    assert command.split() == problem["next"]
    assert status["nodes"][0]["raft"] == "127.0.0.1:7300"
    assert status["nodes"][0]["configured_raft"] == configured


@pytest.mark.parametrize(("external", "is_reported"), [("192.0.2.1", True), ("127.0.0.1", False)])
def test_nat_is_reported_unless_the_machine_has_both_addresses(
    cluster: FakeCluster, external: str, is_reported: bool
) -> None:
    status = Api(cluster, nat=NatMapping("10.0.0.4", external)).call("GET", "/v1/status").json()
    expected = {"internal_address": "10.0.0.4", "external_address": external} if is_reported else None
    assert status["nodes"][0]["nat"] == expected
