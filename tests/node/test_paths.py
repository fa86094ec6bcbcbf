"""An error is not taken for a missing file."""

import errno
from pathlib import Path
from unittest.mock import Mock

import pytest

from node.util.paths import exists, is_dir, is_file
from raft.storage import paths as raft_paths

QUESTIONS = pytest.mark.parametrize("ask", [exists, is_file, is_dir, raft_paths.exists])


@QUESTIONS
@pytest.mark.parametrize("name", ["missing", "file/below"])
def test_absent_path(tmp_path: Path, ask, name: str) -> None:
    (tmp_path / "file").touch()
    assert not ask(tmp_path / name)


@QUESTIONS
@pytest.mark.parametrize("number", [errno.EACCES, errno.EIO])
def test_error_is_raised(ask, number: int) -> None:
    path = Mock(stat=Mock(side_effect=OSError(number, "unreadable")))
    with pytest.raises(OSError, match="unreadable"):
        ask(path)


def test_files_and_folders_are_told_apart(tmp_path: Path) -> None:
    file = tmp_path / "file"
    file.touch()
    assert [exists(file), is_file(file), is_dir(file)] == [True, True, False]
    assert [exists(tmp_path), is_file(tmp_path), is_dir(tmp_path)] == [True, False, True]
