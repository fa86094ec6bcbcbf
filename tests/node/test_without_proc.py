"""Where the kernel shows no ``/proc`` (other systems, strict containers) all goes on that can."""

import os
import socket
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from node.cli.errors import Failure
from node.cli.machine import local_cluster
from node.dns.worker import ipc, process, udp_workers
from tests.support.netns import namespace_problem
from tests.support.nodes import ask
from tests.support.process import Process
from tests.support.wait import wait_until

ROOT = Path(__file__).parents[2]


@pytest.fixture(name="nothing", autouse=True)
def _nothing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Let every reader of ``/proc`` look into an empty directory."""
    empty = tmp_path / "empty"
    empty.mkdir()
    for module in (local_cluster, ipc):
        monkeypatch.setattr(module, "PROC", empty)


def test_no_answerers_that_could_not_be_told_apart(monkeypatch: pytest.MonkeyPatch) -> None:
    """Without start times of processes there are none beside the node: it answers by itself."""
    assert process.start_ticks(os.getpid()) == ""
    assert not udp_workers.is_supported()
    monkeypatch.undo()
    assert sys.platform != "linux" or process.start_ticks(os.getpid())


def test_the_socket_where_they_meet() -> None:
    """It is at its own path, and works."""
    with tempfile.TemporaryDirectory(dir="/tmp") as folder:
        directory = ipc.Directory(Path(folder))
        assert directory.socket_path == f"{folder}/{ipc.SOCKET_NAME}"
        with (
            socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as listener,
            socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as link,
        ):
            listener.bind(directory.socket_path)
            listener.listen(1)
            link.connect(directory.socket_path)
        directory.close()


def test_nodes_are_not_started_in_the_background(tmp_path: Path) -> None:
    """They could not be found again, and so not be stopped."""
    with pytest.raises(Failure, match="needs /proc"), local_cluster.LocalCluster([], tmp_path, {}).locked():
        pass


@pytest.mark.live
@pytest.mark.skipif(namespace_problem() is not None, reason=f"{namespace_problem()}")
def test_a_node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A whole node, under a ``/proc`` that is empty, answers and takes changes."""
    hidden = ["unshare", "--mount", "sh", "-c", 'mount -t tmpfs none /proc && exec "$@"', "-"]
    start = subprocess.Popen

    def hiding(words: list[str], **options: object) -> "subprocess.Popen[bytes]":
        return start([*hidden, *words], **options)  # type: ignore[call-overload, no-any-return]

    monkeypatch.setattr(subprocess, "Popen", hiding)
    with Process(tmp_path, '[dns]\nlisten = ["127.0.0.1:{port}"]\n') as node:
        monkeypatch.undo()
        wait_until(lambda: ask("127.0.0.1", node.port, "ns1.example.org") == {"127.0.0.53"}, "it answers")
        assert node.process is not None
        seen = Path(f"/proc/{node.process.pid}/root/proc")
        assert list(seen.iterdir()) == []
