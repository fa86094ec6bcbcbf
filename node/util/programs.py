"""Runs local programs: exec checks, notifications and the search for patterns."""

import asyncio
import contextlib
import os
import signal
import subprocess
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from concurrent.futures import Future

from node.util.threads import run_in_own_thread, start_thread

_OUTPUT_BYTES_MAX = 4096
_PIPE_BYTES = 65_536
_KILL_S = 1.0
_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"


class Program:
    """A child process in its own process group. Call ``kill`` or ``close`` at the end.

    uvloop's subprocesses are not used. They get sockets in place of pipes, so ``echo ok > /dev/stdout`` fails in a
    script. They also inherit descriptors, such as the listening sockets from systemd. Nor are its
    pipe transports used: they close their descriptor twice, and the number may belong to another file by then.
    """

    def __init__(self, process: "subprocess.Popen[bytes]") -> None:
        self._process = process
        self._loop = asyncio.get_running_loop()
        for pipe in filter(None, (self._process.stdin, self._process.stdout)):
            os.set_blocking(pipe.fileno(), False)
        exit_code: Future[int] = Future()
        self._exit_code = asyncio.wrap_future(exit_code)
        start_thread(lambda: exit_code.set_result(self._process.wait()))

    @classmethod
    async def start(
        cls, argv: Sequence[str], environment: Mapping[str, str], stdin: int, stderr: int | None
    ) -> "Program":
        """Start the program without a shell.

        This happens in a thread, because it may block on the disk. Raises ``OSError``.
        """

        def spawn() -> "subprocess.Popen[bytes]":
            return subprocess.Popen(  # noqa: S603 - from the node's configuration, or our own program
                argv,
                stdin=stdin,
                stdout=subprocess.PIPE,
                stderr=stderr,
                env=environment,
                start_new_session=True,
            )

        return cls(await run_in_own_thread(argv[0], spawn, _discard))

    @property
    def has_ended(self) -> bool:
        return self._process.returncode is not None

    async def write(self, data: bytes) -> None:
        """Write all data to standard input. Raises ``BrokenPipeError`` if the program has closed it."""
        assert self._process.stdin is not None
        descriptor = self._process.stdin.fileno()
        unsent = memoryview(data)
        while unsent:
            try:
                unsent = unsent[os.write(descriptor, unsent) :]
            except BlockingIOError:
                await _until_ready(descriptor, self._loop.add_writer, self._loop.remove_writer)

    def close_input(self) -> None:
        if self._process.stdin is not None:
            self._process.stdin.close()

    async def read(self, bytes_max: int) -> bytes:
        """Return the next bytes of standard output; none at its end."""
        assert self._process.stdout is not None
        descriptor = self._process.stdout.fileno()
        while True:
            # Wait first, so that a program with endless output cannot block the event loop.
            await _until_ready(descriptor, self._loop.add_reader, self._loop.remove_reader)
            with contextlib.suppress(BlockingIOError):
                return os.read(descriptor, bytes_max)

    async def wait(self) -> int:
        """Return the exit code, or the negated number of the signal that ended the program."""
        return await asyncio.shield(self._exit_code)

    async def kill(self) -> int:
        """Kill the process group and close the pipes; return as ``wait`` does. No read or write may be waiting."""
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.killpg(self._process.pid, signal.SIGKILL)
        self.close()
        return await self.wait()

    def close(self) -> None:
        """Close the pipes."""
        self.close_input()
        if self._process.stdout is not None:
            self._process.stdout.close()


def _discard(process: "subprocess.Popen[bytes]") -> None:
    """Kill a program that has started after its caller gave up."""

    def reap() -> None:
        with process:  # closes the pipes, and waits
            pass

    with contextlib.suppress(ProcessLookupError, PermissionError):
        os.killpg(process.pid, signal.SIGKILL)
    start_thread(reap)


async def _until_ready(
    descriptor: int, watch: Callable[[int, Callable[[], None]], None], unwatch: Callable[[int], object]
) -> None:
    is_ready = asyncio.Event()
    watch(descriptor, is_ready.set)
    try:
        await is_ready.wait()
    finally:
        unwatch(descriptor)


@contextlib.asynccontextmanager
async def running_program(
    argv: Sequence[str], environment: Mapping[str, str], stdin: int, stderr: int
) -> AsyncIterator[Program]:
    """Start a program without a shell; at the end kill its process group. Raises ``OSError``.

    It gets PATH and ``environment`` only.
    """
    program = await Program.start(argv, {"PATH": os.environ.get("PATH", _PATH), **environment}, stdin, stderr)
    try:
        yield program
    finally:
        with contextlib.suppress(TimeoutError):  # a program that waits for a disk does not even end on SIGKILL
            async with asyncio.timeout(_KILL_S):
                await program.kill()


async def read_output(program: Program) -> str:
    """Return the first 4 KiB of output; read all of it so that the program does not block."""
    output = b""
    while data := await program.read(_PIPE_BYTES):
        output = (output + data)[:_OUTPUT_BYTES_MAX]
    return output.decode("utf-8", "replace")


def python_environment() -> dict[str, str]:
    """Return the environment for a worker of our own: only what Python may need to start, and so no secrets."""
    return {name: os.environ[name] for name in ("LD_LIBRARY_PATH",) if name in os.environ}
