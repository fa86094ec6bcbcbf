"""A pytest plug-in: at the end of a run, it kills the processes that tests have left.

A test that hangs or is interrupted may not stop its nodes, and UDP workers survive a killed node on purpose.
"""

import os
import signal
from contextlib import suppress
from pathlib import Path

import pytest

_FOLDER = pytest.StashKey[Path]()
_EARLIER_PIDS = pytest.StashKey[set[int]]()


@pytest.hookimpl(tryfirst=True)  # before xdist starts its processes
def pytest_sessionstart(session: pytest.Session) -> None:
    config = session.config
    # This is no fixture, as the main process of xdist runs none. It must clean up if a test process crashes.
    config.stash[_FOLDER] = config._tmp_path_factory.getbasetemp()
    config.stash[_EARLIER_PIDS] = _descendants(os.getpid())  # such as tee, in: pytest > >(tee log)


def pytest_unconfigure(config: pytest.Config) -> None:
    if _FOLDER not in config.stash:
        return
    leftover_pids = _descendants(os.getpid()) - config.stash[_EARLIER_PIDS]
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            if _was_started_in(process, config.stash[_FOLDER]):
                leftover_pids.add(int(process.name))
    for pid in leftover_pids - {os.getpid()}:
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)


def _descendants(pid: int) -> set[int]:
    pids = set()
    with suppress(OSError):  # the process has ended
        for thread in Path(f"/proc/{pid}/task").iterdir():
            with suppress(OSError):  # the thread has ended
                for child in map(int, (thread / "children").read_text().split()):
                    pids |= {child, *_descendants(child)}
    return pids


def _was_started_in(process: Path, folder: Path) -> bool:
    """Recognize a process whose parent has ended: a detached node by its log, and a UDP worker by its arguments."""
    words = os.fsdecode((process / "cmdline").read_bytes()).split("\0")
    if any("node.dns.worker.udp_worker" in word for word in words):
        return any(Path(word).is_relative_to(folder) for word in words)
    return (process / "fd/2").readlink().is_relative_to(folder)
