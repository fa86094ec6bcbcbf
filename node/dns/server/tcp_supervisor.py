"""Starts the TCP worker when a client connects, and answers what it relays.

This process keeps the listening sockets, so clients wait there while a worker starts. If none can start, this
process serves them itself.
"""

import asyncio
import mmap
import os
import socket
import struct
import subprocess
from contextlib import ExitStack, suppress
from dataclasses import asdict, astuple, replace
from functools import partial
from itertools import islice
from pathlib import Path
from typing import Any

import structlog

from node.certificates.files import CertificateFiles
from node.dns.server.dns_server import DnsServer
from node.dns.server.tcp import StreamConnection, StreamListeners
from node.dns.server.tcp_worker import READER, RELAY_S, TRANSPORTS
from node.dns.table.heap import Heap
from node.dns.table.shared_memory import create_memory
from node.dns.worker import ipc, stats
from node.dns.worker.policy import Policy, to_row
from node.dns.worker.process import describe_exit, is_stopped, log_sandbox, read_stderr, start_module
from node.util.addresses import read_plain
from node.util.faults import ANSWERS_SLOW, Fault, faults
from node.util.tasks import start_task
from node.util.threads import run_in_own_thread
from node.util.timers import next_period

logger = structlog.get_logger()

_PING_INTERVAL_S = 0.5
_UNANSWERED_PINGS_LATE = 4
"""The worker is reported after this many unanswered pings."""
_UNANSWERED_PINGS_MAX = 6
"""The worker is replaced after this many unanswered pings."""
_STARTING_PINGS = 24
"""This number of additional pings may stay unanswered at first: starting takes long on a busy machine."""
_CERTIFICATE_CHECK_S = 5.0
_QUEUE_BYTES = 512 * 1024
_RELAYS_PER_TURN = 100
"""Number of relays accepted at once, as in asyncio. One per turn would delay clients for seconds under load."""
_SHORTEST_TIMEOUT = struct.pack("ll", 0, 1)
"""A ``struct timeval``; zero would mean no timeout."""


