"""Files that commands create and replace."""

import os
from collections.abc import Callable
from pathlib import Path

import pytest

from node.cli.machine.atomic_files import NewFile, open_new, replace, replacing

DATA = b"new content"


def by_replacing(path: Path) -> None:
    with replacing(path) as file:
        file.write(DATA)


def by_replace(path: Path) -> None:
    replace(path, NewFile(DATA))


def by_open_new(path: Path) -> None:
    with open_new(path) as file:
        file.write(DATA)


@pytest.mark.parametrize("write", [by_replacing, by_replace, by_open_new])
def test_pipe_is_not_replaced(write: Callable[[Path], None], tmp_path: Path) -> None:
    """Nor is /dev/null, when root runs qdns."""
    pipe = tmp_path / "pipe"
    link = tmp_path / "link"
    os.mkfifo(pipe)
    link.symlink_to(pipe)
    reader = os.open(pipe, os.O_RDONLY | os.O_NONBLOCK)
    try:
        for path in (pipe, link):
            write(path)
            assert os.read(reader, 100) == DATA
    finally:
        os.close(reader)
    assert pipe.is_fifo() is True
    assert link.is_symlink() is True
    assert set(tmp_path.iterdir()) == {pipe, link}


@pytest.mark.parametrize("write", [by_replacing, by_replace])
def test_symbolic_link_is_kept(write: Callable[[Path], None], tmp_path: Path) -> None:
    target = tmp_path / "target"
    link = tmp_path / "link"
    link.symlink_to(target)
    for _ in range(2):
        write(link)
        assert link.is_symlink() is True
        assert target.read_bytes() == DATA
    assert set(tmp_path.iterdir()) == {target, link}


def test_symbolic_link_loop(tmp_path: Path) -> None:
    link = tmp_path / "link"
    link.symlink_to(link)
    with pytest.raises(OSError, match="symbolic links"):
        by_replacing(link)
    assert link.is_symlink()


def test_error_keeps_old_file(tmp_path: Path) -> None:
    path = tmp_path / "file"
    path.write_bytes(b"old")

    def fail() -> None:
        with replacing(path) as file:
            file.write(DATA)
            raise OSError("the connection broke")

    with pytest.raises(OSError, match="broke"):
        fail()
    assert path.read_bytes() == b"old"
    assert list(tmp_path.iterdir()) == [path]
