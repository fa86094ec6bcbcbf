"""Logging: levels, formats, journald, and a limit on repeated lines.

Lines are repeated if their event and texts are the same; numbers may differ. Info lines are not limited.

Fields in journald are ``MESSAGE``, ``PRIORITY``, ``SYSLOG_IDENTIFIER``, ``CODE_FILE``, ``CODE_LINE``,
``CODE_FUNC``, and ``QDNS_…`` for each value of the line.
"""

import asyncio
import logging
import os
import re
import sys
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path
from typing import Any, Literal, cast, get_args

import structlog
from structlog.processors import CallsiteParameter, CallsiteParameterAdder
from structlog.typing import EventDict

from node.util.faults import Fault, faults
from node.util.log_output import JournalLogger, StderrLogger, log_queue, queue_standard_streams

LogLevel = Literal["debug", "info", "warning", "error"]
LEVELS: tuple[LogLevel, ...] = get_args(LogLevel)
_NUMBERS: dict[str, int] = {name: logging.getLevelNamesMapping()[name.upper()] for name in LEVELS}


_METHODS = {**_NUMBERS, "warn": logging.WARNING, "exception": logging.ERROR}


class _Threshold:
    name: LogLevel = "info"
    number = _NUMBERS["info"]


def set_level(name: LogLevel) -> None:
    """Log only lines of at least this level from now on."""
    _Threshold.name, _Threshold.number = name, _NUMBERS[name]


def level() -> LogLevel:
    return _Threshold.name


def _drop_below_level(_logger: object, method: str, event: EventDict) -> EventDict:
    if _METHODS.get(method, logging.CRITICAL) < _Threshold.number:
        raise structlog.DropEvent
    return event


_HAVE_OWN_PROBLEM = frozenset(
    {
        "entry.failed",
        "listener.failed",
        "problem_check.failed",
        "table.failed",
        "table.render_failed",
        "task.failed",
    }
)


def _report_exception(_logger: object, _method: str, event: EventDict) -> EventDict:
    """Report every logged exception as a problem, so that no ``except`` hides one from the status."""
    if event.get("exc_info") and event["event"] not in _HAVE_OWN_PROBLEM:
        faults.note_internal_error(event["event"])
    return event


logger = structlog.get_logger()

WINDOW_S = 60.0
LINES_MAX = 5
KINDS_MAX = 1_000
"""Maximum number of distinct lines whose repetitions are tracked. Further lines are always written."""
EVENT_LINES_MAX = 200
"""Warnings of one event per window, whatever their texts."""
_REPEATED = "log.repeated"
_DROPPED = "log.dropped"
_REPORT_INTERVAL_S = 10.0
_BLOCKED_S = 5.0
"""Seconds after which a write to the log counts as blocked."""
_LINE_CHARACTERS_MAX = 300
_NOT_COMPARED = frozenset({"event", "level", "component", "pathname", "func_name"})
_COUNTED = frozenset({"warning", "error", "exception", "critical"})

Key = tuple[str, ...]


class RepeatLimit:
    """Drops repeated warnings and errors."""

    def __init__(self, clock_s: Callable[[], float] = time.monotonic) -> None:
        self._clock_s = clock_s
        self._lock = threading.Lock()
        self._windows: dict[Key, _Window] = {}
        """Oldest first."""

    def __call__(self, _logger: object, method: str, event: EventDict) -> EventDict:
        """The structlog processor."""
        if method not in _COUNTED or event["event"] in (_REPEATED, _DROPPED):
            return event
        now = self._clock_s()
        with self._lock:
            allows_line = self._count(_key(event), LINES_MAX, now)
            allows_event = self._count((str(event["event"]),), EVENT_LINES_MAX, now)
        if not (allows_line and allows_event):
            raise structlog.DropEvent
        return event

    def _count(self, key: Key, lines_max: int, now: float) -> bool:
        """Count a line; return whether to write it."""
        window = self._windows.get(key)
        if window is not None and now - window.began_s < WINDOW_S:
            window.lines += 1
            return window.lines <= lines_max
        if window is not None and window.lines > lines_max and now - window.began_s < 2 * WINDOW_S:
            window.lines += 1  # the number is logged later
            return False
        self._windows.pop(key, None)
        if len(self._windows) < KINDS_MAX:
            self._windows[key] = _Window(now, lines_max, 1)
        return True

    def omitted(self) -> Iterator[tuple[str, int]]:
        """Yield (line, number omitted) once for each finished window."""
        now = self._clock_s()
        with self._lock:
            finished = [key for key, window in self._windows.items() if now - window.began_s >= WINDOW_S]
            windows = {key: self._windows.pop(key) for key in finished}
        for key, window in windows.items():
            if window.lines > window.lines_max:
                yield " ".join(key), window.lines - window.lines_max


