"""The progress that every benchmark shows."""

import argparse
import re

import pytest

from scripts.bench import __main__ as bench
from scripts.bench import weights
from scripts.bench.support import progress
from tests.support.wait import wait_until


def test_running_benchmark_shows_its_steps(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def wait_for_line(steps: str) -> None:
        wait_until(
            lambda: re.search(rf"^bench weights: \d+ s{steps}$", capsys.readouterr().err, re.MULTILINE), steps
        )

    def run(_arguments: argparse.Namespace) -> int:
        for row in progress.counted(["udp"], "row"):
            for number in progress.counted(range(2), "round"):
                wait_for_line(rf", row {row} \(1 of 1\), round {number + 1} of 2")
        wait_for_line("")
        return 7

    monkeypatch.setattr(progress, "PERIOD_S", 0.01)
    monkeypatch.setattr(bench, "benchmark_names", lambda: ["weights"])
    monkeypatch.setattr(weights, "run", run)
    assert bench.main(["weights"]) == 7
