"""The first start of real nodes, and nodes that meet after they have lost their data."""

import shutil
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from raft.errors import RaftError
from raft.storage.bootstrap_mark import FILE_NAME, request_bootstrap, require_empty_voter
from tests.raft.nodes import NAMES, ThreeNodes
from tests.support.wait import wait_until


@pytest.fixture(name="cluster")
def _cluster(tmp_path: Path) -> Iterator[ThreeNodes]:
    cluster = ThreeNodes(tmp_path)
    yield cluster
    cluster.stop()


def leave_data_only_on_ns3(cluster: ThreeNodes, folder: Path) -> None:
    cluster.start()
    wait_until(lambda: all(node.status().ready for node in cluster.nodes.values()), "the first start")
    cluster.stop("ns1", "ns2")
    for name in ("ns1", "ns2"):
        shutil.rmtree(folder / name)
    cluster.start("ns1", "ns2")
    for node in cluster.nodes.values():
        wait_until(lambda n=node: n.status().survey.empty_voters == ("ns1", "ns2"), "it sees the loss")
        assert node.status().survey.holders == ("ns3",)


def test_repeated_request_creates_one_cluster(cluster: ThreeNodes) -> None:
    cluster.start("ns2")
    request_bootstrap(cluster.settings["ns2"])
    request_bootstrap(cluster.settings["ns2"])
    cluster.start("ns1")
    cluster.leader()
    cluster.start("ns3")
    wait_until(lambda: all(node.status().ready for node in cluster.nodes.values()), "all are in the cluster")
    cluster.stop()
    with pytest.raises(RaftError, match="already has the data"):
        require_empty_voter(cluster.settings["ns2"])


def test_request_does_not_outlast_the_process(cluster: ThreeNodes, tmp_path: Path) -> None:
    """The node may next start without its volume, months later."""
    cluster.start("ns1")
    request_bootstrap(cluster.settings["ns1"])
    cluster.stop("ns1")
    with pytest.raises(RaftError, match="it is not running"):
        request_bootstrap(cluster.settings["ns1"], timeout_s=0.1)
    (tmp_path / "ns1" / FILE_NAME).touch()  # the command was killed
    cluster.start("ns1", "ns2")
    wait_until(lambda: cluster.nodes["ns1"].status().survey.awaited == ("ns3",), "ns1 waits")


def test_node_that_starts_while_the_command_waits_takes_the_request(
    cluster: ThreeNodes, tmp_path: Path
) -> None:
    cluster.start("ns1")
    cluster.stop("ns1")
    with ThreadPoolExecutor() as pool:
        request = pool.submit(request_bootstrap, cluster.settings["ns1"])
        wait_until((tmp_path / "ns1" / FILE_NAME).exists, "the command waits")
        cluster.start("ns1", "ns2")
        request.result()
    cluster.leader()


def test_node_that_has_met_data_refuses_the_request(cluster: ThreeNodes, tmp_path: Path) -> None:
    leave_data_only_on_ns3(cluster, tmp_path)
    with pytest.raises(RaftError, match="has met a node with data"):
        request_bootstrap(cluster.settings["ns1"], timeout_s=0.3)
    assert not (tmp_path / "ns1" / FILE_NAME).exists()


def test_nodes_that_were_emptied_in_turn_create_a_cluster_after_a_restart(
    cluster: ThreeNodes, tmp_path: Path
) -> None:
    leave_data_only_on_ns3(cluster, tmp_path)
    cluster.stop("ns3")
    shutil.rmtree(tmp_path / "ns3")
    cluster.start("ns3")
    for name in NAMES[:2]:
        wait_until(lambda n=name: cluster.nodes[n].status().survey.has_data_vanished, f"{name} says why")
    assert cluster.find_leader() is None
    cluster.stop("ns1", "ns2")
    cluster.start("ns1", "ns2")
    cluster.leader()
