"""Statistics and dnstap in the main process: records its own responses, and supervises the collector."""

import asyncio
import contextlib
import json
import socket
import subprocess
import sys
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

import structlog

from node.dns.client_subnet import classify_client, deciding_address, read_subnet
from node.dns.lookup import zone_for
from node.dns.query import QUERY, parse
from node.dns.query_types import QueryClient, Send, View
from node.dns.sockets import OWN_MARK
from node.dns.worker.process import describe_exit, read_stderr, start_module
from node.stats.memory import MAIN_LINE, STOP, WORD_DNSTAP_INTERVAL, WORD_OWN_MARK, CaptureMemory
from node.stats.recorder import AnsweredQuery, Recorder
from node.util.addresses import parse_endpoint, read_plain
from node.util.faults import Fault, faults
from node.util.timers import next_period
from node.util.version import version
from node.zone.class_map import find_class

logger = structlog.get_logger()

DIRECTORY = "stats"
"""The collector's directory in the data directory."""
REPORT_S = 60.0
"""Seconds for which a replaced collector or a dropped query is reported as a problem."""
_PING_INTERVAL_S = 1.0
_UNANSWERED_PINGS_MAX = 10
"""Unanswered pings after which the collector is replaced. The limit is generous because disks can be slow."""
_STARTING_PINGS = 20
_BACK_OFF_S_MIN = 0.25
_BACK_OFF_S_MAX = 10.0
_STOP_S = 3.0
_HUNG_S = _UNANSWERED_PINGS_MAX * _PING_INTERVAL_S
_QUIET_S = 60.0
"""The collector pauses after this time without a query of a client: its process ends, which frees 8 MB."""
_PAUSE_S_MAX = 300.0
"""A paused collector runs briefly after this time, to save and expire figures."""
_POLL_S = 0.01
_REPLY_BYTES_MAX = 4096
_ERRORS = {
    "dnstap": ("dnstap_unreachable", "cannot send dnstap to its receiver"),
    "store": ("statistics_unsaved", "cannot save the query statistics"),
}
"""The code and the text of a problem, by its key in the collector's replies."""


