"""A node exits with the code of its failure. Its UDP workers outlive it only if another start can help."""

import contextlib
import subprocess
import sys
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
    pytest.mark.safety,
    pytest.mark.skipif(not is_supported(), reason="the fast path wants Linux on x86-64 or aarch64"),
]

DNS = '[dns]\nlisten = ["127.0.0.1:{port}"]\nudp_workers = 1\n'
# Files in the node's folder switch the failures on.
PROGRAM = """
import os, runpy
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
        raise BrokenLog("ns1", "a test")
    original(self)

def show(self, changes, original=UdpWorkers._show):
    original(self, changes)
    open("shown", "w").close()

machine.apply, TableWriter._refresh, Driver._run_parts = apply, refresh, run_parts
UdpWorkers._show = show
runpy.run_module("node", run_name="__main__")
"""


@contextlib.contextmanager
def running(folder: Path) -> Iterator[Process]:
    node = Process(folder, DNS)
    node.program = ("-c", PROGRAM)
    try:
        with node:
            wait_until((folder / "shown").exists, "the worker has a table")
            expect_answer(node)
            yield node
    finally:
        kill_workers(folder / "data/udp_workers")


def workers(node: Process) -> dict[int, str]:
    return still_running(read_state(node.folder / "data/udp_workers"))


def expect_answer(node: Process) -> None:
    """Check that the node answers for ns1.example.org.

    The machine may be slow, so a query is repeated if it gets no response at all.
    """
    responses = (ask("127.0.0.1", node.port, "ns1.example.org") for _ in range(10))
    assert next(rdatas for rdatas in responses if rdatas is not None) == {"127.0.0.53"}


def wait_for_exit(node: Process) -> int:
    assert node.process is not None
    return node.process.wait(60)


@pytest.mark.parametrize("where", ["entry", "table"])
def test_workers_answer_after_a_lack_of_memory(tmp_path: Path, where: str) -> None:
    with running(tmp_path) as node:
        before = workers(node)
        url = f"http://127.0.0.1:{node.api}/v1/zones/example.org/rrsets/large.example.org/A"
        (tmp_path / where).touch()
        with contextlib.suppress(requests.RequestException):
            requests.put(url, json={"rdatas": ["192.0.2.2"]}, timeout=60)
        assert wait_for_exit(node) == EXIT_TRY_AGAIN
        assert node.events("table.failed" if where == "table" else "raft.stopped")
        expect_answer(node)

        (tmp_path / where).unlink()
        with node:
            wait_until(
                lambda: ask("127.0.0.1", node.port, "large.example.org") == {"192.0.2.2"},
                "the entry is applied",
            )
            assert workers(node) == before


def test_permanent_errors_end_a_node_for_good(tmp_path: Path) -> None:
    def start() -> int:
        words = [sys.executable, "-m", "node", "run", "-c", str(tmp_path / "cluster.toml")]
        return subprocess.run(words, check=False, capture_output=True, timeout=60).returncode

    with running(tmp_path) as node:
        before = workers(node)
        assert before
        (tmp_path / "log-broken").touch()
        assert wait_for_exit(node) == EXIT_DISK_FAULT
        wait_until(lambda: not still_running(before), "the workers end")
    lock = tmp_path / "data/journal.lock"
    lock.unlink()
    lock.mkdir()
    assert start() == EXIT_TRY_AGAIN
    lock.rmdir()
    (tmp_path / "data/journal").write_bytes(b"damaged" * 100)
    assert start() == EXIT_DISK_FAULT
