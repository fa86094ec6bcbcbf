"""UDP queries are answered while the main process is restarted, killed or stopped."""

import json
import os
import signal
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import dns.message
import dns.query
import dns.rcode
import pytest
import requests

from node.dns.worker.process import start_ticks
from node.dns.worker.udp_workers import is_supported
from node.zone.name import from_text
from tests.support.dns.answer_table import packet
from tests.support.process import Process
from tests.support.wait import wait_until

pytestmark = [
    pytest.mark.live,
    pytest.mark.skipif(not is_supported(), reason="the fast path wants Linux on x86-64 or aarch64"),
]

DNS = """
[dns]
listen    = ["127.0.0.1:{port}"]
udp_workers = 2
"""
NS1 = from_text("ns1.example.org.")


class QueryStream:
    """Sends UDP queries until ``end``."""

    def __init__(self, port: int) -> None:
        self.port = port
        self.asked = 0
        self.wrong: list[str] = []
        self._is_ending = False
        self._thread = threading.Thread(target=self._ask)
        self._thread.start()

    def _ask(self) -> None:
        clients = [socket.socket(type=socket.SOCK_DGRAM) for _ in range(8)]
        for client in clients:
            client.settimeout(5)
            client.connect(("127.0.0.1", self.port))
        while not self._is_ending:
            client = clients[self.asked % len(clients)]
            name_exists = self.asked % 3 != 0
            expected_rcode = dns.rcode.NOERROR if name_exists else dns.rcode.NXDOMAIN
            name = NS1 if name_exists else from_text(f"n{self.asked}.example.org.")
            client.send(packet(name, 1, edns=1232 if self.asked % 2 else None))
            try:
                rcode = client.recv(4096)[3] & 15
            except TimeoutError:
                rcode = -1
            if rcode != expected_rcode:
                self.wrong.append(f"question {self.asked}: {rcode}")
            self.asked += 1
        for client in clients:
            client.close()

    def end(self) -> None:
        """Stop asking."""
        self._is_ending = True
        self._thread.join()


@pytest.fixture(name="node")
def _node(tmp_path: Path) -> Iterator[Process]:
    with Process(tmp_path, DNS) as process:
        wait_until(lambda: is_answered(process), "the workers answer from the table", timeout_s=30)
        yield process


def is_answered(node: Process) -> bool:
    """Return whether all UDP workers answer from the answer table. The kernel distributes clients by their ports."""
    return all(is_one_answered(node) for _ in range(16)) and response_counters(node)["udp_workers"] == 2


def is_one_answered(node: Process) -> bool:
    with socket.socket(type=socket.SOCK_DGRAM) as client:
        client.settimeout(1)
        client.connect(("127.0.0.1", node.port))
        client.send(packet(NS1, 1))
        try:
            return client.recv(4096)[3] & 15 == 0 and _has_table_answers(node)
        except OSError:
            return False


def _has_table_answers(node: Process) -> bool:
    found = response_counters(node)
    return bool(found["native_responses"])


def response_counters(node: Process) -> dict[str, Any]:
    status = requests.get(f"http://127.0.0.1:{node.api}/v1/status?scope=local", timeout=10).json()
    found: dict[str, Any] = status["answers"]
    return found


def worker_pids(node: Process) -> list[int]:
    rows = json.loads((node.folder / "data/udp_workers/workers.json").read_text())["udp_workers"]
    return sorted(row["pid"] for row in rows)


RUN_MAIN = "import runpy; runpy.run_module('node', run_name='__main__')"
REFUSE_SEED = (
    "from node.state import machine; from node.state.model.command_base import HANDLERS; "
    "HANDLERS[machine.Seed] = lambda draft, _: draft.refused('invalid', 'a new rule')"
)
"""Makes a program refuse an entry that the running one has accepted."""


def start_successor(node: Process) -> "subprocess.Popen[bytes]":
    """Start another process of the same node and wait until it is ready."""
    command = [sys.executable, "-m", "node", "run", "-c", str(node.folder / "cluster.toml")]
    environ = {**os.environ, "PYTHONPATH": str(Path.cwd())}
    path = node.folder / "log2"
    with path.open("wb") as log:
        process = subprocess.Popen(command, stdout=log, stderr=log, cwd=node.folder, env=environ)

    def is_ready() -> bool:
        assert process.poll() is None, path.read_text(errors="replace")[-3000:]
        return "node.started" in path.read_text(errors="replace")

    wait_until(is_ready, "the successor is ready", timeout_s=60)
    return process


def test_cluster_restart_loses_no_query(node: Process) -> None:
    def run_cluster_command(*words: str) -> None:
        command = [sys.executable, "-m", "node", "cluster", *words, "-c", str(node.folder / "cluster.toml")]
        subprocess.run(command, timeout=150, check=True)

    assert node.process is not None
    node.process.terminate()
    assert node.process.wait(20) == 0
    try:
        run_cluster_command("up", "--detach")
        wait_until(lambda: is_answered(node), "the workers answer from the table", timeout_s=30)
        before = worker_pids(node)
        old_pid = (node.folder / "ns1.pid").read_text()
        stream = QueryStream(node.port)
        try:
            wait_until(lambda: stream.asked > 10_000, "asking", timeout_s=60)
            run_cluster_command("restart", "ns1")
            query = dns.message.make_query("ns1.example.org.", "A")
            assert dns.query.tcp(query, "127.0.0.1", port=node.port, timeout=30).answer
            asked = stream.asked
            wait_until(lambda: stream.asked > asked + 10_000, "asking the new process", timeout_s=120)
        finally:
            stream.end()
        assert stream.wrong == []
        assert worker_pids(node) == before
        assert (node.folder / "ns1.pid").read_text() != old_pid
    finally:
        run_cluster_command("down")


