"""Random faults in a simulated cluster; ``make sim SEEDS=n`` runs more seeds."""

import os
import subprocess
import sys
from collections import Counter
from functools import cache
from pathlib import Path

import pytest

from tests.sim.run import run_joined_seed, run_seed

SEEDS = 20
GATE_SEEDS = 5
"""``make check`` runs this many, and ``make check-release`` the others."""
QUIET_SEEDS = range(6, 12)
"""``make test`` runs these, with few writes and faults."""
report_of_seed = cache(run_seed)


@pytest.mark.parametrize(
    "seed",
    [*range(GATE_SEEDS), *(pytest.param(seed, marks=pytest.mark.release) for seed in range(GATE_SEEDS, SEEDS))],
)
def test_cluster_is_correct_under_random_faults(seed: int) -> None:
    try:
        report = report_of_seed(seed)
    except Exception as error:
        raise AssertionError(f"PYTHONHASHSEED=0 python scripts/sim.py --seed {seed}") from error
    assert report.messages > 0


def test_voters_are_correct_under_random_membership_changes() -> None:
    reports = [run_seed(seed, is_quiet=True) for seed in QUIET_SEEDS]
    assert any(report.overwritten_changes for report in reports)
    assert any(report.refused_replacements for report in reports)


@pytest.mark.parametrize("seeds", [range(2), pytest.param(range(2, 10), marks=pytest.mark.release)])
def test_joined_writes_are_correct_under_random_faults(seeds: range) -> None:
    runs = [run_joined_seed(seed, 8.0) for seed in seeds]
    joined = sum((counts for counts, _ in runs), Counter())
    assert joined.keys() == {"accepted", "refused", "repeated", "shared serial"}
    assert max(term for _, term in runs) > 1


@pytest.mark.release
def test_seed_is_reproducible() -> None:
    root = Path(__file__).parents[2]
    printed = [
        subprocess.run(
            [sys.executable, "scripts/sim.py", "--seed", "9", "--length", "2"],
            cwd=root,
            env={**os.environ, "PYTHONHASHSEED": hash_seed},
            check=True,
            capture_output=True,
            text=True,
        ).stdout
        for hash_seed in ("1", "2")
    ]
    assert printed[0] == printed[1]
    assert f"trace {run_seed(9, 2.0).trace}" in printed[0]


@pytest.mark.release
def test_random_faults_shorten_synced_journals() -> None:
    assert any(report_of_seed(seed).lost_entries for seed in range(SEEDS))
