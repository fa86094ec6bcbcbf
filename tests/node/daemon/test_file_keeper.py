"""Small files that vanish under a running node."""

import os
import shutil
from pathlib import Path

from node.daemon.file_keeper import FileKeeper
from node.util.faults import faults


def test_newest_contents_come_back_with_their_mode(tmp_path: Path) -> None:
    key, absent = tmp_path / "data" / "tls" / "node.key", tmp_path / "data" / "absent"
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
    assert ("renewed", 0o640, False) == (key.read_text(), key.stat().st_mode & 0o777, absent.exists())
    assert "file_damaged" in [fault.code for fault in faults.present()]
    faults.end_all("file_damaged")


def test_file_is_written_again_only_if_it_stays_empty(tmp_path: Path) -> None:
    key = tmp_path / "key"
    key.write_text("secret")
    keeper = FileKeeper([key])
    keeper.check_files()
    key.write_text("")
    keeper.check_files()
    assert "" == key.read_text()
    os.utime(key, (0, 0))
    keeper.check_files()
    assert "secret" == key.read_text()
    faults.end_all("file_damaged")
