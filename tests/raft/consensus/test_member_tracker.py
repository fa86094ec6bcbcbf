"""Membership changes in a cluster of real nodes."""

import shutil
import socket
import threading
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import pytest
from structlog.testing import capture_logs

from raft.consensus.member_tracker import BOOTSTRAP_CONFLICT_S
from raft.errors import EXIT_WRONG_SETUP, RaftError, Refusal
from raft.membership import MembershipChange
from raft.network.frames import frame
from raft.network.handshake import refusal_payload
from raft.node import RaftNode
from raft.proposal import Committed, NotCommitted
from raft.settings import RaftSettings
from tests.raft.nodes import RaftCluster, RecordingStateMachine, wait_for_leader, wait_for_voters
from tests.support.ports import free_ports
from tests.support.wait import wait_until


@pytest.fixture(name="cluster")
def _cluster(tmp_path: Path) -> Iterator[RaftCluster]:
    cluster = RaftCluster(tmp_path)
    yield cluster
    for name in list(cluster.nodes):
        cluster.stop(name)


def test_added_node_becomes_a_voter_after_catching_up(cluster: RaftCluster) -> None:
    cluster.bootstrap("n1")
    for number in range(50):
        assert isinstance(cluster.propose("n1", f"before {number}"), Committed)
    for name in ("n2", "n3"):
        assert isinstance(cluster.change("n1", cluster.add(name)), Committed)
        cluster.start(name, "n1")
    wait_for_voters(cluster, "n1", "n2", "n3")
    assert isinstance(cluster.propose("n3", "after"), Committed)
    wait_until(
        lambda: all(len(each.commands) == 51 for each in cluster.state_machines.values()), "all the same"
    )
    cluster.stop("n1")
    wait_until(lambda: cluster.leader() is not None, "a leader among the new")
    assert isinstance(cluster.propose("n2", "without the first"), Committed)


def test_removed_node_stops_and_does_not_start_again(cluster: RaftCluster) -> None:
    cluster.bootstrap("n1", "n2", "n3")
    gone = next(name for name in ("n1", "n2", "n3") if name != cluster.leader())
    others = tuple(name for name in ("n1", "n2", "n3") if name != gone)
    assert isinstance(cluster.change(gone, MembershipChange("remove", gone)), Committed)
    wait_until(lambda: cluster.exit_codes.get(gone) == EXIT_WRONG_SETUP, "the removed node's end")
    wait_for_voters(cluster, *others)
    cluster.nodes.pop(gone).stop()
    with pytest.raises(RaftError, match="was removed from the cluster"):
        cluster.start(gone, *others)
    del cluster.nodes[gone]


def test_leader_transfers_leadership_before_its_removal(cluster: RaftCluster) -> None:
    cluster.bootstrap("n1", "n2", "n3")
    leader = cluster.leader()
    assert leader is not None
    others = tuple(name for name in ("n1", "n2", "n3") if name != leader)
    assert isinstance(cluster.change(others[0], MembershipChange("remove", leader)), Committed)
    wait_for_voters(cluster, *others)
    wait_until(lambda: cluster.leader() in others, "another leader")


def test_removal_that_loses_the_quorum_is_refused(cluster: RaftCluster) -> None:
    cluster.bootstrap("n1", "n2", "n3")
    leader = cluster.leader()
    assert leader is not None
    away, here = [name for name in ("n1", "n2", "n3") if name != leader]
    cluster.stop(away)
    wait_until(
        lambda: not any(p.connected for p in cluster.nodes[leader].status().peers if p.name == away),
        "the loss of a node",
    )
    refused = cluster.change(leader, MembershipChange("remove", here))
    assert isinstance(refused, NotCommitted)
    assert "the quorum would be lost" in refused.detail
    assert isinstance(cluster.change(leader, MembershipChange("remove", away)), Committed)


def test_leadership_transfer_to_a_named_node(cluster: RaftCluster) -> None:
    cluster.bootstrap("n1", "n2", "n3")
    wanted = next(name for name in ("n1", "n2", "n3") if name != cluster.leader())
    assert isinstance(cluster.change(wanted, MembershipChange("lead", wanted)), Committed)
    wait_until(lambda: cluster.leader() == wanted, "the wanted leader")
    wait_for_leader(cluster.nodes.values())
    assert isinstance(cluster.change("n1", MembershipChange("lead", "n9")), NotCommitted)


