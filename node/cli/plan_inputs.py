"""Reads the files, folders and standard input that ``qdns plan`` and ``qdns apply`` are given."""

import sys
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path

from node.cli.errors import ConfigFailure, os_reason, usage
from node.config.errors import ConfigError
from node.config.model import Config
from node.config.parse import FILE_BYTES_MAX, Source, find, make_source, read
from node.config.reader import load_source
from node.util.paths import is_dir

STANDARD_INPUT = Path("-")


def load_inputs(paths: Sequence[Path], environ: Mapping[str, str], *, prune: bool) -> Config:
    """Read all files as one configuration; without any, the node's own file. Raises ``Failure``."""
    try:
        first, *others = _read_all(_list_files(paths or [find(None, environ)[0]], prune=prune))
        if others:
            _require_mergeable([first, *others], prune=prune)
        return load_source(first, environ, None, needs_node=False, others=others, is_for_plan=True)
    except ConfigError as error:
        raise ConfigFailure(error.render()) from None


def _list_folder(folder: Path) -> list[Path]:
    """Return the entries ``*.toml``, without hidden ones such as an editor's lock. Raises ``Failure``.

    A link that leads nowhere is included, so that reading it fails.
    """
    return [path for path in _iter_entries(folder) if path.suffix.lower() == ".toml"]


def _iter_entries(folder: Path) -> Iterator[Path]:
    try:
        yield from sorted(path for path in folder.iterdir() if not path.name.startswith("."))
    except OSError as error:
        raise ConfigFailure(f"error: cannot read {folder}: {os_reason(error)}") from None


def _iter_files_below(folder: Path, visited: set[Path]) -> Iterator[Path]:
    """Yield the files of the subfolders at any depth. ``visited`` ends a circle of links."""
    visited.add(folder.resolve())
    for inner in _iter_entries(folder):
        if is_dir(inner) and inner.resolve() not in visited:
            yield from _list_folder(inner)
            yield from _iter_files_below(inner, visited)


def _list_files(paths: Sequence[Path], *, prune: bool) -> list[Path]:
    """Return each file once, in the order of the arguments."""
    files: list[Path] = []
    left_out: list[Path] = []
    for path in paths:
        if path == STANDARD_INPUT or not is_dir(path):
            files.append(path)
            continue
        own = _list_folder(path)
        if not own:
            raise ConfigFailure(f"error: the folder {path} has no file *.toml")
        files += own
        if prune:
            left_out += _iter_files_below(path, visited=set())
    by_target = {file.resolve(): file for file in files}
    for file in left_out:
        if file.resolve() not in by_target:
            raise usage(
                f"{file} is in a subfolder, which is not read, so --prune would delete what it defines",
                "name that folder with -f too",
            )
    return list(by_target.values())


def _read_all(files: Iterable[Path]) -> list[Source]:
    sources = []
    size = 0
    for file in files:
        if file == STANDARD_INPUT:
            source = make_source("standard input", sys.stdin.buffer.read(FILE_BYTES_MAX + 1), Path.cwd())
        else:
            source = read(file)
        sources.append(source)
        size += len(source.text)
        if size > FILE_BYTES_MAX:
            raise usage(
                f"the files have more than {FILE_BYTES_MAX >> 20} MiB in total",
                "apply them in several runs, without --prune",
            )
    return sources


def _require_mergeable(sources: Iterable[Source], *, prune: bool) -> None:
    for source in sources:
        if source.is_json:
            raise usage(
                f"{source.name} is a file of rrdnsd, which cannot be combined with others", "qdns config import"
            )
        # If "qdns export --zone ZONE > FILE" fails, the shell still leaves an empty file.
        if prune and not source.text.strip():
            raise usage(
                f"{source.name} is empty, so it cannot be used with --prune",
                "check that the file is complete; if it is, delete it",
            )
