"""The generated manual page."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from node.cli.main import COMMANDS

ROOT = Path(__file__).parent.parent.parent


def test_manual_page() -> None:
    """It contains every command, and ``man`` reports no warnings."""
    done = subprocess.run(
        [sys.executable, "scripts/make_man.py"], check=True, capture_output=True, text=True, cwd=ROOT
    )
    for name, (_, help_) in COMMANDS.items():
        if help_:
            assert f".SS qdns {name}".replace("-", r"\-") in done.stdout, name
    for part in ("EXIT STATUS", "ENVIRONMENT", "FILES"):
        assert f".SH {part}" in done.stdout
    if shutil.which("man") is None:
        pytest.skip("man is missing: the page was made, and not formatted")
    words = ["man", "--warnings", "-E", "UTF-8", "-l", "-Tutf8", "-"]
    shown = subprocess.run(words, input=done.stdout, check=True, capture_output=True, text=True)
    assert shown.stderr == ""
    assert len(shown.stdout) > 10_000