def test_node_with_an_emptied_data_directory_is_refused_until_replaced(cluster: RaftCluster) -> None:
    """It might vote twice in a term."""
    names = ("n1", "n2", "n3")
    cluster.bootstrap(*names)
    for number in range(20):
        assert isinstance(cluster.propose("n1", str(number)), Committed)
    wiped = next(name for name in names if name != cluster.leader())
    others = [name for name in names if name != wiped]
    wait_until(
        lambda: all(member.data_dir_id for member in cluster.nodes[others[0]].status().members),
        "known directories",
    )
    cluster.stop(wiped)
    shutil.rmtree(cluster.folder / wiped)
    cluster.start(wiped, *names)
    wait_until(
        lambda: any("lost its data" in text for _, text in cluster.nodes[wiped].status().refusals),
        "the refusal on its own side",
    )
    assert not cluster.nodes[wiped].status().ready
    assert isinstance(cluster.change(others[0], MembershipChange("replace", wiped)), Committed)
    wait_for_voters(cluster, *names)
    wait_until(lambda: len(cluster.state_machines[wiped].commands) == 20, "everything again")


def test_empty_nodes_do_not_bootstrap_beside_an_existing_cluster(cluster: RaftCluster) -> None:
    cluster.bootstrap("n1")
    assert isinstance(cluster.propose("n1", "past"), Committed)
    for name in ("n2", "n3"):
        cluster.start(name, "n1", "n2", "n3")
    wait_until(lambda: bool(cluster.nodes["n2"].status().refusals), "a refusal")
    for name in ("n2", "n3"):
        assert isinstance(cluster.change("n1", cluster.add(name)), Committed)
    wait_for_voters(cluster, "n1", "n2", "n3")
    wait_until(lambda: cluster.state_machines["n3"].commands == [b"past"], "the same past")


def test_different_initial_members_prevent_bootstrap(cluster: RaftCluster) -> None:
    """Majorities of two different lists need not overlap."""
    for name in ("n1", "n2"):
        cluster.start(name, "n1", "n2", "n3")
    cluster.start("n3", "n1", "n2", "n3", "n4")
    wait_until(
        lambda: all("different voters" in refusal(cluster, *each) for each in CONFLICTS),
        "the reason on both sides",
    )
    assert not any(cluster.core(name).members.may_start_election() for name in cluster.nodes)
    assert cluster.leader() is None
    cluster.stop("n3")
    cluster.start("n3", "n1", "n2", "n3")
    wait_until(lambda: cluster.leader() is not None, "a leader")
    assert isinstance(cluster.propose("n3", "x"), Committed)


CONFLICTS = (("n1", "n3"), ("n2", "n3"), ("n3", "n1"), ("n3", "n2"))


def refusal(cluster: RaftCluster, own: str, peer: str) -> str:
    return dict(cluster.nodes[own].status().refusals).get(peer, "")


def test_bootstrap_conflict_is_noticed_on_incoming_connections(cluster: RaftCluster) -> None:
    for name in ("n1", "n2"):
        cluster.start(name, "n1", "n2", "n3", unreachable="n3")
    cluster.start("n3", "n1", "n2", "n3", "n4")
    wait_until(
        lambda: all("different voters" in refusal(cluster, name, "n3") for name in ("n1", "n2")), "the reason"
    )
    assert all(cluster.core(name).members.has_bootstrap_conflict for name in ("n1", "n2"))


def test_no_vote_during_a_bootstrap_conflict(cluster: RaftCluster) -> None:
    cluster.start("n1", "n1", "n2", "n3")
    core = cluster.core("n1")
    asked = {"bootstrapping": True}
    assert core.members.may_vote(asked)
    core.members.note_bootstrap_conflict("n3")
    assert not core.members.may_vote(asked)
    core.members._bootstrap_conflict_s["n3"] -= BOOTSTRAP_CONFLICT_S
    assert core.members.may_vote(asked)
    core.members.cluster_exists = True
    assert not core.members.may_vote(asked)


@pytest.mark.parametrize("may_bootstrap", [True, False])
def test_node_that_only_joins_elects_no_first_leader(cluster: RaftCluster, may_bootstrap: bool) -> None:
    settings = replace(cluster.settings("n1", ("n2", "n3")), may_bootstrap=may_bootstrap)
    cluster.nodes["n1"] = RaftNode(settings, RecordingStateMachine())
    cluster.nodes["n1"].start()
    assert cluster.core("n1").members.may_vote({"bootstrapping": True}) == may_bootstrap


def test_unauthenticated_peer_does_not_prevent_bootstrap(cluster: RaftCluster) -> None:
    host, port = cluster.addresses["n3"].split(":")
    refused = threading.Event()
    with socket.create_server((host, int(port))) as listener:
        threading.Thread(target=lambda: send_initial_members_refusal(listener, refused), daemon=True).start()
        for name in ("n1", "n2"):
            cluster.start(name, "n1", "n2", "n3", is_forced=True)
        assert refused.wait(10)
        wait_until(lambda: cluster.leader() is not None, "a leader")


