"""``qdns cluster`` with stub processes instead of nodes."""

import dataclasses
import errno
import fcntl
import json
import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import pytest

from node.cli.errors import ExitCode
from node.cli.machine import local_cluster
from node.cli.machine import local_cluster as processes
from node.cli.machine.local_cluster import LocalCluster
from node.config.reader import _find_local_secret, load
from node.dns.worker.process import start_ticks
from tests.support.cli.results import Qdns
from tests.support.gvisor import skip_under_gvisor
from tests.support.ports import free_ports
from tests.support.sleeps import replace_sleep

STUB = (sys.executable, str(Path(__file__).parent / "stub_node.py"))
DEADLINE_S = 60.0


def wait_until(holds: Callable[[], object], what: str) -> None:
    deadline_s = time.monotonic() + DEADLINE_S
    while not holds():
        assert time.monotonic() < deadline_s, f"not within {DEADLINE_S} s: {what}"
        time.sleep(0.02)


@pytest.fixture(name="folder")
def fixture_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A directory with a cluster.toml of two stub nodes on free ports."""
    ports = free_ports(4)
    text = '[raft]\ndata_dir = "data/{node}"\n[dns]\nlisten = []\n'
    for number in (1, 2):
        raft, api = ports[2 * number - 2 : 2 * number]
        text += f'[[nodes]]\nname = "ns{number}"\nraft = "127.0.0.1:{raft}"\napi = "http://127.0.0.1:{api}"\n'
    (tmp_path / "cluster.toml").write_text(text)
    monkeypatch.setattr(local_cluster, "NODE_COMMAND", STUB)
    return tmp_path


@pytest.fixture(name="cluster", autouse=True)
def fixture_cluster(folder: Path) -> Iterator[LocalCluster]:
    """Stops all nodes after the test."""
    found = local_cluster.load(folder / "cluster.toml", os.environ, STUB)
    yield found
    processes.stop_all([member.program for member in found.members], 0.5)


def pids(cluster: LocalCluster) -> list[int | None]:
    return [member.program.pid() for member in cluster.members]


def test_up_status_kill_restart_down(qdns: Qdns, cluster: LocalCluster) -> None:
    up = qdns("cluster", "up", "--detach")
    assert up.code == 0
    assert up.err == ""
    assert "leader ns1 after " in up.out
    assert cluster.members[0].api in up.out
    assert None not in pids(cluster)

    before = pids(cluster)
    assert qdns("cluster", "up", "--detach").code == 0
    assert pids(cluster) == before

    assert qdns("cluster", "kill", "ns2").code == 0
    assert pids(cluster)[1] is None
    assert qdns("cluster", "up", "--detach").code == 0
    assert pids(cluster)[0] == before[0]
    assert pids(cluster)[1] not in (None, before[1])

    assert qdns("cluster", "kill", "ns2").code == 0
    status = qdns("cluster", "status", "--no-headers")  # the stubs have no status
    assert status.code == 4
    assert [line.split()[:4] for line in status.out.splitlines()] == [
        ["ns1", "●", "running", str(before[0])],
        ["ns2", "✕", "stopped", "-"],
    ]
    assert str(cluster.members[1].program.log_path) in status.out
    assert qdns("cluster", "kill", "ns2").code == 6

    back = qdns("cluster", "restart", "ns2")
    assert back.code == 0
    assert back.out.startswith("ns2 is ready after ")
    down = qdns("cluster", "down")
    assert down.code == 0
    assert down.out == "stopped ns1, ns2\n"
    assert pids(cluster) == [None, None]
    assert qdns("cluster", "down").out == "no node was running in the background; a `qdns run` is not stopped\n"


@pytest.mark.parametrize("has_zone", [False, True])
def test_up_names_plan_if_stored_data_replaces_zones_of_the_file(
    qdns: Qdns, folder: Path, monkeypatch: pytest.MonkeyPatch, has_zone: bool
) -> None:
    monkeypatch.setattr("node.config.nodes.is_data_of", lambda name, _: name == "ns2")
    path = folder / "cluster.toml"
    if has_zone:
        path.write_text(path.read_text() + '[[zones]]\nname = "a.test"\nnameservers = ["ns.example.net"]\n')
    result = qdns("cluster", "up", "--detach", "-c", "cluster.toml")
    assert result.code == 0
    assert ("qdns -c cluster.toml plan" in result.out) is has_zone


def test_up_creates_one_secret_that_each_node_finds(qdns: Qdns, folder: Path) -> None:
    path = folder / "cluster.toml"
    written = path.read_text()
    secrets = set()
    for _ in range(2):
        assert qdns("cluster", "up", "--detach").code == 0
        secrets |= {load(path, {}, node).encryption.secret[0].read() for node in ("ns1", "ns2")}
    assert secrets == {(folder / "data/encryption-secret").read_bytes().strip()}
    assert path.read_text() == written


@pytest.mark.parametrize("table", ['[encryption]\nsecret = "env:SECRET"\n', '[cluster]\nnode = "ns1"\n'])
def test_up_creates_no_secret_if_one_is_named_or_nodes_may_be_elsewhere(
    qdns: Qdns, folder: Path, table: str
) -> None:
    path = folder / "cluster.toml"
    path.write_text(path.read_text() + table)
    assert qdns("cluster", "up", "--detach").code == 0
    assert not (folder / "data/encryption-secret").exists()


def test_secret_of_another_user_is_not_taken(qdns: Qdns, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    assert qdns("cluster", "up", "--detach").code == 0
    monkeypatch.setattr(os, "geteuid", lambda: 54321)
    assert not load(folder / "cluster.toml", {}, "ns1").encryption.secret


def test_secret_of_a_trial_is_not_taken_by_a_cluster_on_several_machines(qdns: Qdns, folder: Path) -> None:
    assert qdns("cluster", "up", "--detach").code == 0
    path = folder / "cluster.toml"
    nodes = load(path, {}, "ns1").nodes
    assert _find_local_secret(folder / "data/ns1", nodes)
    assert not _find_local_secret(folder / "data/ns1", [*nodes, replace(nodes[0], raft="192.0.2.77:7300")])


def test_new_secret_is_for_all_nodes_and_is_announced_beside_existing_data(qdns: Qdns, folder: Path) -> None:
    secret = folder / "data/encryption-secret"
    assert qdns("cluster", "up", "--detach").err == ""
    secret.unlink()
    (folder / "data/ns1").mkdir(exist_ok=True)
    qdns("cluster", "kill", "ns2")
    assert "qdns cluster down and up create one" in qdns("cluster", "up", "--detach").err
    assert not secret.exists()

    qdns("cluster", "down")
    assert "encrypted with another secret" in qdns("cluster", "up", "--detach").err
    assert secret.exists()


def test_status_of_another_cluster_lists_no_local_processes(qdns: Qdns, cluster: LocalCluster) -> None:
    assert qdns("cluster", "up", "--detach").code == 0
    result = qdns("cluster", "status", "--api", "http://127.0.0.1:1")
    assert result.code == 4
    assert cluster.members[0].name not in result.out


def test_demo_is_not_added_to_a_cluster_on_several_machines(
    qdns: Qdns, cluster: LocalCluster, folder: Path
) -> None:
    path = folder / "cluster.toml"
    path.write_text(path.read_text() + '[cluster]\nnode = "ns1"\n')
    result = qdns("cluster", "up", "--detach", "--with-demo")
    assert result.code == 2
    assert "all nodes on this machine" in result.err
    assert pids(cluster) == [None, None]


def test_leader_is_left_out_without_token(qdns: Qdns, folder: Path) -> None:
    (folder / "needs-token").touch()
    for result in (qdns("cluster", "up", "--detach"), qdns("cluster", "restart", "ns2")):
        assert result.code == 0
        assert " ready after " in result.out
        assert " leader " not in result.out


def test_port_in_use(qdns: Qdns, cluster: LocalCluster) -> None:
    address = cluster.members[1].listens[0][1]
    with socket.create_server(("127.0.0.1", int(address.rpartition(":")[2]))):
        result = qdns("cluster", "up", "--detach")
    assert result.code == 7
    assert f"  ns2  tcp {address}  in use by another program\n" in result.err
    assert "hint: remove the unavailable addresses from [dns] listen" in result.err
    assert pids(cluster) == [None, None]


@pytest.mark.usefixtures("cluster")
def test_denied_port_gets_no_hint_about_addresses(qdns: Qdns, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(socket.socket, "bind", Mock(side_effect=OSError(errno.EACCES, "Permission denied")))
    result = qdns("cluster", "up", "--detach")
    assert result.code == 7
    assert "ports below 1024 need root" in result.err
    assert "hint:" not in result.err


def test_all_nodes_stop_if_one_fails_to_start(qdns: Qdns, cluster: LocalCluster, folder: Path) -> None:
    (folder / "ns2.refuses").touch()
    result = qdns("cluster", "up", "--detach")
    assert result.code == 4
    assert "error: ns2 stopped right after starting\n" in result.err
    assert "node.start_failed detail='the journal is damaged'" in result.err
    assert pids(cluster) == [None, None]


def test_up_does_not_stop_running_nodes_after_error(qdns: Qdns, cluster: LocalCluster, folder: Path) -> None:
    assert qdns("cluster", "up", "--detach").code == 0
    first = pids(cluster)[0]
    assert qdns("cluster", "kill", "ns2").code == 0
    (folder / "ns2.refuses").touch()
    assert qdns("cluster", "up", "--detach").code == 4
    assert pids(cluster) == [first, None]


def test_ports_are_free_after_stop(tmp_path: Path) -> None:
    """A killed process frees its memory first, then its ports."""
    port = free_ports(1)[0]
    code = f"""import socket, time
