"""Searches regular expressions with a time limit.

Python's engine backtracks: ``(a+)+$`` may run for hours on a hostile body, and holds the interpreter lock
meanwhile. So patterns with repetition or alternatives run in a worker process with limited processor time.
Others cannot backtrack and run here.
"""

import asyncio
import contextlib
import re
import signal
import struct
import subprocess
import sys
from pathlib import Path

from node.probe.pattern_worker import RESPONSE, SEARCH_LIMIT_S, SearchOutcome, find
from node.probe.shares import EXHAUSTED, current_share
from node.util.programs import Program, python_environment

SLOW_FOR_S = 30.0
"""Seconds before a search that took too long is repeated, as others wait for the same worker."""
_SLOW_MAX = 1_000
"""Maximum number of slow searches that are remembered."""
_START_LIMIT_S = 60.0
_ANSWER_LIMIT_S = 30.0
"""Seconds after which a worker that gets no processor time is replaced."""
_RESTART_S = 5.0
_PLAIN_CHARACTERS_MAX = 200
_PLAIN_STEPS_MAX = _PLAIN_CHARACTERS_MAX * 64 * 1024
"""Limit for the length of the pattern times that of the text, for searches in the event loop."""
_BRANCHING = re.compile(r"[*+?{|(]|\\[0-9]")
_WORKER = Path(__file__).with_name("pattern_worker.py")


class NotSearched(Exception):
    """The node could not search the text; the message says why."""


class PatternTooSlow(NotSearched):
    """The pattern takes too long on this text."""

    def __init__(self) -> None:
        super().__init__(f"expect_body takes more than {round(SEARCH_LIMIT_S * 1000)} ms on this body")


class Patterns:
    """Searches patterns in texts, one at a time.

    The search of a cancelled probe continues, and the next one waits for it.
    """

    def __init__(self) -> None:
        self._worker: Program | None = None
        self._lock = asyncio.Lock()
        self._task: asyncio.Task[bool] | None = None
        self._slow_until_s: dict[tuple[str, str], float] = {}
        self._start_after_s = 0.0

    async def search(self, pattern: str, text: str, source: str = "") -> bool:
        """Return whether the pattern is found. Raises ``NotSearched``, also if this node cannot compile it.

        ``source`` identifies the endpoint: a slow search only delays searches of the same source.
        """
        is_plain = cannot_backtrack(pattern) and len(pattern) * len(text) <= _PLAIN_STEPS_MAX
        share = current_share.get()
        if share is None:
            return _search(pattern, text) if is_plain else await self._search_in_worker(pattern, text, source)
        lock = contextlib.nullcontext() if is_plain else share.search_lock
        async with lock:
            if share.is_exhausted:
                raise NotSearched(EXHAUSTED)
            if not is_plain:
                return await self._search_in_worker(pattern, text, source)
            with share.charging():
                return _search(pattern, text)

    async def _search_in_worker(self, pattern: str, text: str, source: str) -> bool:
        if self._slow_until_s.get((pattern, source), 0.0) > asyncio.get_running_loop().time():
            raise PatternTooSlow
        async with self._lock:
            if self._task is not None:
                await asyncio.wait((self._task,))
            self._task = asyncio.create_task(self._run_search(pattern, text, source))
            # If a timeout cancelled the search, its response would stay in the pipe and answer the next one.
            return await asyncio.shield(self._task)

    async def close(self) -> None:
        if self._task is not None:
            self._task.cancel()
            await asyncio.wait((self._task,))
        await self._kill()

    async def _run_search(self, pattern: str, text: str, source: str) -> bool:
        worker = self._worker
        if worker is None or worker.has_ended:
            worker = await self._start()
        try:
            async with asyncio.timeout(_ANSWER_LIMIT_S):
                return await _exchange(worker, pattern, text)
        except TimeoutError, OSError, EOFError:
            if await self._kill() == -signal.SIGVTALRM:
                _charge(SEARCH_LIMIT_S)
                self._mark_slow(pattern, source)
                raise PatternTooSlow from None
            raise NotSearched("the process that searches bodies was killed") from None

    async def _start(self) -> Program:
        """Start the worker and wait until it runs. Raises ``NotSearched``."""
        loop = asyncio.get_running_loop()
        if loop.time() < self._start_after_s:
            raise NotSearched("the process that searches bodies did not start")
        self._start_after_s = loop.time() + _RESTART_S
        if self._worker is not None:  # it has ended
            self._worker.close()
        try:
            argv = [sys.executable, "-IS", str(_WORKER)]
            async with asyncio.timeout(_START_LIMIT_S):
                worker = self._worker = await Program.start(argv, python_environment(), subprocess.PIPE, None)
                await _exchange(worker, "a", "a")
        except (TimeoutError, OSError, EOFError) as error:
            await self._kill()
            raise NotSearched(f"the process that searches bodies did not start: {error}") from None
        self._start_after_s = 0.0
        return worker

    async def _kill(self) -> int | None:
        worker = self._worker
        self._worker = None
        return None if worker is None else await worker.kill()

    def _mark_slow(self, pattern: str, source: str) -> None:
        while len(self._slow_until_s) >= _SLOW_MAX:
            del self._slow_until_s[next(iter(self._slow_until_s))]
        self._slow_until_s[pattern, source] = asyncio.get_running_loop().time() + SLOW_FOR_S


def cannot_backtrack(pattern: str) -> bool:
    """Return whether the search time is limited by the lengths of text and pattern."""
    return len(pattern) <= _PLAIN_CHARACTERS_MAX and _BRANCHING.search(pattern) is None


def _search(pattern: str, text: str) -> bool:
    return _is_found(find(pattern, text))


def _is_found(outcome: int) -> bool:
    # The node that accepted the pattern may have a newer Python than this one.
    if outcome == SearchOutcome.INVALID:
        raise NotSearched("this node cannot compile expect_body")
    return outcome == SearchOutcome.FOUND


async def _exchange(worker: Program, pattern: str, text: str) -> bool:
    """Send one request to the worker: two lengths and two texts."""
    parts = pattern.encode("utf-8", "replace"), text.encode("utf-8", "replace")
    await worker.write(struct.pack(">II", len(parts[0]), len(parts[1])) + parts[0] + parts[1])
    response = await worker.read(RESPONSE.size)
    if len(response) < RESPONSE.size:  # a pipe never splits a write of a few bytes
        raise EOFError("it has ended")
    outcome, processor_s = RESPONSE.unpack(response)
    _charge(processor_s)
    return _is_found(outcome)


def _charge(processor_s: float) -> None:
    share = current_share.get()
    if share is not None:
        share.charge(processor_s)
