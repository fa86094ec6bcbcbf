"""The benchmark of visitors runs, and planned changes cost no request."""

import re
import shutil
import subprocess
import sys

import pytest

from tests.support.repository import ROOT


@pytest.mark.live
@pytest.mark.timeout(300)
@pytest.mark.skipif(
    not all(map(shutil.which, ("unbound", "curl", "nginx"))), reason="needs Unbound, curl and nginx"
)
def test_only_failures_of_servers_cost_requests() -> None:
    words = [sys.executable, "-m", "scripts.bench", "visitors", "--ttl", "7"]
    done = subprocess.run(words, cwd=ROOT, capture_output=True, text=True, timeout=280, check=False)
    assert 0 == done.returncode, done.stderr[-3000:]
    failures = [int(count) for count in re.findall(r"\| (\d+) of [1-9]\d* \|", done.stdout)]
    assert 11 == len(failures), done.stdout
    assert [0] * 5 == failures[1:6], done.stdout
    assert all(failures[number] for number in (0, 7, 8, 9, 10)), done.stdout
