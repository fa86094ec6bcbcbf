"""The benchmark of a hoster's commands."""

import pytest

from scripts.bench import hosting
from scripts.bench.__main__ import main

pytestmark = [pytest.mark.live, pytest.mark.release]


def test_each_task_is_timed_both_ways(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["hosting", "--zones", "3"]) == 0
    _, *rows = capsys.readouterr().out.splitlines()
    through_qdns = [row[:34].strip() for row in rows if row[34:].startswith("qdns")]
    through_api = [row[:34].strip() for row in rows if not row[34:].startswith("qdns")]
    assert {task.title for task in hosting.TASKS} < set(through_qdns)
    assert through_api == through_qdns
