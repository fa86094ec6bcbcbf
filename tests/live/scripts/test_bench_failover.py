"""The failover benchmark runs."""

import subprocess
import sys

import pytest

from scripts.bench import failover
from tests.support.repository import ROOT


@pytest.mark.live
@pytest.mark.release
@pytest.mark.parametrize("failure", failover.FAILURES)
def test_every_installed_system_is_measured(failure: str) -> None:
    words = [sys.executable, "-m", "scripts.bench", "failover", "--rounds", "1", "--failures", failure]
    done = subprocess.run(words, cwd=ROOT, capture_output=True, text=True, timeout=280, check=False)
    assert done.returncode == 0, done.stderr[-3000:]
    cells = [line.strip("| ").split(" | ") for line in done.stdout.splitlines() if line.startswith("| ")]
    rows = {row[0]: row[1:] for row in cells if len(row) == 7}
    assert len(failover.usual_rows()) == len(rows)
    for title, (rounds, *times, ratio, spread) in rows.items():
        assert rounds == "1"
        assert len(times) == 3
        assert all(float(each) > 0 for each in times)
        assert float(ratio) > 0
        assert (spread != "-") == title.startswith("our")
