"""The collector runs only while clients send queries, and the history does not show its pauses."""

import asyncio
import contextlib
import os
import socket
import subprocess
import sys
import threading
import time
from collections.abc import AsyncIterator, Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from structlog.testing import capture_logs

from node.dns.query_types import RespondSettings, View
from node.dns.server import capture as capture_module
from node.dns.server.capture import Capture
from node.dns.table.shared_memory import create_memory
from node.stats.collector import Collector, save_pause
from node.stats.database import FILE_NAME
from node.stats.memory import STOP, CaptureMemory, size_bytes
from node.stats.reader import TrafficQuestion, read_report
from node.stats.samples import Sample
from node.stats.store import Store
from node.util.faults import faults
from tests.support.wait import wait_until

START_S = 1_700_000_040
MINUTES_S = range(START_S, START_S + 240, 60)


def test_pause_leaves_no_gap_and_no_peak(tmp_path: Path) -> None:
    question = TrafficQuestion(MINUTES_S.stop, 3_600)
    with contextlib.closing(Store(tmp_path)) as store:
        store.flush(START_S - 1)
        assert read_report(tmp_path, "ns1", question).error == "its statistics ended 4 minutes ago"
        during = read_report(tmp_path, "ns1", question, is_paused=True)
        samples = [Sample(start_s + 5, "a", 6, "NOERROR", "a", "", "", "udp", 1) for start_s in MINUTES_S]
        save_pause(store, samples, {("a", "NOERROR"): 4, ("", "FORMERR"): 1}, START_S - 1, question.now_s)
        store.flush(question.now_s)
        after = read_report(tmp_path, "ns1", question)
    for report in (during, after):
        assert report.error == ""
        assert [report.seconds[start_s] for start_s in MINUTES_S] == [60] * 4
    assert after.counts == {"NOERROR": dict.fromkeys(MINUTES_S, 1), "FORMERR": {question.now_s: 1}}


async def until(condition: Callable[[], object]) -> None:
    async with asyncio.timeout(30):
        while not condition():  # noqa: ASYNC110 - no event tells
            await asyncio.sleep(0.01)


def count_saved(directory: Path) -> int:
    report = read_report(directory, "ns1", TrafficQuestion(int(time.time()), 3_600))
    return sum(report.counts.get("NOERROR", {}).values())


@contextlib.asynccontextmanager
async def paused_capture(directory: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Capture]:
    monkeypatch.setattr(capture_module, "_PING_INTERVAL_S", 0.02)
    monkeypatch.setattr(capture_module, "_UNANSWERED_PINGS_MAX", 1_500)
    monkeypatch.setattr(capture_module, "_STOP_S", 30)
    monkeypatch.setattr(capture_module, "_QUIET_S", 0.1)
    fd = create_memory("capture", size_bytes(lines=1))
    view = View({}, True, "ns1", RespondSettings())
    capture = Capture(fd, directory, lambda: view, "ns1")
    running = asyncio.create_task(capture.run())
    try:
        await until(lambda: capture.is_paused)
        yield capture
    finally:
        running.cancel()
        await asyncio.wait([running])
        os.close(fd)


def test_query_ends_the_pause_and_a_stop_saves(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario() -> None:
        async with paused_capture(tmp_path, monkeypatch) as capture:
            capture.memory.lines[0].count(0, 0)
            await until(lambda: count_saved(tmp_path) == 1)
            await until(lambda: capture.is_paused and capture.process and capture.process.returncode == 0)
            capture.memory.lines[0].count(0, 0)
        assert count_saved(tmp_path) == 2

    asyncio.run(scenario())


def test_collector_runs_after_the_longest_pause(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario() -> None:
        async with paused_capture(tmp_path, monkeypatch) as capture:
            ended = capture.process
            monkeypatch.setattr(capture_module, "_PAUSE_S_MAX", 0)
            await until(lambda: capture.process is not ended)

    asyncio.run(scenario())


def test_failure_of_the_last_flush_is_logged(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario() -> None:
        async with paused_capture(tmp_path, monkeypatch):
            (tmp_path / FILE_NAME).unlink()
            (tmp_path / FILE_NAME).mkdir()

    with capture_logs() as events:
        asyncio.run(scenario())
    assert any("cannot write" in event["detail"] for event in events)


def test_slow_disk_after_a_pause_is_no_hang(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The main process would kill a silent collector, with the counts that it has taken."""
    store = Store(tmp_path)
    is_disk_ready = threading.Event()
    flush = store.flush

    def flush_slowly(now_s: float) -> None:
        is_disk_ready.wait()
        flush(now_s)

    monkeypatch.setattr(store, "flush", flush_slowly)
    monkeypatch.setattr("node.stats.collector._COLLECT_INTERVAL_S", 0)
    monkeypatch.setattr("node.stats.collector._FLUSH_LATE_S", 0)
    fd = create_memory("capture", size_bytes(lines=1))
    memory = CaptureMemory(fd)
    os.close(fd)
    memory.lines[0].count(0, 0)
    link, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
    link.settimeout(30)
    theirs.setblocking(False)

    def is_reported() -> bool:
        link.send(b'{"classes": {}, "dnstap": null}')
        return b"writing takes more than" in link.recv(4096)

    with link, theirs, ThreadPoolExecutor() as pool:
        pool.submit(Collector(theirs, memory, store, "").run, 60)
        try:
            wait_until(is_reported, "the collector reports the slow disk")
        finally:
            is_disk_ready.set()
            link.send(STOP)
    assert count_saved(tmp_path) == 1


STALLED_COLLECTOR = """
import os
while os.read(0, 4096) not in (b"stop", b""):
    os.write(0, b'[{"dnstap": "", "store": "writing takes long"}, false]')
"""


def test_stalled_disk_does_not_count_as_a_pause(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def start_stalled(_module: str, _arguments: list[str], stdin: int) -> "subprocess.Popen[bytes]":
        return subprocess.Popen([sys.executable, "-Sc", STALLED_COLLECTOR], stdin=stdin, stderr=subprocess.PIPE)

    async def scenario() -> None:
        async with paused_capture(tmp_path, monkeypatch) as capture:
            monkeypatch.setattr(capture_module, "start_module", start_stalled)
            capture.memory.lines[0].count(0, 0)
            await until(lambda: not capture.is_paused)

    try:
        asyncio.run(scenario())
    finally:
        faults.end("statistics_unsaved")
