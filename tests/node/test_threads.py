"""Calls that hang hold up nothing else."""

import asyncio
import os
import socket
import subprocess
import sys
import threading
import time
from pathlib import Path
from unittest.mock import Mock

import pytest
import trustme

from node.certificates.files import CertificateFiles
from node.health.check import Check
from node.notify.alarm_file import AlarmFile
from node.probe.credentials import REREAD_S, CheckCredentials, CredentialSource, CredentialStore
from node.util.http_client import HttpError, Limits, fetch
from node.util.programs import running_program
from node.util.threads import ABANDONED_MAX, run_in_own_thread
from node.zone.name import from_text
from tests.support.dns.tls import issue
from tests.support.wait import wait_until


def test_calls_that_hang_are_limited_for_each_subject() -> None:
    release = threading.Event()
    discarded = []

    async def main() -> None:
        for _ in range(ABANDONED_MAX):
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(run_in_own_thread("disk", release.wait, discarded.append), 0.01)
        with pytest.raises(TimeoutError, match="still hang"):
            await run_in_own_thread("disk", int)
        assert await run_in_own_thread("other disk", int) == 0
        release.set()
        await asyncio.to_thread(wait_until, lambda: len(discarded) == ABANDONED_MAX, "the calls end")
        assert await run_in_own_thread("disk", int) == 0

    asyncio.run(main())


def test_files_that_hang_leave_the_pool_free_and_the_process_ends(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "alarms.new")
    code = f"""
import asyncio, pathlib
from {AlarmFile.__module__} import AlarmFile

async def main():
    files = [AlarmFile(pathlib.Path("{tmp_path}/alarms.json")) for _ in range(40)]
    for file in files:
        file.save([1])
    await asyncio.sleep(0.01)
    await asyncio.to_thread(print, "free")

asyncio.run(main())
"""
    assert (
        subprocess.run([sys.executable, "-c", code], capture_output=True, check=True, timeout=60).stdout
        == b"free\n"
    )


def test_program_that_starts_late_is_killed(monkeypatch: pytest.MonkeyPatch) -> None:
    release = threading.Event()
    popen = subprocess.Popen
    started = []

    def start_late(*arguments: object, **options: object) -> object:
        assert release.wait(30), "the event loop has waited"
        started.append(popen(*arguments, **options))
        return started[0]

    async def main() -> None:
        with pytest.raises(TimeoutError):
            async with (
                asyncio.timeout(0.01),
                running_program(["sleep", "60"], {}, subprocess.DEVNULL, subprocess.DEVNULL),
            ):
                pass

    monkeypatch.setattr(subprocess, "Popen", start_late)
    asyncio.run(main())
    release.set()
    wait_until(lambda: started and started[0].returncode == -9, "the program is killed")


def test_no_request_after_a_lookup_that_outlasts_the_deadline(monkeypatch: pytest.MonkeyPatch) -> None:
    look_up = socket.getaddrinfo

    def look_up_slowly(*arguments: object) -> object:
        time.sleep(0.3)
        return look_up(*arguments)

    with socket.create_server(("127.0.0.1", 0)) as server:
        server.settimeout(30)
        monkeypatch.setattr(socket, "getaddrinfo", look_up_slowly)
        with pytest.raises(HttpError, match="timed out"):
            fetch("POST", f"http://127.0.0.1:{server.getsockname()[1]}/", Limits(0.2, 100, 5, 5), body=b"down")
        with server.accept()[0] as connection:
            assert connection.recv(100) == b""


def test_checks_keep_their_credentials_while_the_file_hangs(monkeypatch: pytest.MonkeyPatch) -> None:
    release = threading.Event()
    clock = [0.0]

    def read() -> CheckCredentials:
        if clock[0]:
            release.wait(30)
        return CheckCredentials((("Authorization", f"Bearer {clock[0]:g}"),))

    store = CredentialStore({"shop": CredentialSource(Mock(problem=lambda *_: None), read)}, lambda: clock[0])

    async def main() -> None:
        for clock[0] in (0.0, REREAD_S, 2 * REREAD_S):
            monkeypatch.setattr("node.probe.credentials._READ_S", 0.01 if clock[0] else 30.0)
            await store.refresh("shop")
            assert (
                store.find(Check("http", 80, credentials="shop"), from_text("a.test")).headers[0][1]
                == "Bearer 0"
            )

    asyncio.run(main())
    release.set()


def test_credentials_that_hang_take_only_one_thread(monkeypatch: pytest.MonkeyPatch) -> None:
    clock = [0.0]
    start_thread = Mock(side_effect=lambda *_: asyncio.Event().wait())
    monkeypatch.setattr("node.probe.credentials.run_in_own_thread", start_thread)
    monkeypatch.setattr("node.probe.credentials._READ_S", 0.0)
    store = CredentialStore({"shop": CredentialSource(Mock(), CheckCredentials)}, lambda: clock[0])

    async def main() -> None:
        for clock[0] in (0.0, REREAD_S, 2 * REREAD_S):
            await store.refresh("shop")
            await asyncio.sleep(0)  # a new task starts now

    asyncio.run(main())
    assert start_thread.call_count == 1


def test_certificate_that_hangs_does_not_stop_the_event_loop(tmp_path: Path) -> None:
    files = CertificateFiles(tmp_path / "cert.pem", tmp_path / "key.pem")
    issue(trustme.CA(), "ns.example", files)
    code = f"""
import asyncio, os, pathlib
from node.certificates.server import Certificate, CertificateFiles

async def main():
    files = CertificateFiles(pathlib.Path("{files.cert}"), pathlib.Path("{files.key}"))
    certificate = Certificate(files, poll_s=0.01)
    files.cert.unlink()
    os.mkfifo(files.cert)
    await asyncio.wait([asyncio.create_task(certificate.watch())], timeout=0.5)

asyncio.run(main())
"""
    subprocess.run([sys.executable, "-c", code], check=True, timeout=20)


def test_last_lines_are_written_without_a_thread() -> None:
    code = """
import _thread
from node.util.log_output import queue_standard_streams

def refuse(*_):
    raise RuntimeError("can't start new thread")

_thread.start_new_thread = refuse
queue_standard_streams()
refuse()
"""
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, check=False, timeout=60)
    assert done.stderr.endswith(b"RuntimeError: can't start new thread\n")


def test_call_ends_if_a_new_thread_has_no_memory() -> None:
    """The second thread gets the stack of the first one, and so fails only after it has started."""
    code = """
import asyncio, pathlib, resource
from node.util.threads import run_in_own_thread

async def main():
    await asyncio.to_thread(int)
    await run_in_own_thread("disk", int)
    await asyncio.sleep(0.2)
    used_kb = int(pathlib.Path("/proc/self/status").read_text().partition("VmData:")[2].split()[0])
    former = resource.getrlimit(resource.RLIMIT_DATA)
    resource.setrlimit(resource.RLIMIT_DATA, (used_kb * 1024, former[1]))
    try:
        await run_in_own_thread("disk", int)
    except MemoryError:
        pass
    resource.setrlimit(resource.RLIMIT_DATA, former)
    await run_in_own_thread("disk", int)

asyncio.run(main())
"""
    subprocess.run([sys.executable, "-c", code], check=True, timeout=60)
