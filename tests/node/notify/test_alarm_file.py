"""The file of alarms on a slow disk, in virtual time."""

import asyncio
from collections.abc import Callable
from pathlib import Path

import pytest

from node.notify import alarm_file
from node.notify.alarm_file import WAIT_S, AlarmFile
from node.notify.problems import ROUND_S
from tests.support.push.memory_target import run_virtually


def slow_down_writes(monkeypatch: pytest.MonkeyPatch, write_s: float) -> list[Path]:
    """Return a list that gets the path of each write that begins."""
    begun = []

    async def write(path: Path, call: Callable[[], None]) -> None:
        begun.append(path)
        await asyncio.sleep(write_s)
        call()

    monkeypatch.setattr(alarm_file, "run_in_own_thread", write)
    return begun


@pytest.mark.parametrize(("write_s", "is_saved"), [(WAIT_S / 2, True), (3600, False)])
def test_notification_waits_for_the_disk_unless_it_hangs(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, write_s: float, is_saved: bool
) -> None:
    slow_down_writes(monkeypatch, write_s)
    path = tmp_path / "alarms"

    async def main() -> None:
        file = AlarmFile(path)
        file.save(["alarm"])
        await file.wait()
        assert path.exists() == is_saved

    run_virtually(main())


@pytest.mark.parametrize("write_s", [0, 3600])
def test_one_change_is_one_write(monkeypatch: pytest.MonkeyPatch, tmp_path: Path, write_s: float) -> None:
    """Each write has a thread, so they must not pile up behind a disk that hangs."""
    begun = slow_down_writes(monkeypatch, write_s)

    async def main() -> None:
        file = AlarmFile(tmp_path / "alarms")
        for _ in range(3):
            file.save(["alarm"])
            await asyncio.sleep(ROUND_S)

    run_virtually(main())
    assert len(begun) == 1
