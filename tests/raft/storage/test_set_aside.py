"""Replaced data is kept, within limits."""

import errno
import os
import shutil
from itertools import count
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from raft.storage import set_aside as module
from raft.storage.set_aside import data_names, list_copies, set_aside

FILES = {"commit": b"c", "journal": b"j" * 100, "snapshot": b"s" * 100}


def fill(data_dir: Path) -> None:
    for name, data in FILES.items():
        (data_dir / name).write_bytes(data)
        (data_dir / name).chmod(0o600)


def contents(folder: Path) -> dict[str, bytes]:
    return {name: (folder / name).read_bytes() for name in FILES if (folder / name).exists()}


def test_copy_keeps_contents_and_modes_while_the_files_stay_in_use(tmp_path: Path) -> None:
    fill(tmp_path)
    copy = set_aside(tmp_path, "repair")
    assert copy is not None
    assert contents(tmp_path) == FILES
    with (tmp_path / "journal").open("ab") as journal:
        journal.write(b"more")
    assert contents(copy) == FILES
    assert {path.stat().st_mode & 0o777 for path in copy.iterdir()} == {0o600}
    assert {path.stat().st_mode & 0o777 for path in (copy, copy.parent)} == {0o700}


def test_emptying_keeps_the_directory_its_lock_and_earlier_copies(tmp_path: Path) -> None:
    fill(tmp_path)
    (tmp_path / "journal.lock").touch()
    (tmp_path / "lost+found").mkdir()
    (tmp_path / "history").mkdir()
    inode = tmp_path.stat().st_ino
    first = set_aside(tmp_path, "repair")
    second = set_aside(tmp_path, "manual", empty=True)
    assert second is not None
    assert [copy.path for copy in list_copies(tmp_path)] == [first, second]
    assert contents(second) == FILES
    assert (second / "history").is_dir()
    assert sorted(os.listdir(tmp_path)) == ["journal.lock", "lost+found", "set-aside"]  # noqa: PTH208
    assert data_names(tmp_path) == []
    assert tmp_path.stat().st_ino == inode
    assert set_aside(tmp_path, "manual", empty=True) is None


class Crash(BaseException):
    pass


