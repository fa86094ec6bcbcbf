"""A node that lacks memory restarts itself. Its UDP workers answer meanwhile, and end when it is stopped."""

import contextlib
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
import requests

from node.dns.worker.process import kill_workers, read_state, still_running
from node.dns.worker.udp_workers import is_supported
from raft.errors import EXIT_DISK_FAULT, EXIT_TRY_AGAIN
from tests.support.nodes import ask
from tests.support.process import Process
from tests.support.wait import wait_until

pytestmark = [
    pytest.mark.live,
    pytest.mark.skipif(not is_supported(), reason="the fast path wants Linux on x86-64 or aarch64"),
]

DNS = '[dns]\nlisten = ["127.0.0.1:{port}"]\nudp_workers = 1\n'
# Files in the node's folder switch the failures on, so they also apply after a restart.
PROGRAM = """
import os, runpy, time
from node.daemon import self_restart
from node.dns.table.writer import TableWriter
from node.dns.worker.udp_workers import UdpWorkers
from node.state import machine
from raft.errors import BrokenLog
from raft.driver import Driver

def apply(state, index, data, *rest, original=machine.apply):
    if b"large" in data and os.path.exists("entry"):
        raise MemoryError
    return original(state, index, data, *rest)

def refresh(self, apex, name, original=TableWriter._refresh):
    if b"large" in name and os.path.exists("table"):
        raise MemoryError
    original(self, apex, name)

def run_parts(self, original=Driver._run_parts):
    if os.path.exists("log-broken"):
        os.unlink("log-broken")
        raise BrokenLog("ns1", "a test")
    original(self)

def show(self, changes, original=UdpWorkers._show):
    original(self, changes)
    open("shown", "w").close()

while os.path.exists("hold"):
    open("held", "w").close()
    time.sleep(0.05)
machine.apply, TableWriter._refresh, Driver._run_parts = apply, refresh, run_parts
UdpWorkers._show = show
self_restart.PAUSE_S = {pause_s}
runpy.run_module("node", run_name="__main__")
"""


@contextlib.contextmanager
def running(folder: Path, pause_s: float) -> Iterator[Process]:
    node = Process(folder, DNS)
    node.program = ("-c", PROGRAM.format(pause_s=pause_s))
    try:
        with node:
            yield node
    finally:
        kill_workers(folder / "data/udp_workers")


def workers(node: Process) -> dict[int, str]:
    return still_running(read_state(node.folder / "data/udp_workers"))


def expect_answer(node: Process) -> None:
    """Only a query without any response is repeated: the machine may be slow."""
    responses = (ask("127.0.0.1", node.port, "ns1.example.org") for _ in range(10))
    assert {"192.0.2.53"} == next(rdatas for rdatas in responses if rdatas is not None)


def fail(node: Process, where: str) -> None:
    """Write a record for which the node has no memory."""
    wait_until((node.folder / "shown").exists, "the worker has a table")
    expect_answer(node)
    url = f"http://127.0.0.1:{node.api}/v1/zones/example.org/rrsets/large.example.org/A"
    (node.folder / where).touch()
    with contextlib.suppress(requests.RequestException):
        requests.put(url, json={"rdatas": ["192.0.2.2"]}, timeout=1)
    node.wait_for("node.restarting")


def stop(node: Process) -> None:
    assert node.process is not None
    before = workers(node)
    assert before
    node.process.terminate()
    (node.folder / "hold").unlink(missing_ok=True)
    node.process.wait(60)
    wait_until(lambda: not still_running(before), "the workers end")


def test_workers_answer_while_an_entry_fails_again_and_again(tmp_path: Path) -> None:
    with running(tmp_path, pause_s=1) as node:
        before = workers(node)
        fail(node, "entry")
        until_s = time.monotonic() + 120
        while len(node.events("node.restarting")) < 3:
            expect_answer(node)
            assert before == workers(node)
            assert time.monotonic() < until_s
            time.sleep(0.1)
        (tmp_path / "entry").unlink()
        wait_until(
            lambda: ask("127.0.0.1", node.port, "large.example.org") == {"192.0.2.2"}, "the entry is applied"
        )
        assert before == workers(node)


def test_table_stays_and_a_stop_during_the_restart_ends_the_workers(tmp_path: Path) -> None:
    with running(tmp_path, pause_s=0) as node:
        (tmp_path / "hold").touch()
        fail(node, "table")
        wait_until((tmp_path / "held").exists, "the new process begins")
        expect_answer(node)
        assert node.events("table.failed")
        stop(node)


@pytest.mark.parametrize("where", ["entry", "table"])
def test_stop_during_the_pause_ends_the_workers(tmp_path: Path, where: str) -> None:
    with running(tmp_path, pause_s=600) as node:
        fail(node, where)
        stop(node)


def test_only_damaged_files_end_a_node_for_good(tmp_path: Path) -> None:
    def start() -> int:
        words = [sys.executable, "-m", "node", "run", "-c", str(tmp_path / "cluster.toml")]
        return subprocess.run(words, check=False, capture_output=True, timeout=60).returncode

    with running(tmp_path, pause_s=0) as node:
        (tmp_path / "log-broken").touch()
        wait_until(lambda: len(node.events("node.started")) == 2, "the node restarts")
    lock = tmp_path / "data/journal.lock"
    lock.unlink()
    lock.mkdir()
    assert EXIT_TRY_AGAIN == start()
    lock.rmdir()
    (tmp_path / "data/journal").write_bytes(b"damaged" * 100)
    assert EXIT_DISK_FAULT == start()