def send_initial_members_refusal(listener: socket.socket, refused: threading.Event) -> None:
    with suppress(OSError):
        while True:
            connection, _ = listener.accept()
            with connection:
                connection.sendall(frame(refusal_payload(Refusal("initial-members", ""))))
            refused.set()


def test_initial_members_of_a_replica_do_not_prevent_bootstrap(cluster: RaftCluster) -> None:
    cluster.start("n4", "n1", "n2", replica="n4")
    cluster.start("n1", "n1", "n4", replica="n4")
    wait_until(lambda: cluster.leader() == "n1", "a leader")
    assert isinstance(cluster.propose("n1", "x"), Committed)
    wait_until(lambda: cluster.state_machines["n4"].commands == [b"x"], "the replica's copy")


def test_replica_applies_entries_but_does_not_count_for_the_quorum(cluster: RaftCluster) -> None:
    cluster.bootstrap("n1")
    assert isinstance(
        cluster.change("n1", MembershipChange("add", "n4", cluster.addresses["n4"], "replica")), Committed
    )
    cluster.start("n4", "n1", replica="n4")
    assert isinstance(cluster.propose("n1", "x"), Committed)
    wait_until(lambda: cluster.state_machines["n4"].commands == [b"x"], "the entry on the replica")
    status = cluster.nodes["n4"].status()
    assert status.role == "learner"
    assert status.voters == ("n1",)
    assert status.stale_s is not None
    assert isinstance(cluster.nodes["n4"].read_index().result(60), Committed)
    assert isinstance(cluster.nodes["n4"].propose(b"y", 1.0).result(60), NotCommitted)
    cluster.stop("n4")
    assert isinstance(cluster.propose("n1", "without the replica"), Committed)


def test_membership_of_the_log_survives_restarts(cluster: RaftCluster) -> None:
    cluster.bootstrap("n1")
    for name in ("n2", "n3"):
        assert isinstance(cluster.change("n1", cluster.add(name)), Committed)
        cluster.start(name, "n1")
    wait_for_voters(cluster, "n1", "n2", "n3")
    for name in ("n1", "n2", "n3"):
        cluster.stop(name)
    for name in ("n1", "n2", "n3"):
        cluster.start(name, "n1")
    wait_for_voters(cluster, "n1", "n2", "n3")
    assert isinstance(cluster.propose("n2", "again"), Committed)


def test_replayed_membership_is_not_logged_as_a_change(cluster: RaftCluster) -> None:
    cluster.bootstrap("n1")
    with capture_logs() as lines:
        assert isinstance(cluster.change("n1", cluster.add("n2")), Committed)
        cluster.stop("n1")
        cluster.start("n1", "n1")
        assert isinstance(cluster.propose("n1", "after the replay"), Committed)
        assert isinstance(cluster.change("n1", cluster.add("n3")), Committed)
    changes = [line for line in lines if line["event"] == "members.changed"]
    assert {("n1", "n2"), ("n1", "n2", "n3")} <= {tuple(line["nodes"]) for line in changes}
    indexes = [line["index"] for line in changes]
    assert indexes == sorted(set(indexes))


def _single_node_settings(folder: Path) -> RaftSettings:
    address = f"127.0.0.1:{free_ports(1)[0]}"
    return RaftSettings("n1", {"n1": address}, address, "test", folder / "n1", None)


def _start_single_node(settings: RaftSettings) -> RaftNode:
    node = RaftNode(settings, RecordingStateMachine())
    node.start()
    wait_until(lambda: node.status().has_quorum, "a leader")
    return node


def test_remote_member_needs_a_secret_or_certificates(tmp_path: Path) -> None:
    """A refused change must not be in the log: the node could not start again."""
    settings = _single_node_settings(tmp_path)
    for _ in range(2):
        node = _start_single_node(settings)
        before = node.status().members
        refused = node.change_members(MembershipChange("add", "n2", "192.0.2.1:7300")).result(12)
        assert isinstance(refused, NotCommitted)
        assert "neither a shared secret" in refused.detail
        assert isinstance(node.propose(b"x").result(60), Committed)
        assert node.status().members == before
        node.stop()


@pytest.mark.parametrize("address", ["127.0.0.1:1", "192.0.2.1:7300"])
def test_node_without_data_directory_refuses_new_members(tmp_path: Path, address: str) -> None:
    node = _start_single_node(replace(_single_node_settings(tmp_path), data_dir=None))
    refused = node.change_members(MembershipChange("add", "n2", address)).result(12)
    assert isinstance(refused, NotCommitted)
    assert "cannot join" in refused.detail
    assert tuple(member.name for member in node.status().members) == ("n1",)
    assert isinstance(node.propose(b"x").result(60), Committed)
    node.stop()