@pytest.mark.safety
def test_version_with_another_rule_leaves_the_node_running(node: Process) -> None:
    def run_next_version(*arguments: str, patch_code: str = "pass") -> subprocess.CompletedProcess[str]:
        script = f"import node.util.version as v; v.version = lambda: '9.0'; {patch_code}; {RUN_MAIN}"
        command = [sys.executable, "-c", script, *arguments]
        environ = os.environ | {"PYTHONPATH": str(Path(__file__).parents[3])}
        return subprocess.run(
            [*command, "-c", "cluster.toml"],
            capture_output=True,
            text=True,
            cwd=node.folder,
            env=environ,
            timeout=60,
            check=False,
        )

    wait_until(lambda: is_answered(node), "the zone exists", timeout_s=30)
    wait_until(lambda: list(node.folder.rglob("checkpoint")), "a checkpoint", timeout_s=30)
    assert "it agrees with version" in run_next_version("upgrade", "check").stdout
    refused = run_next_version("upgrade", "check", patch_code=REFUSE_SEED)
    assert refused.returncode == 3, refused.stderr
    assert "differently" in refused.stderr, refused.stderr
    assert node.process is not None
    assert node.process.poll() is None
    node.process.terminate()
    assert node.process.wait(20) == 0
    assert "differently" in run_next_version("run", patch_code=REFUSE_SEED).stderr
    node.process = start_successor(node)


def test_successor_of_a_killed_node_adopts_the_udp_workers(node: Process) -> None:
    before = worker_pids(node)
    stream = QueryStream(node.port)
    try:
        wait_until(lambda: stream.asked > 2_000, "asking", timeout_s=60)
        assert node.process is not None
        node.process.kill()
        node.process.wait()
        wait_until(lambda: stream.asked > 10_000, "asking without the node", timeout_s=60)
        node.process = start_successor(node)
        url = f"http://127.0.0.1:{node.api}/v1/zones/example.org/rrsets/new.example.org/A"
        wait_until(
            lambda: requests.put(url, json={"rdatas": ["192.0.2.99"], "ttl": 5}, timeout=10).ok, "written"
        )
        asked = dns.message.make_query("new.example.org.", "A")

        def is_new() -> bool:
            return "192.0.2.99" in str(dns.query.udp(asked, "127.0.0.1", port=node.port, timeout=30).answer)

        wait_until(is_new, "the change shows", timeout_s=30)
    finally:
        stream.end()
    assert stream.wrong == []
    assert worker_pids(node) == before


def test_udp_workers_answer_while_the_main_process_is_stopped(node: Process) -> None:
    before = worker_pids(node)
    assert node.process is not None
    stream = QueryStream(node.port)
    try:
        os.kill(node.process.pid, signal.SIGSTOP)
        began = time.monotonic()
        at = stream.asked
        wait_until(lambda: stream.asked > at + 5_000, "answers of a stopped node", timeout_s=60)
        long_stop_s = 17  # well beyond the time after which the supervisor replaces a silent worker
        wait_until(lambda: time.monotonic() > began + long_stop_s, "a long stop", timeout_s=20)
    finally:
        os.kill(node.process.pid, signal.SIGCONT)
        stream.end()
    assert stream.wrong == []
    wait_until(lambda: response_counters(node)["udp_workers"] == 2, "the node goes on", timeout_s=30)
    assert worker_pids(node) == before


def test_killed_udp_worker_is_replaced(node: Process) -> None:
    first = worker_pids(node)[0]
    os.kill(first, signal.SIGKILL)
    # A query that the worker has already read dies with it. Later ones must wait in its socket.
    wait_until(lambda: not start_ticks(first), "the worker has ended", every_s=0.001)
    stream = QueryStream(node.port)
    try:
        wait_until(lambda: first not in worker_pids(node), "replaced")
        at = stream.asked
        wait_until(lambda: stream.asked > at + 2_000, "asking on", timeout_s=60)
    finally:
        stream.end()
    assert stream.wrong == []
    assert response_counters(node)["rcodes"]["NXDOMAIN"] > 0


@pytest.mark.safety
def test_sigusr1_keeps_the_udp_workers_running(node: Process) -> None:
    before = worker_pids(node)
    stream = QueryStream(node.port)
    try:
        assert node.process is not None
        node.process.send_signal(signal.SIGUSR1)
        assert node.process.wait(20) == 0
        at = stream.asked
        wait_until(lambda: stream.asked > at + 1_000, "asking without the node", timeout_s=60)
        node.process = start_successor(node)
        assert worker_pids(node) == before
    finally:
        stream.end()
    assert stream.wrong == []
    node.process.terminate()
    assert node.process.wait(20) == 0
    wait_until(lambda: not any(Path(f"/proc/{pid}").exists() for pid in before), "all have ended")
