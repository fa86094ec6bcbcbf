"""dnstap, read by ``fstrm_capture`` and ``dnstap-read``, while the receiver and the collector come and go."""

import contextlib
import os
import shutil
import signal
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import dns.message
import dns.query
import pytest
import requests

from node.dns.worker.process import start_ticks
from node.zone.name import from_text
from tests.live.processes import child_pids, worker_pid
from tests.support.dns.answer_table import packet
from tests.support.ports import free_port
from tests.support.process import Process
from tests.support.wait import wait_until

pytestmark = [
    pytest.mark.live,
    pytest.mark.skipif(
        not all(map(shutil.which, ("fstrm_capture", "dnstap-read"))), reason="a program is missing"
    ),
]

CONFIG = """
[dns]
listen = "127.0.0.1:{{port}}"
udp_workers = {workers}
{dnstap}
[[zones]]
name = "example.net"
nameservers = ["ns1.example.org"]
records = "*.w A 192.0.2.1"
"""
BY_SOCKET = 'dnstap = { socket = "{folder}/tap" }'


@contextlib.contextmanager
def receiver(output: Path, *address: str) -> Iterator["subprocess.Popen[bytes]"]:
    words = ["fstrm_capture", "-t", "protobuf:dnstap.Dnstap", "-w", str(output), *address]
    with subprocess.Popen(words, stderr=subprocess.DEVNULL) as process:
        try:
            yield process
        finally:
            process.terminate()


def wait_for_response(capture: "subprocess.Popen[bytes]", output: Path, label: str) -> None:
    """Wait until the receiver has saved the query for a label, and its response."""

    def is_saved() -> bool:
        if not output.exists():
            return False
        capture.send_signal(signal.SIGHUP)  # it flushes its file
        return output.read_bytes().count(label.encode()) >= 2

    wait_until(is_saved, f"the receiver has {label}", every_s=0.1)


def read_lines(output: Path, *options: str) -> list[str]:
    return subprocess.run(
        ["dnstap-read", *options, output], check=True, capture_output=True, text=True
    ).stdout.splitlines()


def ask(node: Process, label: str, *, over_tcp: bool = False, type_: str = "A") -> None:
    send = dns.query.tcp if over_tcp else dns.query.udp
    query = dns.message.make_query(f"{label}.w.example.net.", type_)
    assert send(query, "127.0.0.1", port=node.port, timeout=30).rcode() == 0


def status(node: Process) -> dict[str, Any]:
    body: dict[str, Any] = requests.get(f"http://127.0.0.1:{node.api}/v1/status?scope=local", timeout=30).json()
    return body


def has_problem(node: Process, code: str) -> bool:
    return code in requests.get(f"http://127.0.0.1:{node.api}/v1/status", timeout=30).text


def collector_pid(node: Process) -> int:
    assert node.process is not None
    return worker_pid(node.process.pid, "node.stats.collector")


@pytest.mark.parametrize("workers", [1, 0])
def test_each_query_and_response_is_read(tmp_path: Path, workers: int) -> None:
    """The receiver starts late, and a reload has switched dnstap on."""
    port = str(free_port())
    output = tmp_path / "output"
    with Process(tmp_path, CONFIG.format(workers=workers, dnstap="")) as node:
        ask(node, "unseen")
        node.reload(CONFIG.format(workers=workers, dnstap=f'dnstap = {{ server = "127.0.0.1:{port}" }}'))
        ask(node, "by-udp")
        ask(node, "by-tcp", over_tcp=True)
        ask(node, "by-main", type_="NSEC")
        wait_until(lambda: has_problem(node, "dnstap_unreachable"), "the missing receiver is reported")
        with receiver(output, "-a", "127.0.0.1", "-p", port) as capture:
            wait_until(lambda: not has_problem(node, "dnstap_unreachable"), "the receiver is connected")
            for label in ("by-udp", "by-tcp", "by-main"):
                wait_for_response(capture, output, label)
    rows = [line.split() for line in read_lines(output)]
    questions = [("UDP", "by-udp", "A"), ("TCP", "by-tcp", "A"), ("UDP", "by-main", "NSEC")]
    expected = [
        (kind, protocol, f"{label}.w.example.net/IN/{type_}")
        for protocol, label, type_ in questions
        for kind in ("AQ", "AR")
    ]
    assert sorted((row[2], row[-3], row[-1]) for row in rows) == sorted(expected)
    assert all(row[3].startswith("127.0.0.1:") for row in rows)
    details = "\n".join(read_lines(output, "-y"))
    assert "version: quorumdns" in details
    assert "IN A 192.0.2.1" in details


