"""The benchmark of floods runs."""

import re
import subprocess
import sys

import pytest

from tests.support.repository import ROOT


@pytest.mark.live
@pytest.mark.release
def test_each_flood_has_a_row() -> None:
    floods = ["rrsig-forged", "tcp"]
    words = [sys.executable, "-m", "scripts.bench", "floods", "--seconds=0.5", "--rate=500", "--floods"]
    done = subprocess.run(
        [*words, ",".join(floods)], cwd=ROOT, capture_output=True, text=True, timeout=300, check=False
    )
    assert done.returncode == 0
    assert [line for line in done.stderr.splitlines() if not line.startswith("bench floods: ")] == []
    assert re.findall(r"^\| (\S+) \| \d+% \|", done.stdout, re.MULTILINE) == floods
