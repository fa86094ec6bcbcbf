"""One UDP worker: ``main()`` and its loop.

It connects to the main process and gets sockets and table as file descriptors. When the main process ends, it
continues with the table as it is and connects to the next one. It has few imports, so that it starts fast and
stays small.
"""

import contextlib
import gc
import mmap
import os
import select
import signal
import socket
import sys
import time
import traceback
from itertools import islice
from pathlib import Path
from typing import Any

from node.dns.rate_limit import ACCOUNTS_BYTES, Limiter
from node.dns.table import layout
from node.dns.table.reader import BadTable, Reader
from node.dns.worker import expiry, ipc, stats
from node.dns.worker.batch import BATCH, Sender, SystemBatch, send_one
from node.dns.worker.cache import AnswerCache
from node.dns.worker.native import NativeBatch, NativeReader, checksum, load_library, rejection_reason
from node.dns.worker.policy import Policy, from_row
from node.dns.worker.slow_path import Clients, SlowPath

_CONNECT_INTERVAL_S = 0.05
_LOOK_UP_MS = 1000
_MISSING_S = 1.0
"""A worker ends when its directory has been missing for this time."""
_ROUNDS = 4
"""Calls of ``serve`` for one socket before the others are served."""
_QUEUE_BYTES = 512 * 1024
_PRIORITY = -10
_TEXT_BYTES_MAX = 4000
_NAMES_MAX = 200
"""Names of recent queries in a reply to the main process."""


