"""Nodes are added, replaced and removed with ``qdns node``."""

import re
import shutil
from collections.abc import Iterator
from pathlib import Path

import dns.message
import dns.query
import dns.rcode
import pytest

from raft.consensus.pysyncobj_adapter import NO_OPERATION
from raft.storage.journal import WalJournal
from tests.live.cluster.local_cluster import ANY_HEALTH, LocalCluster
from tests.support.wait import wait_until

pytestmark = [pytest.mark.live, pytest.mark.safety]

RECORDS = 2


@pytest.fixture(name="cluster")
def _cluster(tmp_path: Path) -> Iterator[LocalCluster]:
    cluster = LocalCluster(tmp_path)
    yield cluster
    cluster.stop()


def wait_for_answer(cluster: LocalCluster, node: str, name: str) -> None:
    """Wait until a node answers for a name.

    A new node becomes a voter as soon as it has the log, but answers only after applying it.
    """
    wait_until(lambda: cluster.ask(node, name).answer, f"{node} answers for {name}")


def wait_for_leader(cluster: LocalCluster, by: str) -> str:
    """Return the leader that a node knows. Nodes stay ready during an election."""
    leader = None

    def is_known() -> bool:
        nonlocal leader
        leader = cluster.status(by, "local")["leader"]
        return leader is not None

    wait_until(is_known, f"{by} knows a leader")
    return str(leader)


def start_three_nodes(cluster: LocalCluster) -> None:
    """Start one node, write records, and add two nodes."""
    cluster.configure("ns1", "ns1")
    cluster.start("ns1")
    cluster.wait_for("ns1", ns1="voter")
    for number in range(RECORDS):
        cluster.qdns("record", "set", f"w{number}.example.org", "A", f"192.0.2.{number + 1}", by="ns1")
    for name in ("ns2", "ns3"):
        cluster.configure(name, "ns1", "ns2", "ns3")
        cluster.start(name)  # before it is let in: it waits, and founds nothing
    for name in ("ns2", "ns3"):
        output = cluster.qdns(
            "node", "add", name, "--raft", f"{cluster.address(name)}:7300", "--url", cluster.url(name), by="ns1"
        )
        assert f"Node {name} added" in output
    cluster.wait_for("ns1", ns1="voter", ns2="voter", ns3="voter")


def join_again(cluster: LocalCluster, name: str, by: str) -> None:
    """Follow the advice for a stopped node that is no longer a member."""
    cluster.qdns("node", "create", name, "--raft", f"{cluster.address(name)}:7300", by=by)
    cluster.qdns("node", "set-aside", "-c", f"{name}.toml", "--node", name)
    cluster.start(name)


def test_add_replace_and_remove_nodes(cluster: LocalCluster) -> None:
    start_three_nodes(cluster)
    wait_for_answer(cluster, "ns3", f"w{RECORDS - 1}.example.org")
    problems = {each["code"] for each in cluster.status("ns1")["problems"]}
    assert "config_differs" in problems  # ns1's own file knows of itself alone

    assert "ns2 is the leader" in cluster.qdns("node", "transfer-leader", "ns2", by="ns1")
    cluster.kill("ns3")
    shutil.rmtree(cluster.folder / "data" / "ns3")
    cluster.start("ns3")
    wait_until(
        lambda: "lost its data" in cluster.qdns("status", by="ns2", code=ANY_HEALTH),
        "the refusal",
        every_s=0.5,
    )
    cluster.wait_for_api("ns3")
    assert cluster.ask("ns3", "w0.example.org").rcode() == dns.rcode.SERVFAIL
    assert "Node ns3 replaced" in cluster.qdns("node", "replace", "ns3", by="ns2")
    cluster.wait_for("ns2", ns1="voter", ns2="voter", ns3="voter")
    wait_for_answer(cluster, "ns3", "w0.example.org")

    cluster.qdns(
        "node",
        "add",
        "ns4",
        "--raft",
        f"{cluster.address('ns4')}:7300",
        "--url",
        cluster.url("ns4"),
        "--replica",
        by="ns1",
    )
    cluster.configure("ns4", "ns1", "ns2", "ns3", "ns4", replicas=["ns4"])
    cluster.start("ns4")
    cluster.wait_for("ns2", ns1="voter", ns2="voter", ns3="voter", ns4="replica")
    wait_for_answer(cluster, "ns4", "w0.example.org")
    refused = cluster.qdns("record", "set", "x.example.org", "A", "192.0.2.99", by="ns4", code=2)
    assert "replica, which is read-only" in refused

    cluster.qdns("node", "delete", "ns3", "--yes", by="ns1")
    assert cluster.exit_code("ns3") == 3
    assert "was removed from the cluster" in (cluster.folder / "ns3.log").read_text()
    cluster.wait_for("ns2", ns1="voter", ns2="voter", ns4="replica")
    join_again(cluster, "ns3", by="ns2")
    cluster.wait_for("ns2", ns1="voter", ns2="voter", ns3="voter", ns4="replica")
    wait_for_answer(cluster, "ns3", "w0.example.org")
    cluster.kill("ns3")
    cluster.kill("ns1")
    assert "no connection" not in cluster.qdns("query", "w0.example.org", "A", by="ns2")
    wait_until(lambda: not cluster.status("ns2")["quorum"], "the loss of the quorum")
    refused = cluster.qdns("node", "delete", "ns2", "--yes", by="ns2", code=8)
    assert "not changed" in refused


