"""The benchmark of a hoster's commands."""

import pytest

from scripts.bench import hosting
from scripts.bench.__main__ import main

pytestmark = [pytest.mark.live, pytest.mark.release]


def test_each_task_is_timed_both_ways(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["hosting", "--zones", "3"]) == 0
    _, *rows = capsys.readouterr().out.splitlines()
    assert len(rows) == 2 * len(hosting.TASKS)