def test_crash_at_any_step_leaves_one_whole_copy(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for crash_at in count():
        data_dir = tmp_path / str(crash_at)
        data_dir.mkdir()
        fill(data_dir)

        def sync(_path: Path, steps: "count[int]" = count(-crash_at)) -> None:  # noqa: B008
            if next(steps) == 0:
                raise Crash

        monkeypatch.setattr(module, "_sync", sync)
        try:
            set_aside(data_dir, "manual", empty=True)
        except Crash:
            assert "journal" in contents(data_dir) or not contents(data_dir)
            set_aside(data_dir, "manual", empty=True)
            assert [contents(copy.path) for copy in list_copies(data_dir)] == [FILES]
            assert data_names(data_dir) == []
        else:
            break
    assert crash_at > 6


def test_full_disk_loses_nothing_and_leaves_no_rest(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def copy_half(_source: Path, target: Path) -> None:
        target.write_bytes(b"half")
        raise OSError(errno.ENOSPC, "No space left on device")

    fill(tmp_path)
    monkeypatch.setattr(shutil, "copy2", copy_half)
    with pytest.raises(OSError, match="No space"):
        set_aside(tmp_path, "repair")
    assert contents(tmp_path) == FILES
    assert list((tmp_path / "set-aside").iterdir()) == []
    assert set_aside(tmp_path, "manual", empty=True) is not None  # it copies nothing


@pytest.mark.parametrize(
    ("limit", "value", "numbers"),
    [
        ("BYTES_MAX", 700, [1, 4, 5]),
        ("BYTES_MAX", 1, [1, 5]),
        ("DISK_SHARE_MAX", 0, [1, 5]),
        ("COPIES_MAX", 4, [1, 3, 4, 5]),
    ],
)
def test_oldest_copies_go_but_never_the_newest_of_a_reason(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, limit: str, value: int, numbers: list[int]
) -> None:
    monkeypatch.setattr(module, limit, value)
    fill(tmp_path)
    for reason in ("manual", "repair", "repair", "repair", "repair"):
        set_aside(tmp_path, reason)
    assert [copy.number for copy in list_copies(tmp_path)] == numbers


def test_almost_empty_directory_does_not_push_out_the_data(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(module, "BYTES_MAX", 1)
    fill(tmp_path)
    set_aside(tmp_path, "manual", empty=True)
    for _ in range(2):
        (tmp_path / "journal").write_bytes(b"j")
        (tmp_path / "statistics").write_bytes(bytes(1000))
        set_aside(tmp_path, "manual", empty=True)
    assert [contents(copy.path) for copy in list_copies(tmp_path)] == [FILES, {"journal": b"j"}]


def test_torn_writes_go_first(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "COPIES_MAX", 3)
    fill(tmp_path)
    for reason in ("repair", "repair", "torn-write", "torn-write"):
        set_aside(tmp_path, reason)
    assert [copy.number for copy in list_copies(tmp_path)] == [1, 2, 4]


def test_replaced_journal_is_kept_on_an_almost_full_disk(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    usage = shutil.disk_usage(tmp_path)._replace(free=50)
    monkeypatch.setattr(shutil, "disk_usage", lambda _path: usage)
    fill(tmp_path)
    copy = set_aside(tmp_path, module.JOURNAL_REPLACED)
    assert copy is not None
    assert contents(copy) == FILES


def test_copy_leaves_space_for_a_new_journal(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    usage = shutil.disk_usage(tmp_path)._replace(free=150)
    monkeypatch.setattr(shutil, "disk_usage", lambda _path: usage)
    fill(tmp_path)
    with pytest.raises(OSError, match="No space"):
        set_aside(tmp_path, "repair")


@pytest.mark.parametrize("number", [errno.EIO, errno.EACCES])
def test_unreadable_file_is_kept(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, number: int) -> None:
    """Otherwise the node could never replace it."""
    monkeypatch.setattr(shutil, "copy2", Mock(side_effect=OSError(number, os.strerror(number))))
    fill(tmp_path)
    assert contents(set_aside(tmp_path, "journal-damaged", ["journal"])) == {"journal": FILES["journal"]}


def test_folder_in_the_place_of_a_file_is_moved_away(tmp_path: Path) -> None:
    (tmp_path / "journal").mkdir()
    copy = set_aside(tmp_path, "journal-damaged", ["journal"])
    assert (copy / "journal").is_dir()
    assert data_names(tmp_path) == []


@pytest.mark.parametrize(
    ("first", "missing"),
    [
        pytest.param({"reason": "snapshot-damaged", "names": ["snapshot"]}, [], id="a copy of one file"),
        pytest.param({"reason": "repair"}, [], id="a copy of all files"),
        pytest.param({"reason": "repair"}, ["commit", "journal"], id="only the snapshot is left"),
    ],
)
def test_emptying_does_not_take_an_earlier_copy_for_its_own(
    tmp_path: Path, first: dict[str, Any], missing: list[str]
) -> None:
    fill(tmp_path)
    set_aside(tmp_path, **first)
    for name in missing:
        (tmp_path / name).unlink()
    before = contents(tmp_path)
    copy = set_aside(tmp_path, "manual", empty=True)
    assert [each.reason for each in list_copies(tmp_path)] == [first["reason"], "manual"]
    assert contents(copy) == before


def test_other_files_are_set_aside_only_to_empty_the_directory(tmp_path: Path) -> None:
    (tmp_path / "statistics").touch()
    assert set_aside(tmp_path, "repair") is None
    set_aside(tmp_path, "manual", empty=True)
    assert data_names(tmp_path) == []


def test_emptying_works_without_hard_links(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Path, "hardlink_to", Mock(side_effect=OSError(errno.EPERM, "Operation not permitted")))
    fill(tmp_path)
    assert contents(set_aside(tmp_path, "manual", empty=True)) == FILES
    assert data_names(tmp_path) == []


@pytest.mark.parametrize("read", [data_names, list_copies])
def test_folder_that_cannot_be_reached_does_not_count_as_empty(tmp_path: Path, monkeypatch, read) -> None:
    fill(tmp_path)
    with monkeypatch.context() as patch:
        patch.setattr(os, "stat", Mock(side_effect=PermissionError(errno.EACCES, "Permission denied")))
        with pytest.raises(PermissionError):
            read(tmp_path)
