"""Exec checks."""

import asyncio
import os
import sys
from pathlib import Path
from unittest.mock import Mock

import pytest

from node.dns.worker.process import start_ticks
from node.health.check import Check
from node.probe.checks import ProbeResources, run
from node.probe.deadline import Deadline
from node.util import threads
from node.util.programs import read_output
from node.zone.name import from_text
from tests.support.probe import faulty_servers
from tests.support.probe.faulty_servers import descriptors, eventually
from tests.support.wait import wait_until

FQDN = from_text("db.example.test")
CHECK = Check("exec", 0, command="it")


def shell(text):
    return ("/bin/sh", "-c", text, "it", "{}")


def probe(argv, timeout_s=faulty_servers.PATIENCE_S):
    async def main():
        resources = ProbeResources(exec_checks={"it": argv} if argv else {})
        return await run(CHECK, FQDN, "192.0.2.1", timeout_s, resources)

    return asyncio.run(main())


CASES = {
    "good and silent": (shell("exit 0"), True, "exit 0"),
    "good with words": (shell("echo lag 3 s; echo more"), True, "lag 3 s"),
    "bad": (shell("echo behind; exit 2"), False, "exit 2: behind"),
    "bad and silent": (shell("echo no >&2; exit 1"), False, "exit 1"),
    "its own alarm": (shell("kill -14 $$"), False, "killed by signal 14"),
    "the address as a word": (
        shell('echo "$1 $QDNS_ADDRESS $QDNS_NAME"'),
        True,
        "192.0.2.1 192.0.2.1 db.example.test",
    ),
    "control characters": (shell(r"printf 'a\033[31mb\n'"), True, "a [31mb"),
    "much output": (shell("yes x | head -c 1000000; exit 0"), True, "x"),
    "a long line": (shell("yes x | tr -d '\\n' | head -c 100000; exit 0"), True, "x" * 200),
    "a secret of ours": (shell('echo "[$SECRET]"'), True, "[]"),
}


@pytest.mark.parametrize("name", CASES)
def test_exec(name, monkeypatch):
    """Exit status 0 is up. The first line of output is the evidence."""
    monkeypatch.setenv("SECRET", "hidden")
    argv, up, evidence = CASES[name]
    result = probe(argv)
    assert result.up == up
    assert result.evidence == evidence
    assert result.tried is True


@pytest.mark.parametrize(
    ("text", "evidence"),
    [
        ("kill -9 $$", "killed by signal 9"),
        ("echo no route; exit 3", "exit 3, which means unknown: no route"),
        ("/dev/null", "exit 126: a command cannot be executed"),
        ("/nowhere/at/all", "exit 127: a command was not found"),
    ],
)
def test_program_that_could_not_check_is_untried(text, evidence):
    """Exit status 3 is "unknown" for monitoring plugins."""
    result = probe(shell(text))
    assert result.up is False
    assert result.tried is False
    assert result.evidence == evidence


def test_unknown_command_is_untried():
    result = probe(None)
    assert result.up is False
    assert result.tried is False
    assert result.evidence == "this node has no exec check it"


def test_missing_program_is_untried():
    result = probe(("/nowhere/at/all",))
    assert result.up is False
    assert result.tried is False
    assert "/nowhere/at/all cannot be run" in result.evidence


@pytest.mark.parametrize("ending", ["deadline", "given up"])
def test_process_group_is_killed(ending, tmp_path, monkeypatch):
    """At the deadline and when the probe is cancelled."""
    pid_file = tmp_path / "pids"
    argv = shell(f"echo $$ >{pid_file}; sleep 60 & echo $! >>{pid_file}; trap '' TERM; wait; sleep 60")
    reading = Mock(wraps=read_output)
    expire = Deadline._expire

    def has_started():
        return reading.called and pid_file.exists() and len(pid_file.read_text().split()) == 2

    def expire_after_start(deadline):
        """Postpone the deadline until the program has started, which can take long on a busy machine."""
        if has_started():
            expire(deadline)
        else:
            deadline._arm(0.5)

    monkeypatch.setattr("node.probe.protocols.exec.read_output", reading)
    monkeypatch.setattr(Deadline, "_expire", expire_after_start)

    async def main():
        resources = ProbeResources(exec_checks={"it": argv})
        task = asyncio.create_task(
            run(CHECK, FQDN, "192.0.2.1", 0.5 if ending == "deadline" else 60, resources)
        )
        await eventually(has_started)
        if ending == "deadline":
            result = await task
            assert result.up is False
            assert result.evidence == "no end within 500 ms"
            assert result.tried is True
        else:
            task.cancel()
            with pytest.raises(asyncio.CancelledError):
                await task
        pids = pid_file.read_text().split()
        await eventually(lambda: not any(start_ticks(int(pid)) for pid in pids))

    before = descriptors()
    asyncio.run(main())
    wait_until(lambda: descriptors() <= before, "the descriptors are closed")  # also those of a late start


def test_cancelled_start_leaves_no_process(tmp_path):
    pid_file = tmp_path / "pids"
    argv = shell(f"echo $$ >>{pid_file}; sleep 60 & echo $! >>{pid_file}; wait")

    async def main():
        resources = ProbeResources(exec_checks={"it": argv})
        for turns in range(12):
            task = asyncio.create_task(run(CHECK, FQDN, "192.0.2.1", 60, resources))
            for _ in range(turns):
                await asyncio.sleep(0)
            task.cancel()
            with pytest.raises(asyncio.CancelledError):
                await task
            await eventually(lambda: argv[0] not in threads._abandoned)  # or slow starts exceed ABANDONED_MAX
        pids = pid_file.read_text().split() if pid_file.exists() else []
        await eventually(lambda: not any(start_ticks(int(pid)) for pid in pids))

    before = descriptors()
    asyncio.run(main())
    wait_until(lambda: descriptors() <= before, "the descriptors are closed")  # also those of a late start


def test_child_processes_are_killed_after_exit(tmp_path):
    pid_file = tmp_path / "pid"
    result = probe(shell(f"sleep 60 >/dev/null & echo $! >{pid_file}; echo fine"))
    assert result.up is True
    assert result.evidence == "fine"
    asyncio.run(eventually(lambda: not start_ticks(int(pid_file.read_text()))))


def test_no_file_descriptor_is_inherited():
    with Path(os.devnull).open():
        code = "import os; print(sorted(int(x) for x in os.listdir('/proc/self/fd'))[:4])"
        result = probe((sys.executable, "-c", code))
    assert result.up is True
    assert result.evidence == "[0, 1, 2, 3]"