class TcpSupervisor:
    """Runs the TCP worker for a started server whose settings leave the connections to it."""

    def __init__(
        self, server: DnsServer, policy: Policy, tls: CertificateFiles | None, capture_fd: int
    ) -> None:
        """``capture_fd`` is the memory for statistics; the caller keeps it open."""
        self._server = server
        self._capture_fd = capture_fd
        self._sockets = {bound: over for (over, _), bound in server.listening.items() if over in TRANSPORTS}
        # The worker has the limits and timeouts. This one counts only while relays of closed connections wait here.
        limits = replace(server.settings.stream, connections_max=2 * server.settings.stream.connections_max)
        self._relayed = StreamListeners(limits, server.streams.answer, lambda _: None, server.share)
        self._counters_fd = create_memory("counters", stats.BYTES)
        lines = stats.Stats(mmap.mmap(self._counters_fd, stats.BYTES))
        self.counters = {over: lines.line(number) for number, over in enumerate(TRANSPORTS)}
        self.process: subprocess.Popen[bytes] | None = None
        self._link: socket.socket | None = None
        self._table: Heap | None = None
        self._unanswered = 0
        self._certificate: list[bytes] = []
        """The contents of the certificate's files."""
        self.apply_policy(policy, tls)

    def apply_policy(self, policy: Policy, tls: CertificateFiles | None) -> None:
        """Use another policy, and load the certificate again."""
        self._rules = {"policy": to_row(policy)}
        self._send(ipc.POLICY, self._rules)
        paths = astuple(tls) if tls else ()
        self._certificate_paths = [path for path in paths if path]
        self._use_certificate(_read_files(self._certificate_paths))

    async def _follow_certificate(self) -> None:
        """Read the certificate in a thread, until cancelled."""
        while True:
            await next_period(_CERTIFICATE_CHECK_S)
            if paths := self._certificate_paths:
                contents = await run_in_own_thread(self, partial(_read_files, paths))
                if paths is self._certificate_paths:  # else a reload has read newer ones
                    self._use_certificate(contents)

    def _use_certificate(self, contents: list[bytes] | None) -> None:
        """Send the certificate if it has changed."""
        if contents is not None and contents != self._certificate:
            self._certificate = contents
            with suppress(OSError):
                self._send_certificate()

    def _send_certificate(self) -> None:
        with ExitStack() as closing:
            fds = []
            for content in self._certificate:
                fds.append(create_memory("certificate", len(content)))
                closing.callback(os.close, fds[-1])
                os.write(fds[-1], content)
            if fds:
                self._send(ipc.CERTIFICATE, {}, *fds)

    def show_table(self, table: Heap) -> None:
        """Answer from this table; it stays open until the next call, or the end of ``run``."""
        if table is not self._table:
            self._table = table
            self._send(ipc.TABLE, {}, *table.reader_fds)

    def is_hanging(self) -> bool:
        """Return whether there is a worker that does not respond."""
        process = self.process
        return process is not None and (self._unanswered >= _UNANSWERED_PINGS_LATE or is_stopped(process.pid))

    async def run(self) -> None:
        """Serve until cancelled."""
        following = start_task(self._follow_certificate(), "sends the certificate to the TCP worker")
        try:
            while True:
                await _until_readable(*self._sockets)
                await self._run_worker()
                faults.note_replaced_worker("the TCP worker")
        except OSError as error:
            logger.error("tcp_worker.failed", detail=str(error), instead="the main process answers")
            text = (
                "the TCP worker has failed, so the main process answers over TCP and TLS, slowly; see its log"
            )
            faults.begin(Fault(ANSWERS_SLOW, "warning", text), "TCP worker")
            await self._server.accept_connections()
        finally:
            following.cancel()
            os.close(self._counters_fd)
            await self._relayed.stop()

    async def _run_worker(self) -> None:
        """Return when a worker has ended. Raises ``OSError`` if it never worked."""
        link, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        with link:
            with theirs:
                theirs.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, _QUEUE_BYTES)
                process = start_module("node.dns.server.tcp_worker", [ipc.version()], theirs.fileno())
            link.setblocking(False)
            self.process = process
            self._link = link
            self._unanswered = -_STARTING_PINGS
            self._send(ipc.POLICY, self._rules)
            self._send_certificate()
            if self._table is not None:
                self._send(ipc.TABLE, {}, *self._table.reader_fds)
            setup = {"settings": asdict(self._server.settings.stream), "transports": [*self._sockets.values()]}
            sockets = [bound.fileno() for bound in self._sockets]
            self._send(ipc.SETUP, setup, self._counters_fd, self._capture_fd, *sockets)
            pinging = asyncio.create_task(self._ping(process))
            has_ended = False
            try:
                await self._read(link)
                has_ended = True
            finally:
                self.process = self._link = None
                pinging.cancel()
                process.kill()
                process.wait()
                _log_stderr(process)
                assert process.stderr is not None
                process.stderr.close()
                if has_ended:
                    logger.warning("tcp_worker.ended", detail=describe_exit(process.returncode))
                if self._table is not None:
                    self._table.clear_reader(READER)

    async def _read(self, link: socket.socket) -> None:
        has_worked = has_reported = False
        while True:
            await _until_readable(link)
            relays = []
            with ExitStack() as closing:
                for message, fds in islice(iter(lambda: ipc.receive(link), None), _RELAYS_PER_TURN):
                    try:
                        # An empty message is the end of the worker. If it never worked, another would fail,
                        # too.
                        if message[:1] == ipc.FAILED or not (message or has_worked):
                            raise ChildProcessError(ipc.read_text(message).strip() or "it ended at its start")
                        if not message:
                            return
                        if message[:1] != ipc.SANDBOX:
                            has_worked = True
                            self._unanswered = 0
                        elif not has_reported:  # else it could fill the log
                            has_reported = True
                            log_sandbox("TCP", message)
                        if fds:
                            client = _read_client(message, fds)
                            relays.append((closing.enter_context(socket.socket(fileno=fds.pop())), client))
                    except ValueError as error:
                        raise ChildProcessError(f"it sent an invalid message: {error}") from None
                    finally:
                        for fd in fds:
                            os.close(fd)
                closing.pop_all()
            await asyncio.gather(*(self._adopt(relay, client) for relay, client in relays))

    async def _adopt(self, relay: socket.socket, client: dict[str, Any]) -> None:
        # The worker may have kept this end, and can then make it blocking for us, too. It cannot change timeouts.
        for option in (socket.SO_RCVTIMEO, socket.SO_SNDTIMEO):
            relay.setsockopt(socket.SOL_SOCKET, option, _SHORTEST_TIMEOUT)
        connection = StreamConnection(self._relayed, client["over"])
        connection.address = client["address"]
        if connection.address:
            connection.packed_address = read_plain(connection.address).packed
        self._server.share.budget.charge(RELAY_S)
        await asyncio.get_running_loop().connect_accepted_socket(lambda: connection, relay)

    async def _ping(self, process: "subprocess.Popen[bytes]") -> None:
        """Kill a worker that hangs. Count pings instead of seconds, because this process may have been paused."""
        while self._unanswered < _UNANSWERED_PINGS_MAX:
            self._unanswered += 1
            self._send(ipc.PING, {})
            await next_period(_PING_INTERVAL_S)
            _log_stderr(process)
        logger.error("tcp_worker.hung", pid=process.pid)
        process.kill()

    def _send(self, kind: bytes, fields: dict[str, Any], *fds: int) -> None:
        """Send a message to the worker, if there is one. A worker that misses a message is replaced."""
        if self._link is not None and self.process is not None:
            try:
                ipc.send_json(self._link, kind, fields, list(fds))
            except OSError:
                self.process.kill()


def _read_client(message: bytes, fds: list[int]) -> dict[str, Any]:
    """Return the address and the transport of a relayed client. Raises ``ValueError``."""
    client = ipc.read_fields(message)
    if len(fds) != 1 or not ipc.is_socket(fds[0], socket.SOCK_STREAM):
        raise ValueError("a client needs one stream")
    if client.get("over") not in TRANSPORTS or not isinstance(client.get("address"), str):
        raise ValueError("a client needs an address and a transport")
    if client["address"]:  # empty if the client has already disconnected
        read_plain(client["address"])
    return client


def _read_files(paths: list[Path]) -> list[bytes] | None:
    """Return None if a file cannot be read. The server of this process reports that."""
    try:
        return [path.read_bytes() for path in paths]
    except OSError:
        return None


def _log_stderr(process: "subprocess.Popen[bytes]") -> None:
    if text := read_stderr(process):
        logger.error("tcp_worker.stderr", detail=text)


async def _until_readable(*sockets: socket.socket) -> None:
    loop = asyncio.get_running_loop()
    is_readable = asyncio.Event()
    for watched in sockets:
        loop.add_reader(watched, is_readable.set)
    try:
        await is_readable.wait()
    finally:
        for watched in sockets:
            loop.remove_reader(watched)
