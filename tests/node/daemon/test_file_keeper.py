"""Small files that vanish under a running node."""

import os
import shutil
import time
from pathlib import Path

import pytest

from node.daemon.file_keeper import SET_ASIDE_REPORTED_S, FileKeeper, report_log_files
from node.util.faults import Faults, faults
from raft.status import RaftStatus
from raft.storage.file_check import FileStatus


def test_newest_contents_come_back_with_their_mode(tmp_path: Path) -> None:
    key = tmp_path / "data" / "tls" / "node.key"
    absent = tmp_path / "data" / "absent"
    key.parent.mkdir(parents=True)
    keeper = FileKeeper([key, absent])
    for content in ("first", "renewed"):
        fresh = tmp_path / content
        fresh.write_text(content)
        fresh.chmod(0o640)
        fresh.replace(key)
        keeper.check_files()
    shutil.rmtree(tmp_path / "data")
    keeper.check_files()
    assert key.read_text() == "renewed"
    assert key.stat().st_mode & 0o777 == 0o640
    assert not absent.exists()
    assert "file_damaged" in [fault.code for fault in faults.present()]
    faults.end_all("file_damaged")


def test_file_is_written_again_only_if_it_stays_empty(tmp_path: Path) -> None:
    key = tmp_path / "key"
    key.write_text("secret")
    keeper = FileKeeper([key])
    keeper.check_files()
    key.write_text("")
    keeper.check_files()
    assert key.read_text() == ""
    os.utime(key, (0, 0))
    keeper.check_files()
    assert key.read_text() == "secret"
    faults.end_all("file_damaged")


@pytest.mark.parametrize(("age_s", "notes"), [(5.0, ["data_set_aside"]), (SET_ASIDE_REPORTED_S + 5, [])])
def test_data_that_was_set_aside_is_a_note_for_a_day(
    monkeypatch: pytest.MonkeyPatch, age_s: float, notes: list[str]
) -> None:
    reported = Faults()
    monkeypatch.setattr("node.daemon.file_keeper.faults", reported)
    files = FileStatus(set_aside_at_s=time.monotonic() - age_s)
    report_log_files(RaftStatus("ns1", "follower", "ns2", 1, 9, 9, 9, 9, 0, True, True, (), (), files=files))
    assert [fault.code for fault in reported.present() if fault.severity == "note"] == notes
