"""``qdns node set-aside`` and ``qdns backup create --data``."""

import dataclasses
import os
import tempfile
from pathlib import Path

import pytest

from node.cli.errors import Failure
from node.cli.machine.stored_data import empty_data_dir
from raft.settings import RaftSettings
from raft.storage.force_new_cluster import force_new_cluster
from raft.storage.journal import WalJournal
from raft.storage.journal_records import decode_header, replay
from raft.storage.set_aside import data_names, list_copies
from tests.node.cluster.stored_node import CONFIG, PUT_ZONE, SEED, run_node, wait_for_compaction
from tests.support.cli.results import Qdns
from tests.support.ports import free_port

DATA = Path("data")
BACKUP = ("backup", "create", os.devnull, "-c", "cluster.toml", "--data")
SET_ASIDE = ("node", "set-aside", "-c", "cluster.toml")
FORCE = ("node", "force-new-cluster", "-c", "cluster.toml", "--yes")
NOBODY = 65534


@pytest.fixture(name="settings")
def _settings(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> RaftSettings:
    monkeypatch.chdir(tmp_path)
    Path("cluster.toml").write_text(CONFIG)
    return RaftSettings("ns1", {"ns1": "127.0.0.1:0"}, "127.0.0.1:0", "test", tmp_path / DATA, None)


def flip_byte(path: Path, offset: int) -> None:
    data = bytearray(path.read_bytes())
    data[offset] ^= 0xFF
    path.write_bytes(data)


def test_data_that_was_set_aside_can_be_found_and_read(qdns: Qdns, settings: RaftSettings) -> None:
    assert "no data to set aside" in qdns(*SET_ASIDE).out
    run_node(settings, SEED, PUT_ZONE)
    result = qdns(*SET_ASIDE)
    (copy,) = list_copies(DATA.absolute())
    assert result.code == 0
    assert f"--data {copy.path}" in result.out
    assert data_names(DATA) == []
    closed_url = f"http://127.0.0.1:{free_port()}"  # on the default port, a running demo would answer
    assert copy.path.name in qdns("doctor", "-c", "cluster.toml", "--api", closed_url, "-o", "json").out
    backup = qdns(*BACKUP, str(copy.path))
    assert backup.code == 0, backup.err
    assert "test   1 zone," in backup.out, backup.err
    assert qdns(*BACKUP, "data").code == 6


def test_running_node_and_other_folders_are_left_alone(qdns: Qdns, settings: RaftSettings) -> None:
    journal = WalJournal(DATA / "journal", settings.cluster, settings.node)
    result = qdns(*SET_ASIDE)
    journal.close()
    assert result.code == 7
    assert "a node is running" in result.err
    assert data_names(DATA) == ["journal"]
    assert qdns("node", "set-aside", "--data", ".").code == 6
    assert qdns("node", "set-aside", "--data", "data").code == 0


def test_refusals_of_a_new_cluster_are_no_internal_errors(qdns: Qdns, settings: RaftSettings) -> None:
    missing = qdns(*FORCE)
    assert missing.code == 3
    assert "nothing to recover" in missing.err
    journal = WalJournal(DATA / "journal", settings.cluster, settings.node)
    running = qdns(*FORCE)
    journal.close()
    assert running.code == 7
    assert "a node is running" in running.err
    flip_byte(DATA / "journal", 0)
    assert qdns(*FORCE).code == 3


def test_damaged_journal_gives_the_changes_before_the_damage(qdns: Qdns, settings: RaftSettings) -> None:
    run_node(settings, SEED, PUT_ZONE)
    data = (DATA / "journal").read_bytes()
    header, begin = decode_header(data)
    flip_byte(DATA / "journal", replay(DATA, data, begin, header.salt).offsets[-1] + 20)
    backup = qdns(*BACKUP, "data")
    assert backup.code == 10, backup.err
    assert "test   0 zones," in backup.out, backup.err
    assert "may be missing: the journal is damaged at offset" in backup.err


def test_lost_end_of_a_journal_and_unconfirmed_changes_are_reported(qdns: Qdns, settings: RaftSettings) -> None:
    run_node(settings, SEED, PUT_ZONE)
    assert "never have confirmed" not in qdns(*BACKUP, "data").err
    journal = WalJournal(DATA / "journal", settings.cluster, settings.node)
    command, index, term = journal[-1]
    journal.add(command, index + 1, term)
    journal.sync()
    journal.close()
    backup = qdns(*BACKUP, "data")
    assert backup.code == 0
    assert "the last changes, which the cluster may never" in backup.err

    data = (DATA / "journal").read_bytes()
    header, begin = decode_header(data)
    os.truncate(DATA / "journal", replay(DATA, data, begin, header.salt).offsets[-2] + 20)
    backup = qdns(*BACKUP, "data")
    assert backup.code == 10
    assert "the node had newer changes, which cannot be read" in backup.err


def test_unreadable_journal_leaves_the_snapshot(qdns: Qdns, settings: RaftSettings) -> None:
    run_node(dataclasses.replace(settings, snapshot_entries=1), SEED, PUT_ZONE, then=wait_for_compaction)
    (DATA / "journal").unlink()
    (DATA / "journal").symlink_to("/proc/self/mem")  # its first page gives EIO
    backup = qdns(*BACKUP, "data")
    assert backup.code == 10, backup.err
    assert "1 zone," in backup.out, backup.err


def test_snapshot_alone_and_uncut_journal_alone_are_enough(qdns: Qdns, settings: RaftSettings) -> None:
    run_node(dataclasses.replace(settings, snapshot_entries=1), SEED, PUT_ZONE, then=wait_for_compaction)
    (DATA / "journal").rename("journal")
    backup = qdns(*BACKUP, "data")
    assert backup.code == 10, backup.err
    assert "1 zone," in backup.out, backup.err
    flip_byte(DATA / "snapshot", -1)
    assert "neither a usable snapshot" in qdns(*BACKUP, "data").err
    Path("journal").rename(DATA / "journal")
    backup = qdns(*BACKUP, "data")
    assert backup.code == 0, backup.err
    assert "1 zone," in backup.out, backup.err


def test_new_cluster_and_torn_write_keep_the_former_journal(settings: RaftSettings) -> None:
    run_node(settings, SEED, PUT_ZONE)
    whole = (DATA / "journal").read_bytes()
    (DATA / "journal").write_bytes(whole + b"torn")
    force_new_cluster(settings)
    copies = [(copy.reason, (copy.path / "journal").read_bytes()) for copy in list_copies(DATA)]
    assert copies[0] == ("torn-write", whole + b"torn")
    assert copies[1][0] == "force-new-cluster"
    assert copies[1][1][: len(whole)] == whole


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_root_works_with_the_rights_of_the_node() -> None:
    with tempfile.TemporaryDirectory() as name:  # only its owner can enter tmp_path
        home = Path(name)
        for folder in (home / "ns1", home / "roots"):
            folder.mkdir()
            (folder / "journal").touch()
        for path in (home, home / "ns1", home / "ns1/journal"):
            os.chown(path, NOBODY, NOBODY)
        empty_data_dir(home / "ns1", "manual")
        assert {path.stat().st_uid for path in (home / "ns1").rglob("*")} == {NOBODY}
        (home / "link").symlink_to("roots")
        with pytest.raises(Failure, match="ermission denied"):
            empty_data_dir(home / "link", "manual")
        # A file of root, which the node may have renamed, does not make root follow the node's link.
        (home / "ns1/journal").touch()
        (home / "ns1/set-aside").rename(home / "earlier")
        (home / "ns1/set-aside").symlink_to("../roots")
        with pytest.raises(Failure, match="ermission denied"):
            empty_data_dir(home / "ns1", "manual")
