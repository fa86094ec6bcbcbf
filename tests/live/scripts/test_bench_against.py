"""The comparison with another commit runs."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.repository import ROOT

pytestmark = [pytest.mark.live, pytest.mark.release]


def run_against(commit: str, folder: Path) -> "subprocess.CompletedProcess[str]":
    words = [sys.executable, "-m", "scripts.bench", "against", commit]
    words += ["--rounds=1", "--seconds=0.2", f"--folder={folder}"]
    return subprocess.run(words, cwd=ROOT, capture_output=True, text=True, timeout=380, check=False)


@pytest.mark.skipif(not (ROOT / ".git").exists(), reason="needs a git clone")
def test_rows_have_their_figures(tmp_path: Path) -> None:
    done = run_against("HEAD", tmp_path)
    assert done.returncode == 0, done.stderr[-3000:]
    head, _, *rows = (line.strip("| ").split(" | ") for line in done.stdout.splitlines())
    assert head == ["working tree", "HEAD", "ratio", "lowest", "highest"]
    assert [len(row) for row in rows] == [6] * 10
    (memory,) = (row for row in rows if row[0] == "idle node, MB (PSS)")
    assert float(memory[1]) / float(memory[2]) == pytest.approx(float(memory[3]), abs=0.02)
    assert not list(tmp_path.iterdir())


def test_unknown_commit_is_refused(tmp_path: Path) -> None:
    done = run_against("no-such-commit", tmp_path)
    assert done.returncode == 1
    assert done.stdout == ""
    assert done.stderr.startswith("cannot read the commit no-such-commit: ")
