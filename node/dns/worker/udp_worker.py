"""One UDP worker: ``main()`` and its loop.

It connects to the main process and gets sockets and table as file descriptors. When the main process ends, it
continues with the table as it is and connects to the next one. It has few imports, so that it starts fast and
stays small.
"""

import contextlib
import gc
import io
import json
import mmap
import os
import select
import signal
import socket
import sys
import time
from pathlib import Path
from typing import Any

from node.dns.rate_limit import ACCOUNTS_BYTES, Limiter
from node.dns.table.shared_memory import BadTable, MappedTable
from node.dns.worker import expiry, ipc, sandbox, stats
from node.dns.worker.backlog import NO_TICKET, WAIT_S_MAX, Backlog, limited_shed_response
from node.dns.worker.batch import Sender, SocketBatch, send_one
from node.dns.worker.native import BATCH, BATCHES, NativeReader, rejection_reason
from node.dns.worker.policy import Policy, from_row
from node.stats.memory import FIRST_UDP_LINE, CaptureMemory
from node.util.native_library import checksum

_CONNECT_INTERVAL_S = 0.05
_POLL_TIMEOUT_MS = 1000
_MISSING_S = 1.0
"""A worker ends when its directory has been missing for this time."""
_ROUNDS = 4
"""Maximum number of calls of ``serve`` for one socket before the others are served."""
_QUEUE_BYTES = 512 * 1024
_PRIORITY = -10


