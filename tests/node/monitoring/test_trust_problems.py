"""Certificates, refusals and clocks in the status: who is meant, what is wrong, what to do."""

from dataclasses import replace

import msgspec
import pytest

from node.api_types.node_status import NodeStatus
from node.cluster.peers import PeerAnswer
from node.monitoring.cluster_status import local_row
from node.monitoring.node_problems import find_clock_problems
from node.monitoring.trust_problems import find_trust_problems
from raft.consensus.clocks import ClockStatus
from raft.errors import Refusal
from raft.status import CertificateStatus
from tests.support.api.fake_cluster import NOW_MS, FakeCluster
from tests.support.api.status import read_node, read_status


def told(*rows: NodeStatus) -> list[tuple[str, str, str]]:
    return [(problem.code, problem.severity, problem.text) for problem in find_trust_problems(rows)]


def ending(name: str, in_days: float, problem: str = "") -> NodeStatus:
    cluster = FakeCluster()
    certificate = CertificateStatus(0, NOW_MS / 1000 + in_days * 86_400, problem)
    cluster.replica = replace(cluster.replica, certificate=certificate)
    return msgspec.structs.replace(local_row(cluster.context()), name=name)


@pytest.mark.parametrize(
    ("in_days", "expected"),
    [
        (31, []),
        (29.5, [("certificate_ends_soon", "warning")]),
        (0.5, [("certificate_ends_soon", "warning")]),
        (-0.5, [("certificate_expired", "critical")]),
    ],
)
def test_certificate_expiry(in_days: float, expected: list[tuple[str, str]]) -> None:
    """Nothing while there is time, a warning in the last 30 days, critical afterwards; with the command that renews."""
    found = list(find_trust_problems([ending("ns3", in_days)]))
    assert [(each.code, each.severity) for each in found] == expected
    assert [each.next for each in found] == [["qdns", "cert", "renew", "ns3"]] * len(expected)
    assert all("ns3" in each.text for each in found)


def test_unusable_certificate() -> None:
    """A node that keeps its old certificate says why."""
    ((code, _, text),) = told(ending("ns2", 300, "The node cannot use the key /k: denied."))
    assert code == "certificate_unusable"
    assert text == "ns2 still uses its old certificate: The node cannot use the key /k: denied."


@pytest.mark.parametrize(("index", "codes"), [(None, []), (7, ["node_refused"])], ids=["frozen", "running"])
def test_frozen_node_has_refused_nothing(index: int | None, codes: list[str]) -> None:
    observer = NodeStatus("ns1", refusals={"ns3": Refusal("timeout", "").reason})
    assert [
        code for code, *_ in told(observer, NodeStatus("ns3", state="unreachable", applied_index=index))
    ] == codes


def test_refused_node() -> None:
    """Two nodes that refuse a third for one reason make one line."""
    refusals = {"ns3": "has an expired certificate"}
    found = told(NodeStatus("ns1", refusals=refusals), NodeStatus("ns2", refusals=refusals), NodeStatus("ns3"))
    text = "ns1, ns2: no connection to ns3: it has an expired certificate"
    assert found == [("node_refused", "warning", text)]


@pytest.mark.parametrize(
    ("offsets_s", "expected"),
    [
        ({"ns1": 0.0, "ns2": 4.9, "ns3": -4.9}, []),
        (
            {"ns1": 0.0, "ns2": 0.1, "ns3": 12.0},
            ["the clock of ns3 is 12.0 seconds ahead of the cluster's time"],
        ),
        (
            {"ns1": -60.5, "ns2": 0.0, "ns3": 0.5},
            ["the clock of ns1 is 60.5 seconds behind the cluster's time"],
        ),
    ],
)
def test_wrong_clocks(cluster: FakeCluster, offsets_s: dict[str, float], expected: list[str]) -> None:
    status = replace(cluster.replica, clock=ClockStatus(offsets_s=offsets_s))
    assert [problem.text.partition(";")[0] for problem in find_clock_problems(status)] == expected


def test_disputed_time_blames_nobody(cluster: FakeCluster) -> None:
    clock = ClockStatus(is_agreed=False, is_disputed=True, offsets_s={"ns1": 0.0, "ns2": -900.0})
    (problem,) = find_clock_problems(replace(cluster.replica, clock=clock))
    assert problem.code == "clocks_disagree"
    assert problem.text.startswith("no majority agrees on the time: ns1 is 900.0 seconds ahead of ns2;")


def test_node_that_lost_its_data(cluster: FakeCluster) -> None:
    refusals = {"ns2": Refusal("data-directory", "").reason}
    third = read_node(cluster.context()) | {"name": "ns3", "role": "follower", "refusals": refusals}
    problems = read_status(cluster.context(), {"ns3": PeerAnswer(third)})["problems"]
    (problem,) = (problem for problem in problems if problem["code"] == "node_refused")
    assert problem["text"].startswith("ns2 lost its data")
    assert list(problem["next"]) == ["qdns", "node", "replace", "ns2"]


def test_problems_in_status(cluster: FakeCluster) -> None:
    """A peer's refusals come from its answer. Its clock is known without one."""
    cluster.replica = replace(cluster.replica, clock=ClockStatus(offsets_s={"ns1": 0.0, "ns2": 7.0}))
    own = read_node(cluster.context())
    third = own | {"name": "ns3", "role": "follower", "refusals": {"ns2": "has a different shared secret"}}
    status = read_status(cluster.context(), {"ns3": PeerAnswer(third)})
    assert {"clock_off", "node_refused"} <= {each["code"] for each in status["problems"]}
    assert [each["clock_offset_s"] for each in status["nodes"]] == [0.0, 7.0, None]
