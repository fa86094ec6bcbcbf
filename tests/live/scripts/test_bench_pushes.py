"""The benchmark of pushes runs."""

import subprocess
import sys

import pytest

from tests.support.repository import ROOT


@pytest.mark.live
@pytest.mark.release
def test_each_number_of_domains_gets_a_row() -> None:
    options = ["--providers", "desec", "--domains", "1", "3", "--rounds", "1"]
    words = [sys.executable, "-m", "scripts.bench", "pushes", *options]
    done = subprocess.run(words, cwd=ROOT, capture_output=True, text=True, timeout=280, check=False)
    assert done.returncode == 0, done.stderr[-3000:]
    assert done.stdout.count("| desec |") == 2