@dataclass(slots=True)
class _Window:
    began_s: float
    lines_max: int
    lines: int


repeats = RepeatLimit()


async def log_omitted_lines() -> None:
    """Log how many lines were omitted or dropped, until cancelled."""
    reported = 0
    while True:
        await asyncio.sleep(_REPORT_INTERVAL_S)
        for line, count in repeats.omitted():
            logger.warning(_REPEATED, of=line[:_LINE_CHARACTERS_MAX], count=count, within_s=WINDOW_S)
        reported = report_dropped_lines(reported)


def report_dropped_lines(reported: int) -> int:
    """Report a log that is blocked, or has dropped more lines than ``reported``; return the number for the next call.

    If the log still fails, it drops this line, too. So the problem lasts until a line gets through.
    """
    dropped = log_queue.dropped
    if log_queue.blocked_s() >= _BLOCKED_S:
        text = (
            "nothing reads its log, so lines wait or are dropped; "
            "check the reader of its standard error, or journald"
        )
    elif dropped > reported:
        text = "it has dropped lines of its log; check the reader of its standard error, or the space for its log file"
        logger.error(_DROPPED, lines_since_start=dropped)
        reported = dropped
    else:
        faults.end("log_blocked")
        return reported
    faults.begin(Fault("log_blocked", "warning", text))
    return reported


def _key(event: EventDict) -> Key:
    texts = (
        f"{name}={value}"
        for name, value in sorted(event.items())
        if isinstance(value, str) and name not in _NOT_COMPARED
    )
    return (str(event["event"]), *texts)


_ROOT = Path(__file__).parents[2]
_LOADING = ("reload.py", "settings.py")
_COMPONENTS = {"api", "cli", "dns", "notify", "probe", "push"}
_PACKAGES_OF_API = {"compat", "dashboard"}

add_callsite = CallsiteParameterAdder(
    {CallsiteParameter.PATHNAME, CallsiteParameter.LINENO, CallsiteParameter.FUNC_NAME},
    additional_ignores=["node.util.logs"],
)


def _add_callsite_for_component(logger_: Any, method: str, event: EventDict) -> EventDict:
    return event if "component" in event else add_callsite(logger_, method, event)


def add_component(_logger: object, _method: str, event: EventDict) -> EventDict:
    event.setdefault("component", component_of(event.get("pathname", "")))
    return event


def drop_callsite(_logger: object, _method: str, event: EventDict) -> EventDict:
    """Remove file, line and function: only journald stores them."""
    for key in ("pathname", "lineno", "func_name"):
        event.pop(key, None)
    return event


@lru_cache(maxsize=1024)
def component_of(path: str) -> str:
    """Return the component of a source file, with rrdnsd's name for the configuration."""
    try:
        parts = Path(path).relative_to(_ROOT).parts
    except ValueError:
        return "main"
    if parts[0] == "raft":
        return "raft"
    package = parts[1]
    name = parts[-1]
    if package == "config" or (package == "daemon" and name in _LOADING):
        return "load_conf"
    if package in _PACKAGES_OF_API:
        return "api"
    return package if package in _COMPONENTS else "main"


IDENTIFIER = "quorumdns"
FIELD_BYTES_MAX = 32 * 1024
_PRIORITIES = {"debug": 7, "info": 6, "warning": 4, "error": 3, "critical": 2}
_OUTSIDE = re.compile(r"[^A-Z0-9_]")


def _is_journald(environ: Mapping[str, str] = os.environ) -> bool:
    """Return whether standard error goes to journald: then ``JOURNAL_STREAM`` has its device and inode."""
    try:
        stderr = os.fstat(sys.stderr.fileno())
    except OSError, ValueError:
        return False
    return environ.get("JOURNAL_STREAM") == f"{stderr.st_dev}:{stderr.st_ino}"


