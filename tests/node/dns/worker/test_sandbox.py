"""A worker that was taken over gets no secrets, changes no table, and cannot harm the main process."""

import asyncio
import json
import os
import re
import socket
import subprocess
import sys
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
import structlog.testing

from node.cli.commands import doctor
from node.dns.rate_limit import ACCOUNTS_BYTES
from node.dns.server.tcp_supervisor import _read_client
from node.dns.table import layout
from node.dns.table.heap import Heap
from node.dns.table.shared_memory import create_memory
from node.dns.worker import ipc, sandbox, seccomp, stats
from node.dns.worker.policy import Policy
from node.dns.worker.process import _PROGRAM, WorkerResources, kill, read_stderr
from node.stats import memory
from node.util.faults import faults
from tests.support.dns.answer_table import packet
from tests.support.dns.tcp_worker import Served, serve
from tests.support.dns.tls import certificate_name, server_context
from tests.support.dns.workers import WWW, MainProcess, expected, free_address, running, until, until_answers
from tests.support.gvisor import skip_under_gvisor
from tests.support.repository import ROOT

pytestmark = pytest.mark.usefixtures("reader")


def try_actions(folder: Path, *arguments: str) -> tuple[dict[str, Any], str]:
    command = [sys.executable, "-m", "tests.node.dns.worker.forbidden_actions", str(folder), *arguments]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    report, last = done.stdout.splitlines()
    return json.loads(report), last


def test_actions_succeed_without_the_sandbox(tmp_path: Path) -> None:
    """Except those that the read-only descriptor prevents."""
    report, last = try_actions(tmp_path, "none")
    assert report["refused"] == ["map the table writable", "mprotect the table", "punch a hole"]
    assert last == "executed"


@pytest.mark.parametrize("kind", ["udp", "tcp"])
@pytest.mark.parametrize("options", [(), ("without-landlock",)])
def test_actions_fail_in_the_sandbox(tmp_path: Path, kind: str, options: tuple[str, ...]) -> None:
    report, last = try_actions(tmp_path, kind, *options)
    assert report["succeeded"] == []
    assert last == "not executed"
    if options:
        assert report["missing"] == {"landlock": "too old"}


def check_process(pid: int) -> None:
    process = Path(f"/proc/{pid}")
    assert {b"", b"LD_LIBRARY_PATH"} >= {
        line.partition(b"=")[0] for line in (process / "environ").read_bytes().split(b"\0")
    }
    status = dict(re.findall(r"(\w+):\s*(.*)\n", (process / "status").read_text()))
    assert status["NoNewPrivs"] == "1"
    assert status["Seccomp"] == "2"
    assert [int(status[key], 16) for key in ("CapInh", "CapPrm", "CapEff", "CapAmb")] == [0] * 4
    assert set(re.findall(r" (\S{4}) .*quorumdns-table", (process / "maps").read_text())) == {"r--s"}


def test_real_workers_are_restricted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("QDNS_SECRET", "secret")

    async def check_udp() -> None:
        main = MainProcess(tmp_path / "run")
        async with running(main, free_address()) as client:
            await until_answers(client, packet(WWW, 1), expected(main, packet(WWW, 1)))
            await until(is_logged)
            check_process(main.workers.slots[0].pid)

    async def check_tcp(served: Served) -> None:
        await served.address()
        await until(is_logged)
        assert served.tcp.process is not None
        check_process(served.tcp.process.pid)

    async def is_logged() -> bool:
        return any("seccomp" in line.get("active", ()) for line in lines)

    with structlog.testing.capture_logs() as lines:
        asyncio.run(check_udp())
        lines.clear()
        serve(tmp_path, check_tcp)


