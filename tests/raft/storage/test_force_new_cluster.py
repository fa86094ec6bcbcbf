"""``force_new_cluster`` after a lost majority."""

from pathlib import Path

import pytest

from raft.consensus.pysyncobj_adapter import NO_OPERATION
from raft.errors import RaftError
from raft.membership import Membership, MembershipChange, RaftMember, decode_membership, encode_membership
from raft.proposal import Committed
from raft.storage.force_new_cluster import force_new_cluster, inspect
from raft.storage.journal import WalJournal
from raft.storage.snapshot_file import SnapshotMeta, SnapshotStore
from tests.raft.nodes import RaftCluster, wait_for_voters
from tests.support.wait import wait_until


def test_forced_node_keeps_all_entries_and_accepts_new_members(tmp_path: Path) -> None:
    cluster = RaftCluster(tmp_path)
    names = ("n1", "n2", "n3")
    cluster.bootstrap(*names)
    for number in range(20):
        assert isinstance(cluster.propose("n1", str(number)), Committed)
    wait_until(
        lambda: all(len(each.commands) == 20 for each in cluster.state_machines.values()), "all the same"
    )
    for name in names:
        cluster.stop(name)
    settings = cluster.settings("n1", names)
    assert inspect(settings).lost == ("n2", "n3")
    result = force_new_cluster(settings)
    assert result.last_index >= 20
    try:
        cluster.start("n1", *names)
        wait_for_voters(cluster, "n1")
        wait_until(lambda: len(cluster.state_machines["n1"].commands) == 20, "what it held")
        assert isinstance(cluster.propose("n1", "single member"), Committed)
        assert isinstance(cluster.change("n1", cluster.add("n4")), Committed)
        cluster.start("n4", "n1")
        wait_for_voters(cluster, "n1", "n4")
        assert isinstance(
            cluster.change("n1", MembershipChange("add", "n2", cluster.addresses["n2"])), Committed
        )
        cluster.start("n2", *names)
        wait_until(
            lambda: any("another cluster" in text for _, text in cluster.nodes["n2"].status().refusals),
            "the refusal of one that was given up, with its old data",
        )
    finally:
        for name in list(cluster.nodes):
            cluster.stop(name)


def test_missing_or_used_journal_is_refused(tmp_path: Path) -> None:
    cluster = RaftCluster(tmp_path)
    with pytest.raises(RaftError, match="no journal"):
        inspect(cluster.settings("n1", ("n1",)))
    cluster.bootstrap("n1")
    try:
        with pytest.raises(RaftError, match="Another process uses"):
            force_new_cluster(cluster.settings("n1", ("n1",)))
    finally:
        cluster.stop("n1")


def test_forced_nodes_get_different_cluster_ids(tmp_path: Path) -> None:
    cluster = RaftCluster(tmp_path)
    names = ("n1", "n2", "n3")
    cluster.bootstrap(*names)
    wait_for_voters(cluster, *names)
    wait_until(lambda: all(cluster.nodes[name].status().ready for name in names), "all to be ready")
    for name in names:
        cluster.stop(name)
    cluster_ids = set()
    for name in names[:2]:
        identity = "test", name
        journal = WalJournal(cluster.folder / name / "journal", *identity)
        journal.setCurrentTerm(9, None)
        journal.close()
        force_new_cluster(cluster.settings(name, names))
        journal = WalJournal(cluster.folder / name / "journal", *identity)
        cluster_ids.add(decode_membership(journal[-1][0]).cluster_id)
        journal.close()
    assert len(cluster_ids) == 2


def test_journal_entries_that_contradict_the_snapshot_are_dropped(tmp_path: Path) -> None:
    """The node stopped after it had written the snapshot and before it compacted its journal."""
    cluster = RaftCluster(tmp_path)
    settings = cluster.settings("n1", ("n1",))
    membership = Membership(
        "h", (RaftMember("n1", settings.bind, "voter", "d"), RaftMember("n2", "127.0.0.1:1", "voter"))
    )
    journal = WalJournal(tmp_path / "n1" / "journal", "test", "n1")
    for index in range(1, 30):
        journal.add(NO_OPERATION, index, 1)
    journal.setCurrentTerm(3, None)
    journal.close()
    meta = SnapshotMeta(20, 2, 19, 2, ("n1", "n2"), encode_membership(membership))
    SnapshotStore(tmp_path / "n1" / "snapshot", "test").write(meta, iter([b"x"]))
    assert force_new_cluster(settings).last_index == 20
    cluster.start("n1", "n1")
    try:
        wait_for_voters(cluster, "n1")
        assert isinstance(cluster.propose("n1", "single member"), Committed)
    finally:
        cluster.stop("n1")


def test_replicas_are_named_and_cannot_be_forced(tmp_path: Path) -> None:
    cluster = RaftCluster(tmp_path)
    members = (RaftMember("n1", "127.0.0.1:1", "voter"), RaftMember("n2", "127.0.0.1:2", "replica"))
    for name in ("n1", "n2"):
        journal = WalJournal(tmp_path / name / "journal", "test", name)
        journal.add(NO_OPERATION, 1, 0)
        journal.add(encode_membership(Membership("h", members)), 2, 1)
        journal.sync()
        journal.close()
    assert inspect(cluster.settings("n1", ("n1",))).replicas == ("n2",)
    with pytest.raises(RaftError, match=r"n2 is a replica.*qdns backup create FILE --data"):
        force_new_cluster(cluster.settings("n2", ("n2",)))
    journal = WalJournal(tmp_path / "n2" / "journal", "test", "n2")
    assert decode_membership(journal[-1][0]).members == members
    journal.close()


def test_removed_keys_of_the_snapshot_stay_removed(tmp_path: Path) -> None:
    journal = WalJournal(tmp_path / "n1" / "journal", "test", "n1")
    journal.add(NO_OPERATION, 1, 1)
    journal.close()
    members = (RaftMember("n1", "127.0.0.1:1", "voter"), RaftMember("n2", "127.0.0.1:2", "voter"))
    membership = Membership("h", members, removed_keys=(("n9", "key"),))
    meta = SnapshotMeta(20, 2, 19, 2, ("n1", "n2"), encode_membership(membership))
    SnapshotStore(tmp_path / "n1" / "snapshot", "test").write(meta, iter([b"x"]))
    force_new_cluster(RaftCluster(tmp_path).settings("n1", ("n1",)))
    journal = WalJournal(tmp_path / "n1" / "journal", "test", "n1")
    forced = decode_membership(journal[-1][0])
    journal.close()
    assert forced.voters == ("n1",)
    assert forced.removed_keys == (("n9", "key"),)
