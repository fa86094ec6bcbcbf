"""Copy the working tree, and edit the copy into another version."""

import re
import shutil
from pathlib import Path

from tests.support.repository import ROOT


def copy_working_tree(folder: Path, *other_packages: str) -> None:
    """Copy the program, and further packages such as ``tests``."""
    for package in ("node", "raft", *other_packages):
        shutil.copytree(ROOT / package, folder / package)
    shutil.copy(ROOT / "pyproject.toml", folder)


def set_formats(folder: Path, **formats: int) -> None:
    """Set constants of ``raft/formats.py``."""
    for name, number in formats.items():
        edit(folder / "raft/formats.py", rf"^{name} = \d+$", f"{name} = {number}")


def edit(path: Path, pattern: str, replacement: str) -> None:
    """Replace the only match of a regular expression."""
    text, count = re.subn(pattern, replacement, path.read_text(), flags=re.MULTILINE)
    assert count == 1, f"{path.name} has changed: adapt the pattern {pattern}"
    path.write_text(text)