def test_tcp_worker_gets_a_renewed_certificate(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """It cannot watch the files itself."""
    monkeypatch.setattr("node.dns.server.tcp_supervisor._CERTIFICATE_CHECK_S", 0.5)

    async def test(served: Served) -> None:
        await served.address()
        server_context(tmp_path, served.authority, "new.example")

        async def is_renewed() -> bool:
            with suppress(OSError):
                return await certificate_name(served.tls_port, served.authority, "new.example") == "new.example"
            return False

        await until(is_renewed)

    serve(tmp_path, test)


@pytest.mark.parametrize(
    ("message", "times"),
    [(b"Q", 1), (b"Q\0\1\0x", 1), (b"B[", 1), (b"B" + b"[" * 50_000, 1), (b"B{}", 60), (b"R", 60)],
    ids=range(6),
)
def test_worker_with_invalid_message_is_replaced(tmp_path: Path, message: bytes, times: int) -> None:
    """Also one that would fill the log with valid ones."""

    async def scenario() -> None:
        main = MainProcess(tmp_path)
        async with running(main, free_address()) as client:
            await until_answers(client, packet(WWW, 1), expected(main, packet(WWW, 1)))
            slot = main.workers.slots[0]
            pid = slot.pid
            ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
            with ours, theirs:
                ours.setblocking(False)
                for _ in range(times):
                    theirs.send(message)
                main.workers._supervisor._read(slot, ours)
            assert "invalid message" in slot.last_error
            await until_answers(client, packet(WWW, 1), expected(main, packet(WWW, 1)))
            assert slot.pid != pid

    asyncio.run(scenario())


def test_file_is_not_adopted_as_a_table(tmp_path: Path) -> None:
    """The main process would write to it."""
    heap = Heap()
    resources = WorkerResources(Policy(), 1)
    counters = create_memory("counters", stats.BYTES + ACCOUNTS_BYTES)
    capture = create_memory("capture", memory.size_bytes())
    with (tmp_path / "file").open("wb") as file:
        file.truncate(layout.MAPPED_BYTES)
        with pytest.raises(ValueError, match="not the shared memory"):
            resources.take([counters, file.fileno(), heap.reader_fds[1], capture])
    with pytest.raises(PermissionError):
        os.ftruncate(counters, 0)
    resources.take([counters, *map(os.dup, heap.reader_fds), capture])
    resources.close()
    heap.close()


@pytest.mark.parametrize(
    ("fields", "kind"),
    [
        ({"over": "udp", "address": "192.0.2.1"}, socket.SOCK_STREAM),
        ({"over": "tcp", "address": "a name"}, socket.SOCK_STREAM),
        ({"over": "tcp", "address": 1}, socket.SOCK_STREAM),
        ({"over": "tcp", "address": "192.0.2.1"}, socket.SOCK_DGRAM),
    ],
)
def test_invalid_relay_is_refused(fields: dict[str, object], kind: socket.SocketKind) -> None:
    with socket.socket(type=kind) as relay, pytest.raises(ValueError, match=r"client needs|address"):
        _read_client(ipc.QUESTION + json.dumps(fields).encode(), [relay.fileno()])


def test_numbers_for_aarch64() -> None:
    """That machine has the generic numbers of the kernel's headers."""
    header = Path("/usr/include/asm-generic/unistd.h").read_text()
    numbers = dict(re.findall(r"#define __NR(?:3264)?_(\w+)\s+(\d+)", header))
    for name, (_, number) in seccomp.NUMBERS.items():
        assert numbers.get(name.removeprefix("new"), "None") == str(number), name
    for is_udp in (True, False):
        assert seccomp.build_filter(sandbox._permitted_calls(is_udp=is_udp, may_open=True), "aarch64")


def test_unknown_call_looks_like_one_of_an_old_kernel() -> None:
    """A newer C library tries the older call only after ENOSYS. Python's imports expect EPERM of open(2)."""
    program = """if True:
        import errno, os
        from node.dns.worker import sandbox
        sandbox._restrict_files = lambda _: os.close(-1)
        sandbox.enter(None, needs_open=False)
        for call in (os.uname, lambda: open(os.__file__)):
            try:
                call()
            except OSError as error:
                print(errno.errorcode[error.errno])
    """
    output = subprocess.check_output([sys.executable, "-c", program], cwd=ROOT, text=True)
    assert output.split() == ["ENOSYS", "EPERM"]


def test_blocking_relay_does_not_block_the_main_process(tmp_path: Path) -> None:
    """The worker keeps a descriptor of the stream that it passes, and O_NONBLOCK belongs to both."""

    async def test(served: Served) -> None:
        ours, theirs = socket.socketpair()
        with ours, theirs:
            await served.tcp._adopt(theirs.dup(), {"over": "tcp", "address": "192.0.2.1"})
            os.set_blocking(theirs.fileno(), True)
            for option in (socket.SO_RCVTIMEO, socket.SO_SNDTIMEO):
                assert any(theirs.getsockopt(socket.SOL_SOCKET, option, 16))
            with pytest.raises(BlockingIOError):
                os.read(theirs.fileno(), 1)
            os.set_blocking(theirs.fileno(), False)

    serve(tmp_path, test)


@pytest.mark.parametrize(
    "messages",
    [[b"E"], pytest.param([b"P", b""], marks=skip_under_gvisor("does not deliver an empty message")), [b"Q{}"]],
    ids=range(3),
)
def test_tcp_worker_leaves_no_descriptors_behind(tmp_path: Path, messages: list[bytes]) -> None:
    """Each of these messages ends it."""

    async def test(served: Served) -> None:
        link, worker = socket.socketpair(type=socket.SOCK_SEQPACKET)
        ours, passed = socket.socketpair()
        with link, worker, ours:
            link.setblocking(False)
            for message in messages[:-1]:
                worker.send(message)
            with passed:
                socket.send_fds(worker, messages[-1:], [passed.fileno()])
            with suppress(ChildProcessError):
                await served.tcp._read(link)
            assert ours.recv(1, socket.MSG_DONTWAIT) == b""

    serve(tmp_path, test)


def test_endless_stderr_is_read_in_parts() -> None:
    with Path("/dev/zero").open("rb") as endless:
        assert read_stderr(Mock(stderr=Mock(closed=False, fileno=endless.fileno, spec=["closed", "fileno"])))


def test_silent_connections_do_not_keep_other_workers_out(tmp_path: Path) -> None:
    async def scenario() -> None:
        main = MainProcess(tmp_path)
        async with running(main, free_address()) as client:
            await until_answers(client, packet(WWW, 1), expected(main, packet(WWW, 1)))
            registration = main.workers._supervisor._registration
            slot = main.workers.slots[0]
            assert registration is not None
            with ExitStack() as closing:
                for _ in range(200):
                    silent = closing.enter_context(socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET))
                    silent.connect(registration._directory.socket_path)
                    registration._accept()
                kill(slot)
                await until_answers(client, packet(WWW, 1), expected(main, packet(WWW, 1)))

    asyncio.run(scenario())


