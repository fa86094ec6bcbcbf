"""Local programs get pipes, and no other descriptors of the node."""

import asyncio
import contextlib
import os
import socket
from subprocess import PIPE, STDOUT

from node.util import threads
from node.util.programs import read_output, running_program
from tests.support.probe.faulty_servers import descriptors
from tests.support.wait import wait_until


def run_script(script: str, data: bytes = b"") -> tuple[int, str]:
    async def run() -> tuple[int, str]:
        async with running_program(["sh", "-c", script], {}, stdin=PIPE, stderr=STDOUT) as program:
            with contextlib.suppress(BrokenPipeError):
                await program.write(data)
            program.close_input()
            output = await read_output(program)
            return await program.wait(), output

    return asyncio.run(run())


def test_script_can_open_its_standard_streams_by_path() -> None:
    assert run_script("cat /dev/stdin > /dev/stdout; echo b > /dev/stderr", b"a") == (0, "ab\n")


def test_script_gets_input_that_is_larger_than_a_pipe() -> None:
    assert run_script("wc -c", bytes(1_000_000)) == (0, "1000000\n")


def test_script_may_ignore_its_input() -> None:
    assert run_script("exit 3", bytes(1_000_000)) == (3, "")


def test_script_does_not_inherit_sockets() -> None:
    """Sockets from systemd are inheritable."""
    with socket.socket() as listener:
        listener.set_inheritable(True)
        _, output = run_script("ls -l /proc/self/fd/")
        assert "pipe:" in output
        assert f"socket:[{os.fstat(listener.fileno()).st_ino}]" not in output


def test_descriptors_are_closed_when_the_caller_is_cancelled() -> None:
    async def start() -> None:
        async with running_program(["sleep", "60"], {}, stdin=PIPE, stderr=STDOUT) as program:
            await read_output(program)

    async def cancel_after(turns: int) -> None:
        task = asyncio.create_task(start())
        for _ in range(turns):
            await asyncio.sleep(0)
        task.cancel()
        await asyncio.wait([task])

    before = descriptors()
    for turns in range(10):
        asyncio.run(cancel_after(turns))
        # A thread discards a program that starts after the cancellation.
        wait_until(lambda: "sleep" not in threads._abandoned, "the start has ended")
    wait_until(lambda: descriptors() <= before, "the descriptors are closed")
