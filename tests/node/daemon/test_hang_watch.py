"""The main process ends if its event loop hangs, and only then."""

import subprocess
import sys

from raft.errors import EXIT_TRY_AGAIN
from tests.support.documents import ROOT

_PROGRAM = """
import asyncio, ctypes, time
from node.daemon import hang_watch

hang_watch.ROUND_S = 0.25

async def main():
    watch = asyncio.create_task(hang_watch.HangWatch().run())
    await asyncio.sleep(0.3)
    {}

asyncio.run(main())
"""


def run_watched(statements: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-c", _PROGRAM.format(statements)]
    return subprocess.run(command, check=False, capture_output=True, text=True, cwd=ROOT, timeout=50)


def test_hanging_loop_ends_the_process() -> None:
    assert run_watched("time.sleep(40)").returncode == EXIT_TRY_AGAIN


def test_frozen_process_goes_on() -> None:
    """A call through ``PyDLL`` keeps the interpreter lock, and so stops all threads."""
    assert run_watched("ctypes.PyDLL(None).sleep(2); await asyncio.sleep(2)").returncode == 0


def test_slow_stop_is_no_hang() -> None:
    assert run_watched("watch.cancel(); await asyncio.sleep(0); time.sleep(2.5)").returncode == 0
