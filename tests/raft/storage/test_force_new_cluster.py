"""``force_new_cluster`` after a lost majority."""

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from node.certificates.issuing import create_ca
from raft.consensus.pysyncobj_adapter import NO_OPERATION
from raft.errors import RaftError
from raft.identity import NodeIdentity
from raft.membership import Membership, MembershipChange, RaftMember, decode_membership, encode_membership
from raft.network.tls import FileCredentials
from raft.proposal import Committed
from raft.storage.force_new_cluster import force_new_cluster, inspect
from raft.storage.journal import WalJournal
from raft.storage.snapshot_file import SnapshotMeta, SnapshotStore
from tests.raft.nodes import RaftCluster, single_node_settings, wait_for_voters
from tests.support.raft.certificates import files_of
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


def write_journal(data_dir: Path, indexes: range, membership: Membership | None = None) -> None:
    """Write entries of term 1; the last one has the membership."""
    journal = WalJournal(data_dir / "journal", "test", "solo")
    for index in indexes:
        has_members = membership is not None and index == indexes[-1]
        journal.add(encode_membership(membership) if has_members else NO_OPERATION, index, 1)
    journal.close()


@pytest.mark.parametrize(
    ("indexes", "last_index"),
    [(range(1, 30), 29), (range(15, 30), 29), (range(1, 10), 20), (range(0), 20), (range(20, 30), 29)],
    ids=["an uncut journal", "a cut one", "an older one", "an empty one", "one that begins at its end"],
)
def test_entries_after_the_snapshot_are_kept(tmp_path: Path, indexes: range, last_index: int) -> None:
    write_journal(tmp_path, indexes)
    SnapshotStore(tmp_path / "snapshot", "test").write(SnapshotMeta(20, 1, 19, 1, ()), iter([b"x"]))
    assert force_new_cluster(single_node_settings(tmp_path)).last_index == last_index


@pytest.mark.parametrize(
    ("indexes", "changes", "refusal"),
    [
        pytest.param(range(0), {}, "is empty", id="no entry"),
        pytest.param(range(1, 2), {}, "is empty", id="only the first entry"),
        pytest.param(range(1, 5), {"data_dir": None}, "no journal", id="no data directory"),
        pytest.param(range(1, 5), {"replicas": frozenset({"solo"})}, "is a replica", id="a removed replica"),
    ],
)
def test_only_a_voter_with_data_can_be_forced(
    tmp_path: Path, indexes: range, changes: dict[str, Any], refusal: str
) -> None:
    membership = Membership("h", (RaftMember("other", "127.0.0.1:1", "voter"),))
    write_journal(tmp_path, indexes, membership)
    with pytest.raises(RaftError, match=refusal):
        force_new_cluster(replace(single_node_settings(tmp_path), **changes))


@pytest.mark.parametrize("is_removed", [False, True], ids=["a member", "a removed node"])
def test_forced_node_keeps_its_keys_and_refuses_those_of_removed_nodes(
    tmp_path: Path, is_removed: bool
) -> None:
    tls = files_of(tmp_path, "solo", create_ca("test"), cluster="test")
    own_key = FileCredentials(tls, NodeIdentity("test", "solo", "voter")).key_id
    members = [RaftMember("lost", "127.0.0.1:1", "voter")]
    removed_keys = [("solo", "stolen"), ("n9", "key")]
    if is_removed:
        removed_keys.append(("solo", own_key))
    else:
        members.append(RaftMember("solo", "127.0.0.1:2", "voter", key_ids=(own_key,)))
    write_journal(tmp_path, range(1, 3), Membership("h", tuple(members), removed_keys=tuple(removed_keys)))

    assert force_new_cluster(replace(single_node_settings(tmp_path), tls=tls)).lost == ("lost",)
    journal = WalJournal(tmp_path / "journal", "test", "solo")
    forced = decode_membership(journal[-1][0])
    journal.close()
    assert forced.removed_keys == (("solo", "stolen"), ("n9", "key"))
    assert forced.members[0].key_ids == (() if is_removed else (own_key,))


@pytest.mark.parametrize("has_snapshot", [False, True], ids=["absent", "too old"])
def test_journal_with_a_gap_is_refused(tmp_path: Path, has_snapshot: bool) -> None:
    write_journal(tmp_path, range(21, 30))
    if has_snapshot:
        SnapshotStore(tmp_path / "snapshot", "test").write(SnapshotMeta(20, 1, 19, 1, ()), iter([b"x"]))
    with pytest.raises(RaftError, match="snapshot is absent or too old"):
        force_new_cluster(single_node_settings(tmp_path))
    assert not (tmp_path / "set-aside").exists()