@pytest.mark.safety
def test_failures_of_the_collector_delay_no_answer(tmp_path: Path) -> None:
    output = tmp_path / "output"
    address = ("-u", str(tmp_path / "tap"))
    with Process(tmp_path, CONFIG.format(workers=1, dnstap=BY_SOCKET)) as node:
        with receiver(output, *address) as capture:
            wait_until(lambda: not has_problem(node, "dnstap_unreachable"), "the receiver is connected")
            os.kill(collector_pid(node), signal.SIGKILL)
            ask(node, "while-killed")
            wait_until(lambda: has_problem(node, "collector_replaced"), "the end is reported")
            wait_for_response(capture, output, "while-killed")

            stalled = collector_pid(node)
            os.kill(stalled, signal.SIGSTOP)
            ask(node, "while-stalled")
            wait_until(lambda: len(node.events("collector.replaced")) == 2, "the collector is replaced")
            assert node.events("collector.replaced")[1]["detail"] == "it hung"
            wait_for_response(capture, output, "while-stalled")
        assert len(read_lines(output)) >= 4
        assert status(node)["answers"]["dnstap_dropped"] == 0

        # Without a receiver the ring fills, and each query is still answered.
        long_query = packet(from_text(("x" * 60 + ".") * 3 + "w.example.net."), 1)
        with socket.socket(type=socket.SOCK_DGRAM) as client:
            client.settimeout(30)
            client.connect(("127.0.0.1", node.port))
            for _ in range(80_000 // 20):
                for _ in range(20):
                    client.send(long_query)
                assert all(client.recv(512).endswith(bytes((192, 0, 2, 1))) for _ in range(20))
        wait_until(lambda: has_problem(node, "dnstap_dropped"), "the loss is reported")
        assert 0 < status(node)["answers"]["dnstap_dropped"] < 80_000
        last = collector_pid(node)
    assert not Path(f"/proc/{last}").exists()


@pytest.mark.safety
def test_collector_saves_at_a_stop_and_ends_after_a_crash(tmp_path: Path) -> None:
    with Process(tmp_path, CONFIG.format(workers=0, dnstap="")) as node:
        wait_until(lambda: any((tmp_path / "data/stats").glob("*")), "the collector has started")
        ask(node, "at-the-end")
    assert any(b"at-the-end" in path.read_bytes() for path in (tmp_path / "data/stats").iterdir())
    with node:
        assert node.process is not None
        ask(node, "before-the-crash")
        url = f"http://127.0.0.1:{node.api}/v1/stats"
        wait_until(lambda: "before-the-crash" in requests.get(url, timeout=30).text, "a collector runs")
        collector = collector_pid(node)
        node.process.kill()
        wait_until(lambda: not start_ticks(collector), "the collector has ended")


@pytest.mark.safety
def test_idle_node_has_only_its_udp_worker(tmp_path: Path) -> None:
    """The test queries of ``/healthz`` and the watchdog must not keep the collector running."""
    with Process(tmp_path, CONFIG.format(workers=1, dnstap="")) as node:

        def has_one_child() -> bool:
            assert node.process is not None
            requests.get(f"http://127.0.0.1:{node.api}/healthz", timeout=30)
            return any((tmp_path / "data/stats").glob("*")) and len(child_pids(node.process.pid)) == 1

        wait_until(has_one_child, "the collector has paused", every_s=0.1)
        assert node.events("collector.replaced") == []
