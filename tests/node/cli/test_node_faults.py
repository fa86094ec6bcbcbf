"""The command and the page to which the fault of a node leads show that fault."""

import pytest

from node.util.faults import ANSWERS_OUTDATED, Fault, faults
from tests.support.api.fake_cluster import Api, FakeCluster
from tests.support.cli.results import RunCommands

FAULT = Fault("backup_failing", "warning", "its hourly backups fail")


@pytest.fixture(autouse=True)
def _fault() -> None:
    faults.begin(FAULT)


def test_suggested_command_shows_the_fault(cluster: FakeCluster, run_commands: RunCommands) -> None:
    problems = Api(cluster).get("/v1/status").json()["problems"]
    (words,) = (problem["next"] for problem in problems if problem["code"] == FAULT.code)
    (result,) = run_commands(" ".join(words[1:]))
    assert FAULT.text in result.out


def test_page_of_the_nodes_shows_the_fault(cluster: FakeCluster) -> None:
    assert FAULT.text in Api(cluster).get("/nodes").text


def test_advice_to_stop_another_node_is_not_shown_for_the_leader(
    cluster: FakeCluster, run_commands: RunCommands
) -> None:
    text = "ns3 answers from old data; repair or stop it"
    faults.begin(Fault(ANSWERS_OUTDATED, "critical", text, "ns3"))
    status, leader = run_commands("status", "node show ns1")
    assert text in status.out
    assert text not in leader.out
    assert text not in Api(cluster).get("/nodes").text