def test_worker_is_accepted_if_the_kernel_names_the_caller(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Older versions of gVisor do that."""
    monkeypatch.setattr(ipc, "peer_credentials", lambda _: (os.getpid(), os.geteuid()))

    async def scenario() -> None:
        main = MainProcess(tmp_path)
        async with running(main, free_address()) as client:
            await until_answers(client, packet(WWW, 1), expected(main, packet(WWW, 1)))
            assert main.workers.slots[0].link is not None

    asyncio.run(scenario())


def test_process_cannot_claim_the_id_of_a_worker(tmp_path: Path) -> None:
    async def scenario() -> None:
        main = MainProcess(tmp_path)
        async with running(main, free_address()) as client:
            await until_answers(client, packet(WWW, 1), expected(main, packet(WWW, 1)))
            supervisor = main.workers._supervisor
            slot = supervisor.slots[0]
            supervisor._unlink(slot)
            hello = {
                "version": ipc.version(),
                "number": slot.number,
                "pid": slot.pid,
                "identity": supervisor._identity,
                "ready": True,
            }
            ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
            with ours, theirs, pytest.MonkeyPatch.context() as patch:
                patch.setattr(ipc, "peer_credentials", lambda _: (os.getppid(), os.geteuid()))
                assert supervisor._slot_for(ours, hello, []) is None
                patch.setattr(ipc, "peer_credentials", lambda _: (slot.pid, os.geteuid()))
                assert supervisor._slot_for(ours, hello, []) is slot

    asyncio.run(scenario())


def test_doctor_warns_while_workers_lack_a_protection(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Landlock is replaced in both runs, so the result is the same on all kernels."""

    async def check(landlock: str, warnings: list[str]) -> None:
        patch = f"from node.dns.worker import sandbox; sandbox._restrict_files = lambda _: {landlock}; "
        monkeypatch.setattr(
            "node.dns.worker.process._PROGRAM", _PROGRAM.replace("sys.exit(", patch + "sys.exit(")
        )

        async def is_reported() -> bool:
            return warnings == [result.text for result in doctor._check_workers(Mock(data_dir=tmp_path))]

        async with running(MainProcess(tmp_path / "udp_workers"), free_address()):
            await until(is_reported)
            assert faults.present() == []

    asyncio.run(check("os.close(-1)", ["the sandbox of the UDP workers lacks landlock"]))
    asyncio.run(check("None", []))
