"""``qdns node repair`` leaves a request only for a voter, and only such a request turns the check of the data off."""

from pathlib import Path

import pytest

from node.cluster.replay_guard import find_repair_source
from raft.consensus.pysyncobj_adapter import NO_OPERATION
from raft.membership import Membership, RaftMember, encode_membership
from raft.settings import RaftSettings
from raft.storage.commit_file import CommitFile
from raft.storage.journal import WalJournal
from raft.storage.repair_request import read_repair_request, write_repair_request
from raft.storage.snapshot_file import SnapshotMeta, SnapshotStore
from tests.node.cluster.stored_node import CONFIG
from tests.support.cli.results import Qdns

DATA = Path("data")
REPAIR = ("node", "repair", "-c", "cluster.toml", "--from-node")
MEMBERS = (
    RaftMember("ns1", "127.0.0.1:7301", "voter"),
    RaftMember("ns2", "127.0.0.1:7302", "voter"),
    RaftMember("ns3", "127.0.0.1:7303", "replica"),
)
MEMBERSHIP = encode_membership(Membership("0123456789abcdef", MEMBERS))


@pytest.fixture(autouse=True)
def _folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("cluster.toml").write_text(CONFIG)


def write_data(*, has_snapshot: bool = False) -> None:
    """The members are in the journal or in the snapshot. The configuration names only ns1, as after a join."""
    journal = WalJournal(DATA / "journal", "test", "ns1")
    journal.add(NO_OPERATION, 1, 0)
    journal.add(NO_OPERATION if has_snapshot else MEMBERSHIP, 2, 1)
    journal.sync()
    commit = CommitFile(DATA / "commit", journal.data_dir_id)
    commit.write(2, 1)
    commit.close()
    journal.close()
    if has_snapshot:
        SnapshotStore(DATA / "snapshot", "test").write(SnapshotMeta(2, 1, 1, 0, (), MEMBERSHIP), iter(()))


@pytest.mark.parametrize("has_snapshot", [False, True])
def test_request_names_a_voter(qdns: Qdns, *, has_snapshot: bool) -> None:
    write_data(has_snapshot=has_snapshot)
    result = qdns(*REPAIR, "ns2", "--yes")
    assert result.code == 0, result.err
    assert read_repair_request(DATA) == "ns2", result.err
    check = qdns("upgrade", "check", "-c", "cluster.toml")
    assert check.code == 0, check.err
    assert "takes that of ns2" in check.out, check.err


@pytest.mark.parametrize(("source", "code"), [("ns1", 2), ("ns3", 6), ("sn2", 6)])
def test_other_names_are_refused(qdns: Qdns, source: str, code: int) -> None:
    write_data()
    result = qdns(*REPAIR, source, "--yes")
    assert result.code == code, result.err
    assert read_repair_request(DATA) is None, result.err
    write_repair_request(DATA, source)
    settings = RaftSettings("ns1", {"ns1": "127.0.0.1:0"}, "127.0.0.1:0", "test", DATA, None)
    assert find_repair_source(settings) is None


def test_nothing_is_written_without_data_or_consent(qdns: Qdns) -> None:
    assert qdns(*REPAIR, "ns2", "--yes").code == 6
    write_data()
    assert qdns(*REPAIR, "ns2", "--dry-run").code == 12
    assert qdns(*REPAIR, "ns2").code != 0
    assert read_repair_request(DATA) is None
