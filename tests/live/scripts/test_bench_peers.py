"""The comparison with BIND, NSD and etcd runs."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.repository import ROOT


@pytest.mark.live
@pytest.mark.release
@pytest.mark.skipif(
    not all(map(shutil.which, ("etcd", "named", "nsd", "dnsperf"))), reason="a program is missing"
)
def test_rows_have_their_figures(tmp_path: Path) -> None:
    words = [
        sys.executable,
        "-m",
        "scripts.bench",
        "peers",
        "--rounds=1",
        "--seconds=0.2",
        "--scale=0.001",
        f"--folder={tmp_path}",
    ]
    words += ["--rows", "updates", "dnssec", "writes", "names"]  # the others use the same parts
    done = subprocess.run(words, cwd=ROOT, capture_output=True, text=True, timeout=300, check=False)
    assert done.returncode == 0, done.stderr[-3000:]
    assert [done.stdout.count(f"| {name}: ") for name in ("BIND", "etcd")] == [7, 3]
    assert done.stdout.count(" MB |") == 3
    assert done.stdout.count(" ms |\n") == 3
    assert not list(tmp_path.iterdir())