class UdpWorker:
    """The worker process. ``number`` is its index among the readers of the table."""

    def __init__(self, directory: Path, number: int, identity: str, orphan_life_s: float | None) -> None:
        self._directory = ipc.Directory(directory)
        self._number = number
        self._identity = identity
        self._orphan_life_s = orphan_life_s
        self._link: socket.socket | None = None
        self._alone_since = time.monotonic()
        self._heard_at = time.monotonic()
        """When the last message of the main process came."""
        self._missing_since: float | None = None
        self._next_try = 0.0
        # Not epoll: it makes the kernel search for a waiter with every datagram.
        self._poll = select.poll()
        wake, self._alarm = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
        self._poll.register(wake, select.POLLIN)
        signal.set_wakeup_fd(self._alarm)
        self._is_ending = False
        self._fds: list[int] = []
        """Counters, table and sockets, for the next main process."""
        self._sockets: dict[int, tuple[socket.socket, SystemBatch]] = {}
        self._cache: AnswerCache | None = None
        self._policy = Policy()
        self._accounts: mmap.mmap | None = None
        self._clients = Clients(self._policy, None)
        self._native: NativeReader | None = None
        self._is_compiled = False
        """Use the compiled reader if it fits."""
        self._refusal = ""
        """Why it is not used, as last reported to the main process."""
        self._line = memoryview(bytearray(stats.LINE_WORDS * 8)).cast("Q")

    def end(self) -> None:
        """End after the current batch."""
        self._is_ending = True

    def run(self) -> None:
        while not self._is_ending:
            if self._link is None:
                self._connect()
            self._set_epoch(layout.IDLE)
            ready = self._poll.poll(_LOOK_UP_MS if self._link is not None else _CONNECT_INTERVAL_S * 1000)
            if self._cache is not None:
                self._set_epoch(self._cache.reader.words[layout.WORD_EPOCH])
                self._cache.catch_up()
            for fd, _ in ready:
                served = self._sockets.get(fd)
                if served is None:
                    self._read_messages()
                    continue
                self._serve(served[1])
        self._set_epoch(0)

    def _serve(self, batch: SystemBatch) -> None:
        if self._has_expired():
            batch.forward_batch()
            return
        for _ in range(_ROUNDS):
            if batch.serve() < batch.turn:
                break
            self._renew()

    def _has_expired(self) -> bool:
        return self._cache is not None and expiry.has_expired(self._cache.reader.words)

    def fail(self, text: str) -> None:
        """Say why this worker ends. The connection is the better way: an adopted worker's stderr has no reader."""
        if self._link is None:
            print(text, file=sys.stderr)  # noqa: T201 - the main process logs it
        self._send(ipc.FAILED + text.encode()[-_TEXT_BYTES_MAX:])

    # --- epochs ----------------------------------------------------------------------------------

    def _set_epoch(self, epoch: int) -> None:
        if self._cache is not None:
            self._cache.reader.words[layout.READER_WORD + self._number * layout.READER_WORDS] = epoch

    def _renew(self) -> None:
        """Enter the current epoch between two batches, when no part of the table is in use."""
        assert self._cache is not None
        self._set_epoch(self._cache.reader.words[layout.WORD_EPOCH])
        self._cache.catch_up()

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
                "identity": self._identity,
                "ready": self._cache is not None,
            }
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
            if not message:
                self._poll.unregister(self._link.fileno())
                self._link.close()
                self._link = None
                self._alone_since = time.monotonic()
                return
            self._heard_at = time.monotonic()
            self._handle(message, fds)

    def _handle(self, message: bytes, fds: list[int]) -> None:
        match message[:1]:
            case ipc.ANSWER:
                number, sender, packet = ipc.unpack_packet(message)
                bound = self._bound(number)
                if bound is not None and not send_one(bound, packet, sender):
                    self._line[stats.UNSENT] += 1
            case ipc.SETUP:
                self._set_up(fds, ipc.read_fields(message))
            case ipc.TABLE:
                self._switch(fds[0])
            case ipc.POLICY:
                self._apply_policy(ipc.read_fields(message))
            case ipc.STOP:
                self.end()
            case ipc.PING:
                names = (name for _, batch in self._sockets.values() for name in batch.take_names())
                self._send(ipc.PONG + b"".join(islice(names, _NAMES_MAX)))
                self._choose_reader()

    def _bound(self, number: int) -> socket.socket | None:
        return next((bound for bound, batch in self._sockets.values() if batch.number == number), None)

    def _set_up(self, fds: list[int], rules: dict[str, Any]) -> None:
        """Start answering with these counters, table and sockets."""
        counters, table, *sockets = fds
        self._fds = fds
        self._line = stats.Stats(mmap.mmap(counters, stats.BYTES)).line(self._number)
        self._accounts = mmap.mmap(counters, ACCOUNTS_BYTES, offset=stats.BYTES)
        self._cache = AnswerCache(self._opened(table), self._line)
        self._apply_policy(rules)
        for number, fd in enumerate(sockets):
            bound = socket.socket(fileno=os.dup(fd))
            self._sockets[bound.fileno()] = bound, self._batch(number, bound)
            self._poll.register(bound.fileno(), select.POLLIN)
        gc.collect()
        gc.freeze()
        gc.disable()

    def _apply_policy(self, rules: dict[str, Any]) -> None:
        self._clients.close()
        self._policy = from_row(rules["policy"])
        limits, limiter = self._policy.limiter, None
        if limits is not None and self._accounts is not None:
            key = bytes.fromhex(rules["key"])
            limiter = Limiter(self._accounts, rules["rows"], self._number, limits, key)
        self._clients = Clients(self._policy, limiter)
        if self._cache is not None:
            self._cache.forget_all()
            self._use_slow_path()
        self._is_compiled, self._refusal = rules["compiled"], ""
        self._choose_reader()

    def _choose_reader(self) -> None:
        """Use the compiled reader if it fits, else only the Python reader.

        During an upgrade the library may not fit for a moment.
        """
        library = load_library() if self._is_compiled else None
        self._report_reader(rejection_reason() if self._is_compiled and library is None else "")
        if (library is None) == (self._native is None):
            return
        self._native = None if library is None else NativeReader(library)
        for fd, (bound, batch) in self._sockets.items():
            self._sockets[fd] = bound, self._batch(batch.number, bound)

    def _report_reader(self, refusal: str) -> None:
        """Report a changed reason to the main process, which logs it."""
        if refusal != self._refusal:
            self._refusal = refusal
            self._send(ipc.READER + refusal.encode()[-_TEXT_BYTES_MAX:])

    def _send(self, message: bytes) -> None:
        if self._link is not None:
            with contextlib.suppress(OSError):
                self._link.send(message, socket.MSG_DONTWAIT)

    def _batch(self, number: int, bound: socket.socket) -> SystemBatch:
        arguments = number, bound, self._new_slow_path(), self._forward
        return SystemBatch(*arguments) if self._native is None else NativeBatch(*arguments, self._native)

    def _new_slow_path(self) -> SlowPath:
        assert self._cache is not None
        return SlowPath(self._cache, self._clients, self._policy)

    def _use_slow_path(self) -> None:
        slow_path = self._new_slow_path()
        for _, batch in self._sockets.values():
            batch.use(slow_path)

    def _switch(self, table: int) -> None:
        """Answer from another table with an empty cache."""
        old, self._cache = self._cache, AnswerCache(self._opened(table), self._line)
        self._use_slow_path()
        os.close(self._fds[1])
        self._fds[1] = table
        if old is not None:
            old.forget_all()
            old.reader.close()

    def _opened(self, table: int) -> Reader:
        """Map a table and set our epoch before reading it, so that the writer does not reuse blocks."""
        reader = Reader(mmap.mmap(table, layout.MAPPED_BYTES))
        line = layout.READER_WORD + self._number * layout.READER_WORDS
        reader.words[line] = reader.words[layout.WORD_EPOCH]
        return reader

    def _forward(self, number: int, packet: bytes, sender: Sender) -> None:
        """Forward a packet to the main process; drop it if the queue is full."""
        if self._link is None or (
            self._has_expired() and time.monotonic() - self._heard_at > expiry.MAIN_SILENT_S
        ):
            self._line[stats.UNCONNECTED] += 1
            bound = self._bound(number)
            if bound is not None and expiry.is_query(packet):
                send_one(bound, expiry.servfail(packet), sender)
            return
        try:
            self._link.send(ipc.pack_packet(ipc.QUESTION, number, sender, packet), socket.MSG_DONTWAIT)
            self._line[stats.FORWARDED] += 1
        except OSError:
            self._line[stats.SHED] += 1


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
    except Exception:
        worker.fail(traceback.format_exc())
        return 70
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
