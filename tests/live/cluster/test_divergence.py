"""A real node that skips an entry is found out by the others, says so, and repairs itself."""

from collections.abc import Iterator
from pathlib import Path

import pytest
import requests

from tests.live.cluster.local_cluster import LocalCluster
from tests.live.processes import program_with_bug
from tests.support.wait import wait_until

pytestmark = [pytest.mark.live, pytest.mark.safety]

NAMES = ("ns1", "ns2", "ns3")
PATIENCE_S = 60


def start_with_bug(cluster: LocalCluster, name: str) -> None:
    cluster.start(name, program_with_bug(cluster.folder / "no-repair"))


@pytest.fixture(name="cluster")
def _cluster(tmp_path: Path) -> Iterator[LocalCluster]:
    cluster = LocalCluster(tmp_path)
    for name in NAMES:
        cluster.configure(name, *NAMES)
    yield cluster
    cluster.stop()


def problem_codes(cluster: LocalCluster, by: str) -> set[str]:
    return {problem["code"] for problem in cluster.status(by)["problems"]}


def has_answer(cluster: LocalCluster, name: str, label: str) -> bool:
    return bool(cluster.ask(name, f"{label}.example.org").answer)


def readiness(cluster: LocalCluster, name: str) -> requests.Response:
    return requests.get(f"{cluster.url(name)}/readyz", timeout=10)


def test_node_that_skips_an_entry_repairs_itself(cluster: LocalCluster) -> None:
    hold = cluster.folder / "no-repair"
    hold.touch()
    cluster.start("ns1")
    cluster.start("ns2")
    start_with_bug(cluster, "ns3")
    cluster.wait_for("ns1", ns1="voter", ns2="voter", ns3="voter")
    url = f"{cluster.url('ns1')}/v1/zones/example.org/rrsets/poison.example.org/A"
    assert requests.put(url, json={"ttl": 300, "rdatas": ["192.0.2.1"]}, timeout=30).ok

    for name in NAMES:  # nobody asks for the status meanwhile
        log = cluster.folder / f"{name}.log"
        wait_until(lambda log=log: "state.diverged" in log.read_text(), f"{name} logs it", PATIENCE_S)  # type: ignore[misc]
    wait_until(lambda: "differs from that of the majority" in readiness(cluster, "ns3").text, "not ready")
    assert readiness(cluster, "ns3").status_code == 503
    for name in NAMES:
        wait_until(
            lambda name=name: {"state_diverged", "entry_skipped"} <= problem_codes(cluster, name),  # type: ignore[misc]
            f"{name} reports it",
            PATIENCE_S,
        )
    assert has_answer(cluster, "ns3", "ns1") is True
    assert has_answer(cluster, "ns3", "poison") is False
    consistent_read = requests.get(f"{cluster.url('ns3')}/v1/zones?consistency=leader", timeout=10)
    assert consistent_read.status_code == 503
    assert "differs" in consistent_read.text

    hold.unlink()
    wait_until(lambda: has_answer(cluster, "ns3", "poison"), "ns3 has the record", PATIENCE_S)
    wait_until(lambda: readiness(cluster, "ns3").ok, "ns3 is ready", PATIENCE_S)
    reported = {"state_repaired", "state_diverged", "entry_skipped"}
    wait_until(lambda: problem_codes(cluster, "ns1") & reported == {"state_repaired"}, "ns1 knows", PATIENCE_S)

    cluster.terminate("ns3")
    start_with_bug(cluster, "ns3")  # it would skip the entry again, if its snapshot did not include it
    cluster.wait_for("ns3", ns1="voter", ns2="voter", ns3="voter")
    assert (cluster.folder / "ns3.log").read_text().count("entry.failed") == 1
