"""Feeds the history with the verdicts, and keeps it in ``DATA_DIR/history``. The work is done in a thread."""

import asyncio
import contextlib
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import structlog

from node.probe.history import History
from node.state.state import State
from node.util.faults import Fault, faults
from node.util.files import replace_file
from node.util.tasks import start_task
from node.util.threads import STOP_WAIT_S, run_in_own_thread
from node.util.timers import next_period

OBSERVE_S = 1.0
SAVE_S = 300.0
"""Seconds between two saves. After a crash, the time since the last one is unknown."""
_DAMAGE_SHOWN_S = 3600.0
logger = structlog.get_logger()


class HistoryRecorder:
    """Start it before the prober: it loads the files into the empty history."""

    def __init__(
        self, history: History, current_state: Callable[[], State | None], data_dir: Path | None
    ) -> None:
        """``current_state`` returns None while the State may be out of date. Without ``data_dir`` nothing is saved."""
        self._history = history
        self._current_state = current_state
        tracks = {
            "latency": history.latency,
            "endpoints": history.endpoint_uptime,
            "services": history.service_uptime,
            "aliases": history.alias_uptime,
        }
        self._files = {} if data_dir is None else {data_dir / "history" / name: tracks[name] for name in tracks}
        self._thread = ThreadPoolExecutor(1, "history")
        self._writing = threading.Lock()
        """Serializes saves, because a cancelled save may still be writing when the final one begins."""
        self._task: asyncio.Task[None] | None = None

    async def start(self) -> None:
        await asyncio.wrap_future(self._thread.submit(self._load))
        self._task = start_task(self._run(), "records uptime")

    async def stop(self) -> None:
        """Stop recording, and save."""
        if self._task is not None:
            self._task.cancel()
            await asyncio.gather(self._task, return_exceptions=True)
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self._save(), STOP_WAIT_S)
        self._thread.shutdown(wait=False)

    async def _run(self) -> None:
        saved_s = time.monotonic()
        was_hindered = False
        while True:
            state = self._current_state()
            await asyncio.wrap_future(self._thread.submit(self._history.observe, state))

            # A failed save must not stay a problem for minutes after a full disk, or the halt that it caused.
            is_hindered = state is None or faults.has("disk_low")
            should_retry = was_hindered and not is_hindered and faults.has("history_not_saved")
            was_hindered = is_hindered
            if should_retry or time.monotonic() >= saved_s + SAVE_S:
                await self._save()
                saved_s = time.monotonic()
            await next_period(OBSERVE_S)

    def _load(self) -> None:
        for path, tracks in self._files.items():
            try:
                problem = "is damaged" if tracks.load(path.read_bytes()) else ""
            except FileNotFoundError:
                continue
            except OSError as error:
                problem = f"cannot be read ({error.strerror})"
            if problem:
                text = (
                    f"history/{path.name} in the data directory {problem}; some past uptime or latency is lost"
                )
                logger.warning("history.damaged", detail=text)
                faults.begin(Fault("history_damaged", "note", text), path.name, for_s=_DAMAGE_SHOWN_S)

    async def _save(self) -> None:
        await asyncio.wrap_future(self._thread.submit(self._history.settle))
        try:
            for path, tracks in self._files.items():
                content = await asyncio.wrap_future(self._thread.submit(tracks.dump))
                await run_in_own_thread(path, partial(self._write, path, content))
        except OSError as error:
            text = f"cannot save the history of uptime and latency ({error.strerror}); a restart would lose it"
            logger.warning("history.not_saved", detail=text)
            faults.begin(Fault("history_not_saved", "warning", text))
        else:
            faults.end("history_not_saved")

    def _write(self, path: Path, content: bytes) -> None:
        with self._writing:
            path.parent.mkdir(mode=0o700, exist_ok=True)
            replace_file(path, content)