def test_force_new_cluster(cluster: LocalCluster) -> None:
    start_three_nodes(cluster)
    for name in ("ns1", "ns2", "ns3"):
        cluster.kill(name)
    output = cluster.qdns("node", "force-new-cluster", "-c", "ns3.toml", "--node", "ns3", code=2)
    assert "Removed nodes: ns1, ns2." in output
    assert "add --yes" in output
    output = cluster.qdns("node", "force-new-cluster", "-c", "ns3.toml", "--node", "ns3", "--yes")
    assert "ns3 is now a cluster of one node" in output
    cluster.start("ns3")
    cluster.wait_for("ns3", ns3="voter")
    for number in range(RECORDS):
        wait_for_answer(cluster, "ns3", f"w{number}.example.org")
    cluster.qdns("record", "set", "after.example.org", "A", "192.0.2.99", by="ns3")
    cluster.qdns("node", "add", "ns1", "--raft", f"{cluster.address('ns1')}:7300", by="ns3")
    cluster.configure("ns1", "ns1", "ns3")
    cluster.start("ns1")
    wait_until(
        lambda: "has the data of another cluster" in (cluster.folder / "ns1.log").read_text(),
        "the refusal of old data",
    )
    cluster.kill("ns1")
    output = cluster.qdns("node", "set-aside", "-c", "ns1.toml", "--node", "ns1")
    cluster.start("ns1")
    cluster.wait_for("ns3", ns1="voter", ns3="voter")
    wait_for_answer(cluster, "ns1", "after.example.org")
    cluster.qdns("backup", "create", "old.qdns", "-c", "ns1.toml", "--data", output.split()[-1])
    assert "- after.example.org. A" in cluster.qdns("backup", "diff", "old.qdns", by="ns3", code=12)
    join_again(cluster, "ns2", by="ns3")
    cluster.wait_for("ns3", ns1="voter", ns2="voter", ns3="voter")
    wait_for_answer(cluster, "ns2", "after.example.org")


def test_newest_log_continues_after_three_of_five_nodes_lost_their_data(cluster: LocalCluster) -> None:
    """The longest log is that of a former leader, and lacks a confirmed write."""
    names = [f"ns{number}" for number in range(1, 6)]
    for name in names:
        cluster.configure(name, *names)
        cluster.start(name)
    cluster.wait_for("ns1", **dict.fromkeys(names, "voter"))
    former_leader = wait_for_leader(cluster, "ns1")
    cluster.kill(former_leader)
    # These entries stand for writes that it took while it was cut off.
    journal = WalJournal(cluster.folder / "data" / former_leader / "journal", "lab", former_leader)
    _, last_index, last_term = journal[-1]
    for index in range(last_index + 1, last_index + 100):
        journal.add(NO_OPERATION, index, last_term)
    journal.sync()
    journal.close()
    survivor, *lost = (name for name in names if name != former_leader)
    wait_until(lambda: cluster.status(survivor)["leader"] in (survivor, *lost), "a new leader", every_s=0.1)
    cluster.qdns("record", "set", "confirmed.example.org", "A", "192.0.2.1", by=survivor)
    for name in (survivor, *lost):
        cluster.terminate(name)
    for name in lost:
        shutil.rmtree(cluster.folder / "data" / name)
    for name in names:
        cluster.start(name)

    remaining = sorted((former_leader, survivor))
    advice = f"stop {', '.join(remaining)}, and run qdns node force-new-cluster --dry-run on each"
    cluster.wait_for_api(survivor)
    cluster.wait_for_api(former_leader)
    wait_until(lambda: advice in str(cluster.status(survivor)["problems"]), "the advice", every_s=0.1)
    log_ends = {}
    for name in remaining:
        cluster.terminate(name)
        output = cluster.qdns(
            "node", "force-new-cluster", "-c", f"{name}.toml", "--node", name, "--dry-run", code=12
        )
        assert "use the one with the highest term" in output
        ((term, end),) = re.findall(r"ends in term (\d+), at index (\d+)", output)
        log_ends[name] = (int(term), int(end))
    assert log_ends[former_leader][1] > log_ends[survivor][1]
    assert log_ends[former_leader] < log_ends[survivor]
    cluster.qdns("node", "force-new-cluster", "-c", f"{survivor}.toml", "--node", survivor, "--yes")
    cluster.start(survivor)
    cluster.wait_for(survivor, **{survivor: "voter"})
    join_again(cluster, former_leader, by=survivor)
    cluster.wait_for(survivor, **dict.fromkeys(remaining, "voter"))
    wait_for_answer(cluster, former_leader, "confirmed.example.org")
