"""Measure the time since this node was last up to date and in contact with a leader, across restarts.

The monotonic clock measures it, which all processes share until the machine restarts. Only the wall clock can tell
for how long a machine was off. It may be wrong just then, so it counts only once NTP has had time to correct it.
Its value is never added to the saved time: when the clock is corrected, so is the result.
"""

import contextlib
import time
from pathlib import Path
from typing import NamedTuple

import msgspec
import structlog

from node.util.files import replace_file

logger = structlog.get_logger()

FILE_NAME = "leader-contact.json"
BOOT_ID = Path("/proc/sys/kernel/random/boot_id")
CLOCK_SETTLES_S = 600.0
"""Seconds that the machine must have been up before the wall clock counts."""
DOWNTIME_S_MAX = 365 * 86_400.0
"""Maximum seconds of downtime that are believed. A longer time is taken for a wrong clock."""


class Delay(NamedTuple):
    """A range of log entries that reached a server late.

    The server got the entries after ``after_index``, up to ``last_index``, only at ``at_ms`` (in
    milliseconds since 1970 UTC).
    """

    after_index: int
    last_index: int
    at_ms: int


class _Saved(msgspec.Struct, frozen=True):
    boot_id: str
    monotonic_s: float
    """When the file was written."""
    measured_s: float
    """Time without contact until then, by the monotonic clock."""
    contact_unix_s: float
    spans_boots: bool
    delays: list[Delay] = []


class LeaderContact:
    """The last contact; ``path`` keeps it for the next process. Without a usable file, it counts from now."""

    def __init__(self, path: Path | None) -> None:
        self._path = path
        self._boot_id = ""
        with contextlib.suppress(OSError):
            self._boot_id = BOOT_ID.read_text().strip()
        self._monotonic_s = time.monotonic()
        self._unix_s = time.time()
        self._spans_boots = False
        """The machine has restarted since the contact."""
        self._has_failed = False
        self.delays: list[Delay] = []
        """The changes that this node got late. The list is replaced, never changed: other threads read it."""
        if path is not None:
            with contextlib.suppress(OSError, msgspec.DecodeError):
                self._resume(msgspec.json.decode(path.read_bytes(), type=_Saved))

    def _resume(self, saved: _Saved) -> None:
        now_s = time.monotonic()
        is_same_boot = bool(self._boot_id) and saved.boot_id == self._boot_id and saved.monotonic_s <= now_s
        self._monotonic_s = (saved.monotonic_s if is_same_boot else now_s) - saved.measured_s
        self._unix_s, self.delays = saved.contact_unix_s, saved.delays
        self._spans_boots = saved.spans_boots or not is_same_boot

    def note(self, ago_s: float) -> None:
        """Note a contact that was ``ago_s`` seconds ago."""
        self._monotonic_s, self._unix_s = time.monotonic() - ago_s, time.time() - ago_s
        self._spans_boots = False

    def age_s(self) -> float:
        """Return the seconds since the last contact."""
        now_s = time.monotonic()
        measured_s = now_s - self._monotonic_s
        if not self._spans_boots or now_s < CLOCK_SETTLES_S:
            return measured_s
        by_wall_clock_s = time.time() - self._unix_s
        return by_wall_clock_s if measured_s < by_wall_clock_s <= DOWNTIME_S_MAX else measured_s

    def save(self) -> None:
        """Write the file, and wait for the disk; call it in a thread. The first error of a series is logged."""
        if self._path is None:
            return
        now_s = time.monotonic()
        saved = _Saved(
            self._boot_id,
            monotonic_s=now_s,
            measured_s=now_s - self._monotonic_s,
            contact_unix_s=self._unix_s,
            spans_boots=self._spans_boots,
            delays=self.delays,
        )
        try:
            replace_file(self._path, msgspec.json.encode(saved))
        except OSError as error:
            if not self._has_failed:
                effect = "after a restart without a leader, serve_stale_for may be measured from the wrong time"
                logger.warning(
                    "leader_contact.not_saved", file=str(self._path), detail=f"{error.strerror}; {effect}"
                )
            self._has_failed = True
        else:
            self._has_failed = False
