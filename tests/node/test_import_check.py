"""A foreign package under one of our names is refused at start, before anything of it is run."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from node.util import import_check
from node.util.import_check import foreign_package

ROOT = Path(__file__).parent.parent.parent


def test_ours_are_ours() -> None:
    """Here nobody stands in the way."""
    assert foreign_package() == ""


@pytest.mark.parametrize("command", ["dev", "run"])
def test_a_foreign_package_is_refused(command: str, tmp_path: Path) -> None:
    """It goes first on the path, says so loudly when imported, and is not; the exit code asks for a person."""
    foreign = tmp_path / "raft"
    foreign.mkdir()
    (foreign / "__init__.py").write_text("print('imported')\n")
    environ = os.environ | {"PYTHONPATH": os.pathsep.join((str(tmp_path), str(ROOT)))}
    program = "import sys; from node.cli.main import main; sys.exit(main())"
    done = subprocess.run(
        [sys.executable, "-c", program, command],
        check=False,
        capture_output=True,
        text=True,
        env=environ,
        cwd=tmp_path,
        timeout=60,
    )
    assert done.returncode == 3, done.stderr
    assert f"{foreign} hides a package of quorumdns" in done.stderr
    assert "imported" not in done.stdout


def test_a_package_installed_over_ours_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """pip lets another distribution overwrite our files without a word."""
    for package in ("node", "raft"):
        (tmp_path / package).mkdir()
        (tmp_path / package / "__init__.py").write_text('"""quorumdns"""')
    monkeypatch.setattr(import_check, "__file__", str(tmp_path / "node" / "util" / "import_check.py"))
    monkeypatch.setattr(sys, "path", [str(tmp_path)])
    for package in ("node", "raft"):
        monkeypatch.delitem(sys.modules, package, raising=False)
    assert foreign_package() == ""
    (tmp_path / "raft" / "__init__.py").write_text("")
    assert str(tmp_path / "raft") == foreign_package()
