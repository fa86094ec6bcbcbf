"""The benchmark of visitors runs, and planned changes cost no request."""

import re
import shutil
import subprocess
import sys

import pytest

from tests.support.netns import namespace_problem
from tests.support.repository import ROOT


@pytest.mark.live
@pytest.mark.release
@pytest.mark.skipif(
    not all(map(shutil.which, ("unbound", "curl", "nginx"))), reason="needs Unbound, curl and nginx"
)
def test_only_failures_of_servers_cost_requests() -> None:
    words = [sys.executable, "-m", "scripts.bench", "visitors", "--ttl", "7", "--tables", "failures"]
    done = subprocess.run(words, cwd=ROOT, capture_output=True, text=True, timeout=280, check=False)
    assert done.returncode == 0, done.stderr[-3000:]
    failures = [int(count) for count in re.findall(r"\| (\d+) of [1-9]\d* \|", done.stdout)]
    assert len(failures) == 11, done.stdout
    assert failures[1:6] == [0] * 5, done.stdout
    assert all(failures[number] for number in (0, 7, 8, 9, 10)), done.stdout


@pytest.mark.live
@pytest.mark.release
@pytest.mark.timeout(800)
@pytest.mark.skipif(
    not all(map(shutil.which, ("unbound", "curl", "nginx", "named"))),
    reason="needs Unbound, curl, nginx and BIND",
)
def test_checks_do_no_harm_to_working_servers() -> None:
    if problem := namespace_problem():
        pytest.skip(problem)
    words = [sys.executable, "-m", "scripts.bench", "visitors", "--tables", "harm", "--seconds", "18"]
    done = subprocess.run(words, cwd=ROOT, capture_output=True, text=True, timeout=780, check=False)
    assert done.returncode == 0, done.stderr[-3000:]

    harmed = dict(re.findall(r"\| (.+) \| (\d+) of \d+ endpoints", done.stdout))
    assert len(harmed) == 6, done.stdout
    # Loss is random, and a busy machine makes a restart longer than half a second.
    assert {count for title, count in harmed.items() if "lost" not in title and "restarts" not in title} == {
        "0"
    }, done.stdout
    (rate,) = re.findall(r"([\d.]+) probes a second", done.stdout)
    assert 0 < float(rate) < 1, done.stdout
    assert done.stdout.count("last failed request") == 4, done.stdout
    assert done.stdout.count("gone from the nodes") == 2, done.stdout
