"""Keeps alarms across a restart, so that receivers are still told when a problem is resolved."""

import asyncio
from functools import partial
from pathlib import Path

import msgspec
import structlog

from node.util.files import replace_file
from node.util.tasks import is_pending, start_task
from node.util.threads import run_in_own_thread

logger = structlog.get_logger()

FILE_NAME = "alarms.json"
WAIT_S = 2.0
"""Maximum seconds that a notification waits for the disk, because it may be reporting that the disk hangs."""


class AlarmFile:
    """A JSON list in the data directory. Without a path, nothing is kept."""

    def __init__(self, path: Path | None) -> None:
        self._path = path
        self._has_failed = False
        self._task: asyncio.Task[None] | None = None
        self.content: object = []
        """What the file holds; an empty list if it is missing, None if it is damaged."""
        if path is None:
            return
        try:
            self.content = msgspec.json.decode(path.read_bytes())
        except FileNotFoundError:
            pass
        except (OSError, ValueError, RecursionError, msgspec.DecodeError) as error:
            self.content = None
            effect = "receivers may not be told when a problem from before the restart is resolved"
            logger.warning("alarms.not_loaded", file=str(path), detail=f"{error}; {effect}")

    def save(self, content: object) -> None:
        """Start to write the content if it has changed and no write is running.

        Call this regularly, because only a later call repeats a write that failed or was skipped.
        """
        data = msgspec.json.encode(content, order="deterministic")
        is_writing = is_pending(self._task)
        if self._path is not None and not is_writing and msgspec.json.decode(data) != self.content:
            self._task = start_task(self._write(self._path, data), "saves alarms")

    async def wait(self) -> None:
        """Wait for the running write, for at most ``WAIT_S``."""
        if is_pending(self._task):
            await asyncio.wait([self._task], timeout=WAIT_S)

    async def _write(self, path: Path, data: bytes) -> None:
        try:
            await run_in_own_thread(path, partial(replace_file, path, data))
        except OSError as error:
            if not self._has_failed:
                effect = "if all nodes restart, receivers may not be told when a problem is resolved"
                logger.warning("alarms.not_saved", file=str(path), detail=f"{error.strerror}; {effect}")
            self._has_failed = True
        else:
            self.content = msgspec.json.decode(data)
            self._has_failed = False
