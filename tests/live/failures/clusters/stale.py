"""Nodes that run and half work, so that they could give old answers unnoticed."""

import contextlib
import signal
import socket
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
import requests

from raft.consensus.member_tracker import REMOVED_S
from raft.errors import EXIT_TRY_AGAIN
from tests.live.failures.incident import ADDRESS, PATIENCE_S, Incident, wait_for
from tests.live.failures.scenario import Steps, scenario
from tests.live.receivers import read_inbox
from tests.support.netns import Lab

_HANGS_AT_SIGUSR2 = """
import os, runpy, signal, time

def hang(*_):
    print("the main loop hangs now", flush=True)
    time.sleep(3600)

signal.signal(signal.SIGUSR2, hang)
os.environ.update(NOTIFY_SOCKET={notify_socket!r}, WATCHDOG_USEC="3000000")
runpy.run_module("node", run_name="__main__")
"""


@contextlib.contextmanager
def _small_mtu(lab: Lab, node: int, mtu: int) -> Iterator[None]:
    """Let the router drop the large packets to a node, without an ICMP error."""

    def run_nft(rules: str) -> None:
        subprocess.run(["ip", "netns", "exec", lab.router, "nft", rules], check=True)

    run_nft("add table ip mtu; add chain ip mtu path { type filter hook forward priority 0; }")
    run_nft(f"add rule ip mtu path ip daddr {Lab.address(node)} meta length > {mtu} drop")
    try:
        yield
    finally:
        run_nft("delete table ip mtu")


@scenario("a tunnel drops even packets of 1,280 bytes")
def large_packets_dropped(incident: Incident) -> None:
    incident.write("before-tunnel")
    leader, (stuck, other) = incident.cluster.leader_and_others()
    rdatas = [f'"{number:0250}"' for number in range(20)]
    with _small_mtu(incident.nodes.lab, stuck, 1280):  # this one does no harm
        incident.put(leader, "/v1/zones/example.org/rrsets/passes.example.org/TXT", {"rdatas": rdatas})
        incident.write("through-tunnel", leader, stuck)
    with _small_mtu(incident.nodes.lab, stuck, 1200):
        incident.put(leader, "/v1/zones/example.org/rrsets/large.example.org/TXT", {"rdatas": rdatas})
        incident.write("behind-tunnel", leader, other)
        incident.expect_answer("before-tunnel", "SERVFAIL", stuck)
        incident.confirm(f"ns{stuck}", by=other)
        assert "MTU" in incident.nodes.api("GET", stuck, "/v1/status", timeout_s=60).json()["behind"]
    incident.expect_answer("behind-tunnel", ADDRESS)
    alerts = read_inbox(incident.folder / "team")
    subjects = " ".join(body["subject"] for body in alerts if body["data"].get("code") != "node_refused")
    assert f"ns{leader}" not in subjects
    assert f"ns{other}" not in subjects


def _has_watchdog_message(systemd: socket.socket) -> bool:
    """Read all messages that have arrived."""
    messages = []
    with contextlib.suppress(BlockingIOError):
        while True:
            messages.append(systemd.recv(4096, socket.MSG_DONTWAIT))
    return b"WATCHDOG=1" in messages


@contextlib.contextmanager
def _systemd_socket(path: Path) -> Iterator[socket.socket]:
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(str(path))
        yield systemd


def _answers_from_table(incident: Incident, node: int, label: str) -> bool:
    """Return whether the UDP workers answer a query without the main process."""

    def count_forwarded() -> list[str]:
        metrics = incident.nodes.api("GET", node, "/metrics").text
        return [line for line in metrics.splitlines() if line.startswith("qdns_dns_worker_forwarded_total")]

    before = count_forwarded()
    assert before
    return bool(incident.answer(node, label)) and count_forwarded() == before


@scenario("the main loop hangs, while replication goes on")
def main_loop_hangs(incident: Incident) -> None:
    """The watchdog of systemd and a liveness probe notice it, too."""
    nodes = incident.nodes
    notify_socket = incident.folder / "notify"
    incident.terminate(3)
    with _systemd_socket(notify_socket) as systemd:
        nodes.start(3, program=("-c", _HANGS_AT_SIGUSR2.format(notify_socket=str(notify_socket))))
        nodes.wait_ready(3)
        incident.write("before-hang")
        wait_for(lambda: _has_watchdog_message(systemd), "it serves the watchdog")
        # Just after a start, the workers have no table, and would wait for the main loop instead of giving old answers.
        wait_for(lambda: _answers_from_table(incident, 3, "during-hang"), "its workers have a table")

        nodes.signal(3, signal.SIGUSR2)
        wait_for(lambda: "the main loop hangs now" in nodes.log(3), "it hangs")
        incident.write("during-hang", 1, 2)
        assert incident.answer(3, "during-hang") == "NXDOMAIN"
        with pytest.raises(requests.Timeout):
            nodes.api("GET", 3, "/healthz", timeout_s=2)
        _has_watchdog_message(systemd)
        assert nodes.wait_ended(3, PATIENCE_S) == EXIT_TRY_AGAIN
        assert not _has_watchdog_message(systemd)

    assert "hang:" in incident.cluster.last_line(3, "node.hung")
    incident.expect_answer("before-hang", "SERVFAIL", 3)
    incident.confirm("ns3", by=1)
    nodes.start(3)
    incident.expect_answer("during-hang", ADDRESS, 3)


@scenario("a node was removed while it was off, and starts again")
def removed_node_returns(incident: Incident) -> None:
    incident.write("before-removal")
    incident.terminate(3)
    incident.qdns("node", "delete", "ns3", "--yes", by=1)
    # For a moment, the leader would still tell the node, which would then stop itself.
    forgotten_at_s = time.monotonic() + 2 * REMOVED_S
    wait_for(lambda: time.monotonic() > forgotten_at_s, "the leader has forgotten ns3")
    incident.nodes.start(3)
    incident.confirm("ns3", by=3)
    incident.expect_answer("before-removal", "SERVFAIL", 3)
    status = incident.nodes.api("GET", 3, "/v1/status", timeout_s=60).json()
    assert [problem["code"] for problem in status["problems"]] == ["node_removed"]
    assert [row["state"] for row in status["nodes"]] == ["ready", "ready", "behind"]
    incident.write("after-removal", 1, 2)


STEPS: Steps = [[large_packets_dropped], [main_loop_hangs], [removed_node_returns]]
