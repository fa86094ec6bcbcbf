"""Two nodes lose their data, and the operator first creates a second cluster with them."""

import contextlib
import os
import subprocess
import sys
from typing import Any

import requests

from tests.live.failures.incident import ADDRESS, PATIENCE_S, Incident, wait_for
from tests.live.failures.scenario import Steps, scenario
from tests.support.netns import Lab
from tests.support.nodes import RAFT_PORT
from tests.support.repository import ROOT


def _on_machine(incident: Incident, node: int, *words: str) -> str:
    """Run a command that works on the files of a node; return its output."""
    own = ("-c", str(incident.nodes.folder / "cluster.toml"), "--node", f"ns{node}")
    done = subprocess.run(
        [*incident.cluster.disks.command_prefix(), sys.executable, "-m", "node", *words, *own],
        check=False,
        capture_output=True,
        text=True,
        env=os.environ | {"PYTHONPATH": str(ROOT)},
        timeout=PATIENCE_S,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def _status(incident: Incident, node: int) -> dict[str, Any]:
    with contextlib.suppress(requests.RequestException):
        return dict(incident.nodes.api("GET", node, "/v1/status").json())
    return {}


def _wait_for_problem(incident: Incident, node: int, code: str, words: str) -> None:
    def is_shown() -> bool:
        problems = _status(incident, node).get("problems", ())
        return any(problem["code"] == code and words in problem["text"] for problem in problems)

    wait_for(is_shown, f"ns{node} shows {code}: {words}")


def _restart_without_data(incident: Incident) -> None:
    for node in (1, 2):
        incident.terminate(node)
        _on_machine(incident, node, "node", "set-aside")
    incident.nodes.start(1, 2)


@scenario("two nodes start without their data, and the third is down")
def empty_nodes_wait(incident: Incident) -> None:
    incident.write("precious")
    incident.terminate(3)
    _restart_without_data(incident)
    for node in (1, 2):
        _wait_for_problem(incident, node, "nodes_awaited", "waits for ns3;")
        # It logs this after 5 seconds, which are many election timeouts.
        wait_for(lambda n=node: "qdns node bootstrap" in incident.nodes.log(n), f"ns{node} says what to do")
        incident.expect_answer("precious", "SERVFAIL", node)
        for path in ("/readyz", "/readyz?noleader"):
            assert incident.nodes.api("GET", node, path, timeout_s=60).status_code == 503


@scenario("two clusters have one name")
def two_clusters(incident: Incident) -> None:
    """Follows ``empty_nodes_wait``, and leaves only ns3 with data."""
    _on_machine(incident, 1, "node", "bootstrap", "--yes")
    incident.expect_answer("precious", "NXDOMAIN", 1, 2)
    incident.nodes.start(3)
    incident.confirm("", by=1)
    for node in (1, 3):
        _wait_for_problem(incident, node, "two_clusters", "The cluster of ns3 is older and larger: keep it")
        incident.qdns("backup", "create", f"ns{node}.qdns", "--stale", by=node)
    _restart_without_data(incident)


@scenario("only one of three nodes has its data")
def majority_without_data(incident: Incident) -> None:
    """Follows ``two_clusters``."""
    incident.confirm("", by=3)
    for node in (1, 3):
        _wait_for_problem(
            incident, node, "majority_without_data", "stop ns3, and run qdns node force-new-cluster"
        )
    incident.expect_answer("precious", ADDRESS, 3)
    incident.expect_answer("precious", "SERVFAIL", 1, 2)
    incident.terminate(3)
    advice = _on_machine(incident, 3, "node", "force-new-cluster", "--yes")
    incident.nodes.start(3)
    for voters, node in enumerate((1, 2), 1):
        wait_for(lambda count=voters: _ready_voters(incident) == count, f"{voters} voters are ready")
        assert f"qdns node create ns{node}" in advice
        incident.qdns("node", "create", f"ns{node}", "--raft", f"{Lab.address(node)}:{RAFT_PORT}", by=3)
    wait_for(lambda: _ready_voters(incident) == 3, "all nodes vote again")
    incident.expect_answer("precious", ADDRESS)
    incident.write("afterwards")


def _ready_voters(incident: Incident) -> int:
    rows = _status(incident, 3).get("nodes", ())
    return sum((row["member_role"], row["state"]) == ("voter", "ready") for row in rows)


STEPS: Steps = [[empty_nodes_wait], [two_clusters], [majority_without_data]]