listener = socket.create_server(("127.0.0.1", {port}))
memory = bytearray(2**28)
print("ready", flush=True)
time.sleep(60)"""
    program = local_cluster.NodeProcess("a", (sys.executable, "-c", code), tmp_path / "pid", tmp_path / "log")
    program.start(tmp_path, os.environ)
    wait_until(lambda: program.log_tail(1), "the program listens")
    program.send(signal.SIGKILL)
    processes.stop_all([program], 10)
    socket.create_server(("127.0.0.1", port)).close()


@skip_under_gvisor("does not show in /proc that a process outlives its main thread")
def test_process_runs_until_its_last_thread_has_ended(tmp_path: Path) -> None:
    """After SIGKILL, the main thread may be a zombie while another thread still has the sockets."""
    code = """import ctypes, threading, time
threading.Thread(target=time.sleep, args=(600,)).start()
ctypes.CDLL(None).pthread_exit(None)"""
    program = local_cluster.NodeProcess("a", (sys.executable, "-c", code), tmp_path / "pid", tmp_path / "log")
    with program.start(tmp_path, os.environ) as process:
        try:
            wait_until(lambda: not start_ticks(process.pid), "the main thread is a zombie")
            assert program.pid() == process.pid
            assert replace(program, words=("another", "program")).pid() is None
        finally:
            process.kill()
        wait_until(lambda: program.pid() is None, "the process has ended")


@pytest.mark.parametrize(("command", "expected"), [("", 7), ("another\0program\0", None)])
def test_exiting_thread_of_another_program_is_no_node(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, command: str, expected: int | None
) -> None:
    """A thread that exits has no command line. The process ID in a stale file may belong to any program."""
    monkeypatch.setattr(local_cluster, "PROC", tmp_path)
    for thread_id, thread_command in ((7, command), (8, "")):
        thread = tmp_path / f"7/task/{thread_id}"
        thread.mkdir(parents=True)
        (thread / "cmdline").write_text(thread_command)
        flags = 0 if thread_command else local_cluster._PF_EXITING
        (thread / "stat").write_text(f"{thread_id} (program) R 1 7 7 0 -1 {flags} 0")
    (tmp_path / "pid").write_text("7")
    assert local_cluster.NodeProcess("a", ("qdns", "run"), tmp_path / "pid", tmp_path / "log").pid() == expected


def test_process_is_found_behind_an_interpreter(tmp_path: Path) -> None:
    """The kernel changes the command of a script as it does that of an emulated program."""
    script = tmp_path / "script"
    script.write_text("#!/bin/sh\nkill -STOP $$\n")
    script.chmod(0o755)
    program = local_cluster.NodeProcess("a", (str(script), "run"), tmp_path / "pid", tmp_path / "log")
    with program.start(tmp_path, {}) as process:
        try:
            assert process.pid == program.pid()
        finally:
            process.kill()


def test_nodes_of_another_virtual_environment_are_found(
    qdns: Qdns, cluster: LocalCluster, folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert qdns("cluster", "up", "--detach").code == 0
    old_pid = pids(cluster)[0]
    (folder / "venv").symlink_to(sys.prefix)
    other_python = folder / "venv/bin" / Path(sys.executable).name
    monkeypatch.setattr(local_cluster, "NODE_COMMAND", (str(other_python), *STUB[1:]))

    assert qdns("cluster", "restart", "ns1").code == 0
    assert pids(cluster)[0] not in (None, old_pid)
    assert qdns("cluster", "down").out == "stopped ns1, ns2\n"


def test_stale_pid_file(qdns: Qdns, cluster: LocalCluster) -> None:
    cluster.directory.mkdir(parents=True)
    with subprocess.Popen([sys.executable, "-c", "input()"], stdin=subprocess.PIPE) as other_process:
        cluster.members[0].program.pid_path.write_text(f"{other_process.pid}\n")
        assert (
            qdns("cluster", "down").out
            == "no node was running in the background; a `qdns run` is not stopped\n"
        )
        assert other_process.poll() is None
        assert qdns("cluster", "up", "--detach").code == 0
        assert other_process.pid != cluster.members[0].program.pid()
        assert other_process.stdin is not None
        other_process.stdin.close()


def test_node_that_ignores_sigterm_is_killed(
    qdns: Qdns, cluster: LocalCluster, folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(local_cluster, "STOP_TIMEOUT_S", 0.3)
    (folder / "ns1.deaf").touch()
    assert qdns("cluster", "up", "--detach").code == 0
    assert qdns("cluster", "down").out == "stopped ns1, ns2\n"
    assert pids(cluster) == [None, None]


def start_in_foreground(folder: Path, output: int, *wrapper: str) -> "subprocess.Popen[str]":
    script = (
        "import sys; from node.cli import main; from node.cli.machine import local_cluster;"
        f"local_cluster.NODE_COMMAND = {STUB!r}; sys.exit(main.main(['cluster', 'up']))"
    )
    environ = {key: value for key, value in os.environ.items() if key != "PYTHONUNBUFFERED"}
    return subprocess.Popen(
        [*wrapper, sys.executable, "-c", script],
        cwd=folder,
        env=environ | {"PYTHONPATH": str(Path(__file__).parents[4])},
        stdin=output,
        stdout=output,
        text=True,
    )


@pytest.mark.parametrize(("which", "code"), [(signal.SIGINT, 130), (signal.SIGTERM, 0), (signal.SIGHUP, 0)])
def test_signal_stops_all_nodes_in_foreground(
    which: signal.Signals, code: int, cluster: LocalCluster, folder: Path
) -> None:
    with start_in_foreground(folder, subprocess.PIPE) as foreground:
        try:
            assert foreground.stdout is not None
            lines = iter(foreground.stdout.readline, "")
            assert any("Ctrl-C stops everything" in line for line in lines)
            first = cluster.members[0].program.pid()
            assert first is not None
            os.kill(first, signal.SIGKILL)
            assert next(lines) == "  ns1 was stopped by SIGKILL\n"
            with cluster.locked():
                cluster.start([cluster.members[0]])
            assert next(lines) == "  ns1 is running again\n"
            foreground.send_signal(which)
            assert foreground.wait(DEADLINE_S) == code
        finally:
            foreground.kill()
    assert pids(cluster) == [None, None]


@skip_under_gvisor("sends no SIGHUP when a terminal closes")
def test_closing_the_terminal_stops_all_nodes(cluster: LocalCluster, folder: Path) -> None:
    window, terminal = os.openpty()
    # The kernel sends SIGHUP only to a process that has this terminal as its controlling one.
    with start_in_foreground(folder, terminal, "setsid", "--ctty") as foreground:
        try:
            os.close(terminal)
            with os.fdopen(window) as screen:
                assert any("Ctrl-C stops everything" in line for line in screen)
                assert None not in pids(cluster)
            code = foreground.wait(DEADLINE_S)
        finally:
            foreground.kill()
    assert pids(cluster) == [None, None]
    assert code == 0


def test_ctrl_c_stops_all_nodes_if_it_has_also_ended_the_reader(cluster: LocalCluster, folder: Path) -> None:
    """This happens in ``qdns cluster up | tee log``."""
    with start_in_foreground(folder, subprocess.PIPE) as foreground:
        try:
            assert foreground.stdout is not None
            assert any("Ctrl-C stops everything" in line for line in foreground.stdout)
            foreground.stdout.close()
            foreground.send_signal(signal.SIGINT)
            foreground.wait(DEADLINE_S)
        finally:
            foreground.kill()
    assert pids(cluster) == [None, None]


def test_concurrent_commands(qdns: Qdns, cluster: LocalCluster) -> None:
    cluster.directory.mkdir(parents=True)
    with (cluster.directory / "lock").open("a") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        result = qdns("cluster", "down")
    assert result.code == 7
    assert "another command is starting" in result.err


def test_logs(qdns: Qdns, cluster: LocalCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    assert qdns("cluster", "up", "--detach").code == 0
    wait_until(lambda: all(member.program.log_tail(1) for member in cluster.members), "both logged")
    expected = "ns1  node.started node=ns1\nns2  node.started node=ns2\n"
    assert qdns("cluster", "logs").out == expected
    assert qdns("cluster", "logs", "ns2").out == "ns2  node.started node=ns2\n"

    chunks = iter([b"half ", b"a line\n", None])

    def grow(_: float) -> None:
        text = next(chunks)
        if text is None:
            raise KeyboardInterrupt
        with cluster.members[0].program.log_path.open("ab") as log:
            log.write(text)

    with monkeypatch.context() as patch:
        replace_sleep(patch, grow)
        result = qdns("cluster", "logs", "ns1", "-n", "0", "--follow")
    assert result.code == 130
    assert result.out == "ns1  half a line\n"


def test_unknown_node(qdns: Qdns) -> None:
    result = qdns("cluster", "kill", "ns9")
    assert result.code == 6
    assert result.err == (
        'error: no node "ns9" on this machine\n'
        "hint: name one of: ns1, ns2; or run the command on the machine of that node\n"
    )


def test_missing_configuration(
    qdns: Qdns, monkeypatch: pytest.MonkeyPatch, tmp_path_factory: pytest.TempPathFactory
) -> None:
    monkeypatch.chdir(tmp_path_factory.mktemp("empty"))
    result = qdns("cluster", "up")
    assert result.code == 3
    assert "hint: qdns cluster up -c FILE" in result.err


def test_timeout_of_wait_ready(cluster: LocalCluster) -> None:
    member = cluster.members[0]
    program = processes.NodeProcess("ns1", ("sleep", "60"), member.program.pid_path, member.program.log_path)
    program.start(Path(), os.environ)
    member_ = dataclasses.replace(member, program=program)
    with pytest.raises(local_cluster.Failure, match=r"not ready after 0\.2 seconds: ns1"):
        cluster.wait_ready([member_], timeout_s=0.2)
    processes.stop_all([program], 5.0)


@pytest.mark.parametrize(("options", "expected"), [((), None), (("-c", "cluster.toml"), "qdns_a_b")])
def test_only_a_named_file_gets_the_token(
    qdns: Qdns, monkeypatch: pytest.MonkeyPatch, options: tuple[str, ...], expected: str | None
) -> None:
    get = Mock(wraps=local_cluster._get)
    monkeypatch.setattr(local_cluster, "_get", get)
    monkeypatch.setenv("QDNS_TOKEN", "qdns_a_b")
    assert qdns("cluster", "up", "--detach", *options).code == 0
    assert {call.args[1] for call in get.call_args_list} == {expected}


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can act as another user")
@pytest.mark.parametrize(("user", "ending"), [(0, signal.SIGTERM), (12345, signal.SIGKILL)])
def test_root_kills_only_workers_of_the_user_who_listed_them(
    qdns: Qdns, cluster: LocalCluster, user: int, ending: signal.Signals
) -> None:
    state = cluster.members[0].data_dir / "udp_workers/workers.json"
    state.parent.mkdir(parents=True)
    state.with_name("lock").touch()
    with subprocess.Popen(["/bin/cat"], stdin=subprocess.PIPE, user=user) as process:
        state.write_text(json.dumps({"udp_workers": [{"pid": process.pid, "born": start_ticks(process.pid)}]}))
        os.chown(state, 12345, -1)
        assert qdns("cluster", "down").code == 0
        process.terminate()
        assert process.wait() == (-ending)


def test_lock_is_not_created_through_a_link(qdns: Qdns, cluster: LocalCluster, folder: Path) -> None:
    cluster.directory.mkdir(parents=True)
    (cluster.directory / "lock").symlink_to(folder / "nologin")
    result = qdns("cluster", "down")
    assert not (folder / "nologin").exists()
    assert result.code != 0
    assert f"cannot open {cluster.directory / 'lock'}" in result.err


def test_log_is_not_written_through_a_link(qdns: Qdns, cluster: LocalCluster, folder: Path) -> None:
    log = cluster.members[0].program.log_path
    log.parent.mkdir(parents=True)
    log.symlink_to(folder / "nologin")
    result = qdns("cluster", "up", "--detach")
    assert not (folder / "nologin").exists()
    assert "symbolic link" in result.err
    assert "internal error" not in result.err


@pytest.mark.parametrize("name", ["ns1.pid", "ns1/udp_workers/lock", "ns1/udp_workers/workers.json"])
def test_named_pipe_does_not_block_down(qdns: Qdns, cluster: LocalCluster, name: str) -> None:
    (cluster.directory / "ns1/udp_workers").mkdir(parents=True)
    os.mkfifo(cluster.directory / name)
    (cluster.directory / "ns1/udp_workers/lock").touch()
    assert qdns("cluster", "down").code == 0


@pytest.mark.parametrize("name", ["lock", "ns1.log"])
def test_named_pipe_is_not_written_to(qdns: Qdns, cluster: LocalCluster, name: str) -> None:
    cluster.directory.mkdir(parents=True)
    os.mkfifo(cluster.directory / name)
    assert f"{name}: it is not a regular file" in qdns("cluster", "up", "--detach").err


@pytest.mark.parametrize("text", ["[" * 100_000, '{"udp_workers": [{"pid": 1e999}]}'], ids=["deep", "infinite"])
def test_hostile_list_of_workers_does_not_stop_down(qdns: Qdns, cluster: LocalCluster, text: str) -> None:
    folder = cluster.directory / "ns1/udp_workers"
    folder.mkdir(parents=True)
    (folder / "lock").touch()
    (folder / "workers.json").write_text(text)
    assert qdns("cluster", "down").code == 0


@pytest.mark.parametrize(
    ("command", "hint"),
    [
        ("up --detach", "systemctl start quorumdns"),
        ("restart ns1", "systemctl restart quorumdns"),
        ("kill ns1", "systemctl kill"),
    ],
)
def test_systemd_service_is_left_to_systemctl(
    qdns: Qdns, cluster: LocalCluster, monkeypatch: pytest.MonkeyPatch, command: str, hint: str
) -> None:
    monkeypatch.setattr(local_cluster, "is_run_by_systemd", lambda _: True)
    result = qdns("cluster", *command.split())
    assert result.code == ExitCode.CONFLICT
    assert hint in result.err
    assert not cluster.directory.exists()


def test_down_stops_nodes_that_were_started_before_systemd_took_over(
    qdns: Qdns, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert qdns("cluster", "up", "--detach").code == 0
    monkeypatch.setattr(local_cluster, "is_run_by_systemd", lambda _: True)
    down = qdns("cluster", "down")
    assert down.out == "stopped ns1, ns2\n"
    assert "systemctl stop quorumdns" in down.err
    assert "cluster up" not in qdns("cluster", "status").err