def _to_journald(_logger: object, _method: str, event: EventDict) -> bytes:
    """Return the datagram for journald."""
    source = {
        "CODE_FILE": event.pop("pathname", ""),
        "CODE_LINE": event.pop("lineno", ""),
        "CODE_FUNC": event.pop("func_name", ""),
    }
    exception = event.pop("exception", "")
    level = event.pop("level", "info")
    component = event.pop("component", "main")
    name = str(event.pop("event"))
    event.pop("timestamp", None)
    values = " ".join(f"{key}={value}" for key, value in event.items())
    fields = {
        "MESSAGE": f"[{component}] {name} {values}".rstrip() + (f"\n{exception}" if exception else ""),
        "PRIORITY": _PRIORITIES.get(level, 6),
        "SYSLOG_IDENTIFIER": IDENTIFIER,
        "QDNS_EVENT": name,
        "QDNS_COMPONENT": component,
        **{key: value for key, value in source.items() if value},
        **{f"QDNS_{_OUTSIDE.sub('_', key.upper())[:58]}": value for key, value in event.items()},
    }
    return b"".join(_field(name, str(value)) for name, value in fields.items())


def _field(name: str, text: str) -> bytes:
    """Encode a field; only texts of several lines have a length."""
    data = text.encode("utf-8", "replace")[:FIELD_BYTES_MAX]
    if b"\n" not in data:
        return name.encode() + b"=" + data + b"\n"
    return name.encode() + b"\n" + len(data).to_bytes(8, "little") + data + b"\n"


LogFormat = Literal["auto", "console", "journal", "json"]

_EVENT_WIDTH = 26
_tracebacks = structlog.processors.ExceptionRenderer(
    structlog.tracebacks.ExceptionDictTransformer(show_locals=False)
)
"""Tracebacks leave out local variables, because those may contain tokens and keys."""


class _LibraryLines(logging.Handler):
    """Passes on the warnings and errors of libraries such as uvicorn, which ``logging`` would print as plain text."""

    def emit(self, record: logging.LogRecord) -> None:
        values: dict[str, object] = {"library": record.name, "detail": record.getMessage().strip()}
        error = record.exc_info[1] if record.exc_info else None
        if isinstance(error, OSError):  # clients cause these, so they are no internal errors
            values["error"] = str(error)
        elif error is not None:
            values["exc_info"] = error
        log = logger.error if record.levelno >= logging.ERROR else logger.warning
        log("library.logged", **values)


def configure_logging(level: str = "info", log_format: LogFormat = "auto") -> None:
    """Set up structlog. ``auto`` is console on a terminal, journald under systemd, else JSON.

    From now on, no write to standard error or standard output waits or fails.
    """
    stderr = queue_standard_streams()
    set_level(cast(LogLevel, level))
    # A handler of the root logger would also get the lines of urllib3, whose URLs may contain secrets.
    logging.lastResort = _LibraryLines(logging.WARNING)
    chosen = _chosen() if log_format == "auto" else log_format
    output = JournalLogger(stderr) if chosen == "journal" else StderrLogger(stderr)
    structlog.configure(
        processors=[
            structlog.contextvars.merge_contextvars,
            _report_exception,
            _drop_below_level,
            structlog.processors.add_log_level,
            add_callsite if chosen == "journal" else _add_callsite_for_component,
            add_component,
            repeats,
            *_rendering(chosen),
        ],
        wrapper_class=structlog.make_filtering_bound_logger(0),
        logger_factory=lambda *_: output,
        cache_logger_on_first_use=True,
    )


def _chosen() -> LogFormat:
    if sys.stderr.isatty():
        return "console"
    return "journal" if _is_journald() else "json"


def _rendering(chosen: LogFormat) -> list[Any]:
    if chosen == "journal":
        return [structlog.processors.format_exc_info, _to_journald]
    if chosen == "console":
        timestamp = structlog.processors.TimeStamper(fmt="%H:%M:%S", utc=False, key="timestamp")
        console = structlog.dev.ConsoleRenderer(
            colors=sys.stderr.isatty(),
            pad_event_to=_EVENT_WIDTH,
            exception_formatter=structlog.dev.plain_traceback,
        )
        return [drop_callsite, timestamp, _tag, console]
    timestamp = structlog.processors.TimeStamper(fmt="iso", utc=True, key="timestamp")
    return [drop_callsite, timestamp, _tracebacks, structlog.processors.JSONRenderer(sort_keys=True)]


def _tag(_logger: object, _method: str, event: EventDict) -> EventDict:
    """Write the component before the event, as rrdnsd does."""
    event["event"] = f"[{event.pop('component')}] {event['event']}"
    return event