class Capture:
    """The main process's side of the memory with descriptor ``fd``, which the caller keeps open."""

    def __init__(self, fd: int, directory: Path, view: Callable[[], View], node: str) -> None:
        """``view`` has the classes and the table [dns]; ``node`` is the identity in dnstap."""
        self._fd = fd
        self._directory = directory
        self._view = view
        self._node = node
        self.memory = CaptureMemory(fd)
        self.memory.words[WORD_OWN_MARK] = int.from_bytes(OWN_MARK, sys.byteorder)
        self._recorder = Recorder(self.memory, MAIN_LINE)
        self._dropped = self.memory.dnstap_dropped()  # adopted workers have counted before
        self._errors = dict.fromkeys(_ERRORS, "")
        self.process: subprocess.Popen[bytes] | None = None
        self.is_paused = False
        """Whether the file lacks the time since its last flush only because no client has sent a query."""
        self._answers = self.memory.count_answers()
        self._needed_until_s = 0.0
        self.apply_settings()

    def apply_settings(self) -> None:
        """Tell all processes at once whether dnstap is on. The collector gets the rest with the next ping."""
        dnstap = self._view().settings.table.dnstap
        self.memory.words[WORD_DNSTAP_INTERVAL] = 0 if dnstap is None else dnstap.sample

    def record(self, packet: bytes, client: QueryClient, view: View, result: Send, response: bytes) -> None:
        """Record a query with its result. ``response`` is the message that is sent after rate limiting."""
        if result.opcode != QUERY or packet.endswith(OWN_MARK):
            return
        name = result.name
        type_ = result.type or 0
        if name is None and (query := parse(packet)) is not None and query.question is not None:
            name = query.question.name
            type_ = query.question.type
        zone = None if name is None else zone_for(view.zones, name, type_)
        apex = b"" if zone is None else zone.name
        answered = AnsweredQuery(packet, response, client.transport, name or b"", type_, result.rcode, apex)
        address = partial(_packed_address, client)
        client_class = partial(_find_class, packet, client, view)
        self._recorder.record(answered, time.time_ns(), address, client_class)

    async def run(self) -> None:
        """Keep a collector running while it is needed. When cancelled, let it save all data."""
        back_off_s = _BACK_OFF_S_MIN
        paused_s = 0.0
        while True:
            started_s = time.monotonic()
            ending = await self._run_collector(paused_s)
            if not ending:
                paused_s = await self._pause()
                continue
            self.is_paused = False
            paused_s = 0.0
            logger.warning("collector.replaced", detail=ending)
            text = "the collector of query statistics hung or ended; statistics may have a gap; see the log"
            faults.begin(Fault("collector_replaced", "warning", text), for_s=REPORT_S)
            is_early = time.monotonic() - started_s < _BACK_OFF_S_MAX
            back_off_s = min(2 * back_off_s, _BACK_OFF_S_MAX) if is_early else _BACK_OFF_S_MIN
            await asyncio.sleep(back_off_s)

    def _is_needed(self) -> bool:
        """Return whether a collector has work. Call it once in each ping interval."""
        now_s = time.monotonic()
        answers = self.memory.count_answers()
        if answers != self._answers:
            self._needed_until_s = now_s + _QUIET_S
        self._answers = answers
        has_dnstap = self._view().settings.table.dnstap is not None
        return now_s < self._needed_until_s or has_dnstap or any(self._errors.values())

    async def _pause(self) -> float:
        """Wait until the next collector is due; return the seconds that it must add to the history."""
        self.is_paused = True
        began_s = time.monotonic()
        try:
            while time.monotonic() - began_s < _PAUSE_S_MAX:
                await next_period(_PING_INTERVAL_S)
                if self._is_needed():
                    break
        except asyncio.CancelledError:
            if ending := await self._run_collector(time.monotonic() - began_s, is_last=True):
                logger.error("collector.failed", detail=ending)
            raise
        return time.monotonic() - began_s

    async def _run_collector(self, paused_s: float, *, is_last: bool = False) -> str:
        """Run one collector; return why it failed, or an empty text. The last collector only saves the data."""
        with contextlib.ExitStack() as stack:
            try:
                link, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
                stack.enter_context(link)
                with theirs:
                    socket.send_fds(link, [b"M"], [self._fd])
                    link.send(self._settings_message())
                    arguments = [str(self._directory.absolute()), f"quorumdns {version()}", str(paused_s)]
                    process = self.process = start_module("node.stats.collector", arguments, theirs.fileno())
            except OSError as error:
                return f"cannot start: {error.strerror}"
            link.setblocking(False)
            try:
                if is_last or await self._ping(link, process):
                    await _stop(link, process, _STOP_S if is_last else _HUNG_S)
                    if process.returncode == 0:
                        return ""
            except asyncio.CancelledError:
                await _stop(link, process, _STOP_S)
                raise
            finally:
                has_hung = process.poll() is None
                process.kill()
                # Not ``wait``: a process that waits for a stalled disk does not even end on SIGKILL.
                await _until_ended(process, _STOP_S)
                _log_stderr(process)
                assert process.stderr is not None
                process.stderr.close()
        return "it hung" if has_hung else describe_exit(process.returncode)

    async def _ping(self, link: socket.socket, process: "subprocess.Popen[bytes]") -> bool:
        """Return True when the collector is no longer needed, and False when it has ended or hangs.

        This counts unanswered pings instead of seconds, because the main process itself may have been paused.
        """
        unanswered = -_STARTING_PINGS
        has_flushed = False
        while unanswered < _UNANSWERED_PINGS_MAX and process.poll() is None:
            unanswered += 1
            with contextlib.suppress(OSError):
                link.send(self._settings_message())
            await next_period(_PING_INTERVAL_S)
            with contextlib.suppress(OSError):
                while reply := link.recv(_REPLY_BYTES_MAX):
                    unanswered = 0
                    errors, has_flushed = json.loads(reply)
                    self._report_errors(errors)
            self._report_drops()
            if has_flushed or self._errors["store"]:
                self.is_paused = False
            if not self._is_needed() and has_flushed:
                return True
        return False

    def _settings_message(self) -> bytes:
        self.apply_settings()
        view = self._view()
        dnstap = None
        if table := view.settings.table.dnstap:
            address = parse_endpoint(table.server) if table.server else str(Path(table.socket or "").absolute())
            dnstap = {"address": address, "identity": self._node}
        return json.dumps({"classes": dict(view.classes.numbers), "dnstap": dnstap}).encode()

    def _report_errors(self, errors: dict[str, str]) -> None:
        for key, (code, text) in _ERRORS.items():
            if errors[key] == self._errors[key]:
                continue
            if errors[key]:
                logger.warning("collector.degraded", problem=code, detail=errors[key])
                faults.begin(Fault(code, "warning", f"{text}: {errors[key]}"))
            else:
                logger.info("collector.recovered", problem=code)
                faults.end(code)
        self._errors = errors

    def _report_drops(self) -> None:
        dropped = self.memory.dnstap_dropped()
        if dropped > self._dropped:
            text = "dnstap has lost queries in the last minute; check its receiver, or raise sample in [dns] dnstap"
            faults.begin(Fault("dnstap_dropped", "warning", text), for_s=REPORT_S)
        self._dropped = dropped


def _packed_address(client: QueryClient) -> bytes:
    """A TCP client that has disconnected at once has no address."""
    return read_plain(client.address).packed if client.address else bytes(4)


def _find_class(packet: bytes, client: QueryClient, view: View) -> int:
    if not view.classes.numbers:
        return 0
    query = parse(packet) if view.settings.table.client_subnet else None
    subnet = None if query is None or query.edns is None else read_subnet(query.edns.options)
    address = deciding_address(subnet or b"", _packed_address(client))
    return classify_client(address, partial(find_class, view.classes.stack))[0]


def _log_stderr(process: "subprocess.Popen[bytes]") -> None:
    if text := read_stderr(process):
        logger.error("collector.failed", detail=text)


async def _stop(link: socket.socket, process: "subprocess.Popen[bytes]", timeout_s: float) -> None:
    with contextlib.suppress(OSError):
        link.send(STOP)
    await _until_ended(process, timeout_s)


async def _until_ended(process: "subprocess.Popen[bytes]", timeout_s: float) -> None:
    deadline_s = time.monotonic() + timeout_s
    while process.poll() is None and time.monotonic() < deadline_s:  # noqa: ASYNC110 - no event tells
        await asyncio.sleep(_POLL_S)