class UdpWorker:
    """The worker process. ``number`` is its index among the readers of the table."""

    def __init__(self, directory: Path, number: int, identity: str, orphan_life_s: float | None) -> None:
        self._directory = ipc.Directory(directory)
        self._number = number
        self._identity = identity
        self._orphan_life_s = orphan_life_s
        self._link: socket.socket | None = None
        """The connection to the main process, or None while there is none."""
        self._alone_since = time.monotonic()
        self._heard_at = time.monotonic()
        """When the last message of the main process came."""
        self._is_table_maintained = False
        """Whether the table is from the main process that is connected now."""
        self._maintained_at = self._heard_at
        """When the main process that maintains the table last sent a message.

        This differs from ``_heard_at`` if a new main process fails to start: it sends messages, but never
        updates the table.
        """
        self._missing_since: float | None = None
        self._next_try = 0.0
        # Not epoll: it makes the kernel search for a waiter with every datagram.
        self._poll = select.poll()
        # Python restarts poll after a signal. A byte in this pipe makes it return, so SIGTERM acts at once.
        wake, self._alarm = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
        self._poll.register(wake, select.POLLIN)
        signal.set_wakeup_fd(self._alarm)
        self._is_ending = False
        self._fds: list[int] = []
        """Counters, table, epochs, capture memory and sockets, for the next main process."""
        self._sockets: dict[int, tuple[socket.socket, SocketBatch]] = {}
        self._table: MappedTable | None = None
        self._capture: CaptureMemory | None = None
        self._backlog = Backlog()
        self._policy = Policy()
        self._accounts: mmap.mmap | None = None
        self._limiter: Limiter | None = None
        self._reader: NativeReader | None = None
        """None while the library does not fit this program: then all queries are forwarded."""
        self._refusal = ""
        """Why the library does not fit, as last reported to the main process."""
        self._counters = memoryview(bytearray(stats.LINE_WORDS * 8)).cast("Q")
        """This worker's line of the shared ``stats``; a private placeholder until ``_set_up``."""
        self._notices = expiry.Notices(self._counters[stats.NOTICE_WORDS])
        self._notice: bytes | None = None
        """The datagram with which the leader says that this node is behind."""

    def end(self) -> None:
        """Take no queries after the current batch, and wait at most ``WAIT_S_MAX`` (2 s) for forwarded ones."""
        self._is_ending = True

    def run(self) -> None:
        """Answer queries and handle the messages of the main process until ``end``."""
        while not self._is_ending:
            if self._link is None:
                self._connect()
            timeout_ms = _POLL_TIMEOUT_MS if self._link is not None else _CONNECT_INTERVAL_S * 1000
            for fd, _ in self._poll.poll(timeout_ms):
                served = self._sockets.get(fd)
                if served is None:  # not a DNS socket, so the main process or a signal woke us
                    self._read_messages()
                    continue
                self._serve(served[1])
        self._finish_forwarded()

    def _finish_forwarded(self) -> None:
        """Pass on the responses that the main process still owes. New queries wait in the sockets for the successor."""
        if self._link is None:
            return
        link_only = select.poll()
        link_only.register(self._link, select.POLLIN)
        deadline = time.monotonic() + WAIT_S_MAX
        while any(self._backlog.by_kind) and time.monotonic() < deadline:  # a lost link clears the backlog
            link_only.poll(_CONNECT_INTERVAL_S * 1000)
            self._read_messages()

    def _serve(self, batch: SocketBatch) -> None:
        """Answer a socket's waiting queries, or forward them if the table is unusable."""
        if self._reader is None or self._has_expired():
            batch.forward_batch()
            return
        for _ in range(_ROUNDS):
            if batch.serve(self._reader) < BATCH * BATCHES:  # only a full round suggests that more are waiting
                break

    def _has_expired(self) -> bool:
        return self._table is not None and (expiry.has_expired(self._table.words) or self._notices.is_behind())

    def fail(self, text: str) -> None:
        """Report why this worker ends, over the connection if possible: nobody reads an adopted worker's stderr."""
        if self._link is None:
            print(text, file=sys.stderr)  # noqa: T201 - the main process logs it
        self._send(ipc.FAILED + text.encode()[-ipc.TEXT_BYTES_MAX :])

    # --- the main process ---------------------------------------------------------------------

    def _connect(self) -> None:
        now = time.monotonic()
        if now < self._next_try:
            return
        self._next_try = now + _CONNECT_INTERVAL_S
        if self._is_abandoned(now):
            self.end()
            return
        link = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        link.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, _QUEUE_BYTES)
        try:
            link.connect(self._directory.socket_path)
            link.setblocking(False)
            hello = {
                "version": ipc.version(),
                "number": self._number,
                "pid": os.getpid(),
                "identity": self._identity,
                "ready": self._table is not None,
            }
            # A new worker has no descriptors yet. With those of an older one, a new main process can adopt it.
            ipc.send_json(link, ipc.HELLO, hello, self._fds)
        except OSError:
            link.close()
            return
        self._link = link
        self._poll.register(link.fileno(), select.POLLIN)

    def _is_abandoned(self, now: float) -> bool:
        """Say whether to end because no main process will connect."""
        if self._directory.is_there():
            self._missing_since = None
        elif self._missing_since is None:
            self._missing_since = now
        elif now - self._missing_since > _MISSING_S:
            return True
        return self._orphan_life_s is not None and now - self._alone_since > self._orphan_life_s

    def _read_messages(self) -> None:
        for _ in range(BATCH):
            if self._link is None:
                return
            received = ipc.receive(self._link)
            if received is None:
                return
            message, fds = received
            if not message:  # the main process has closed the connection
                self._poll.unregister(self._link.fileno())
                self._link.close()
                self._link = None
                self._is_table_maintained = False
                self._backlog.clear()
                self._alone_since = time.monotonic()
                return
            self._heard_at = time.monotonic()
            self._handle(message, fds)
            if self._is_table_maintained:
                self._maintained_at = self._heard_at

    def _handle(self, message: bytes, fds: list[int]) -> None:
        match message[:1]:
            case ipc.ANSWER:
                number, sender, packet = ipc.unpack_packet(message)
                self._backlog.release(sender.ticket)
                bound = self._find_socket(number)
                if packet and bound is not None and not send_one(bound, packet, sender):
                    self._counters[stats.UNSENT] += 1
            case ipc.RELEASE:
                for (ticket,) in ipc.TICKET.iter_unpack(message[1:]):
                    self._backlog.release(ticket)
            case ipc.SETUP:
                self._set_up(fds, ipc.read_fields(message))
                self._is_table_maintained = True
            case ipc.TABLE:
                self._switch_table(*fds)
                self._is_table_maintained = True
            case ipc.POLICY:
                self._apply_policy(ipc.read_fields(message))
            case ipc.STOP:
                self.end()
            case ipc.PING:
                self._send(ipc.PONG)
                if self._is_table_maintained and not self._notices.is_behind():
                    # The main process has returned before the leader's notice took effect.
                    self._notices.forget()
                self._load_reader()
                if message == ipc.PING_AND_CLEAR:
                    self._backlog.clear()

    def _find_socket(self, number: int) -> socket.socket | None:
        return next((bound for bound, batch in self._sockets.values() if batch.number == number), None)

    def _set_up(self, fds: list[int], rules: dict[str, Any]) -> None:
        """Start answering with these counters, table and sockets."""
        counters, table, epochs, capture, *sockets = fds
        self._fds = fds
        self._capture = CaptureMemory(capture)
        all_lines = stats.Stats(mmap.mmap(counters, stats.BYTES))
        self._counters = all_lines.line(self._number)
        self._notices = expiry.Notices(all_lines.words[stats.NOTICE_WORDS])
        self._accounts = mmap.mmap(counters, ACCOUNTS_BYTES, offset=stats.BYTES)
        self._table = MappedTable(table, epochs, self._number)
        self._apply_policy(rules)
        self._load_reader()
        for number, fd in enumerate(sockets):
            bound = socket.socket(fileno=os.dup(fd))
            self._sockets[bound.fileno()] = bound, SocketBatch(number, bound, self._forward, self._backlog)
            self._poll.register(bound.fileno(), select.POLLIN)
        missing = sandbox.enter(self._directory.path, needs_open=self._reader is None)
        self._send(ipc.SANDBOX + json.dumps(missing).encode())
        gc.collect()
        gc.freeze()
        gc.disable()

    def _apply_policy(self, rules: dict[str, Any]) -> None:
        self._policy = from_row(rules["policy"])
        self._notice = bytes.fromhex(rules["notice"]) or None
        self._limiter = None
        if self._policy.limiter is not None and self._accounts is not None:
            key = bytes.fromhex(rules["key"])
            self._limiter = Limiter(self._accounts, rules["rows"], self._number, self._policy.limiter, key)
        if self._reader is not None:
            self._reader.set_policy(self._policy)
            self._reader.use_limiter(self._limiter)

    def _load_reader(self) -> None:
        """Load the compiled reader unless it is in use. During an upgrade the library may not fit for a moment."""
        if self._reader is not None or self._table is None or self._capture is None:
            return
        self._report_reader(rejection_reason())
        if self._refusal:
            return
        self._reader = NativeReader()
        self._reader.use_counters(self._counters)
        self._reader.use_capture(self._capture, FIRST_UDP_LINE + self._number)
        self._reader.set_policy(self._policy)
        self._reader.use_limiter(self._limiter)
        self._reader.use_table(self._table.buffer, self._table.epoch)

    def _report_reader(self, refusal: str) -> None:
        """Report a changed reason to the main process, which logs it."""
        if refusal != self._refusal:
            self._refusal = refusal
            self._send(ipc.READER + refusal.encode()[-ipc.TEXT_BYTES_MAX :])

    def _send(self, message: bytes) -> None:
        if self._link is not None:
            with contextlib.suppress(OSError):
                self._link.send(message, socket.MSG_DONTWAIT)

    def _switch_table(self, table: int, epochs: int) -> None:
        """Answer from another table."""
        self._table = MappedTable(table, epochs, self._number)
        if self._reader is not None:
            self._reader.use_table(self._table.buffer, self._table.epoch)
        for fd in self._fds[1:3]:
            os.close(fd)
        self._fds[1:3] = table, epochs
        self._notices.forget()

    def _forward(self, number: int, packet: bytes, sender: Sender) -> None:
        """Forward a packet from the socket with this number to the main process.

        The packet is shed if it got no place in the backlog (no ticket), or if the queue to the main process is
        full. The worker answers SERVFAIL itself if it has no main process, or if the table has expired and that
        process is silent. The leader's notice that this node is behind also arrives here, and is not forwarded.
        """
        if packet == self._notice:
            self._notices.note(self._maintained_at)
            self._backlog.release(sender.ticket)
            return
        if self._link is None or (
            self._has_expired() and time.monotonic() - self._heard_at > expiry.MAIN_SILENT_S
        ):
            self._counters[stats.UNCONNECTED] += 1
            self._backlog.release(sender.ticket)
            bound = self._find_socket(number)
            if bound is not None and expiry.is_query(packet):
                send_one(bound, expiry.servfail(packet), sender)
            return
        if sender.ticket == NO_TICKET:
            self._shed(number, packet, sender)
            return
        try:
            self._link.send(ipc.pack_packet(ipc.QUESTION, number, sender, packet), socket.MSG_DONTWAIT)
            self._counters[stats.FORWARDED] += 1
        except OSError:
            self._backlog.release(sender.ticket)
            self._shed(number, packet, sender)

    def _shed(self, number: int, packet: bytes, sender: Sender) -> None:
        self._counters[stats.SHED] += 1
        response = limited_shed_response(packet, sender.address()[0], self._limiter)
        bound = self._find_socket(number)
        if response and bound is not None:
            send_one(bound, response, sender)


def _format_traceback(error: Exception) -> str:
    """Return the traceback of an error, formatted by the interpreter itself.

    This avoids the module ``traceback``: importing it at the start takes memory, and the sandbox may forbid
    importing it later.
    """
    with contextlib.redirect_stderr(io.StringIO()) as output:
        sys.__excepthook__(type(error), error, error.__traceback__)
    return output.getvalue()


def main(arguments: list[str]) -> int:
    """Run a worker. Arguments: directory, number, identity, seconds to live without a main process or ``-``."""
    directory, number, identity, life = arguments
    ipc.version()  # cache it now: the files may be replaced later
    with contextlib.suppress(OSError):
        checksum()
    worker = UdpWorker(Path(directory), int(number), identity, None if life == "-" else float(life))
    signal.signal(signal.SIGTERM, lambda *_: worker.end())
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    with contextlib.suppress(OSError):
        os.setpriority(os.PRIO_PROCESS, 0, _PRIORITY)
    try:
        worker.run()
    except BadTable as error:
        worker.fail(str(error))
        return 3
    except Exception as error:
        worker.fail(_format_traceback(error))
        return 70
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
