"""Standard error, standard output and journald, without waiting for their readers.

The descriptors stay blocking. Other processes share that flag, such as the shell of a terminal, and it has no
effect on a file whose disk hangs. So one thread does the writes.
"""

import io
import os
import select
import socket
import sys
import threading
from typing import TextIO

from node.util.threads import WriteQueue

JOURNAL_SOCKET = "/run/systemd/journal/socket"
_LINE_CHARACTERS_MAX = 64 * 1024
"""A longer text is written before its line has ended."""

log_queue = WriteQueue()


class QueuedStream(io.TextIOBase):
    """A text stream that passes whole lines to ``log_queue``."""

    encoding = "utf-8"

    def __init__(self, stream: TextIO) -> None:
        self._stream = stream  # keeps the descriptor open
        self._descriptor = stream.fileno()
        self._unfinished = threading.local()
        """The beginning of each thread's line: ``print`` writes a text and its newline separately."""
        self._is_cut = False
        """Whether an error has left half a line in the file."""

    def fileno(self) -> int:
        return self._descriptor

    def isatty(self) -> bool:
        return os.isatty(self._descriptor)

    def writable(self) -> bool:
        return True

    def write(self, text: str) -> int:
        self._unfinished.text = line = getattr(self._unfinished, "text", "") + text
        if line.endswith("\n") or len(line) > _LINE_CHARACTERS_MAX:
            self.flush()
        return len(text)

    def flush(self) -> None:
        """Queue the unfinished line of this thread; this does not wait, either."""
        if line := getattr(self._unfinished, "text", ""):
            self._unfinished.text = ""
            log_queue.add(self.write_now, line.encode("utf-8", "backslashreplace"))

    def write_now(self, lines: list[bytes]) -> int:
        """Write in the thread of the queue; return how many lines a closed pipe or a full disk has not taken."""
        data = b"".join([b"\n", *lines] if self._is_cut else lines)
        sent = 0
        while sent < len(data):
            try:
                sent += os.write(self._descriptor, data[sent:])
            except BlockingIOError:  # another process has set O_NONBLOCK
                poll = select.poll()
                poll.register(self._descriptor, select.POLLOUT)
                poll.poll()
            except OSError:
                if sent:
                    self._is_cut = not data.endswith(b"\n", 0, sent)
                return min(len(lines), data.count(b"\n", sent))
        self._is_cut = False
        return 0


def queue_standard_streams() -> QueuedStream:
    """Replace ``sys.stdout`` and ``sys.stderr`` with queued streams.

    This also covers warnings, tracebacks and libraries, which write to them. Returns the new ``sys.stderr``.
    """
    sys.stdout = _queued(sys.stdout)
    sys.stderr = stderr = _queued(sys.stderr)
    return stderr


def _queued(stream: TextIO | QueuedStream | None) -> QueuedStream:
    """``stream`` is None if the process was started with a closed descriptor."""
    if isinstance(stream, QueuedStream):
        return stream
    return QueuedStream(stream or open(os.devnull, "w"))  # noqa: PTH123 - it stays open


class StderrLogger:
    """The logger of structlog for standard error."""

    def __init__(self, stderr: QueuedStream) -> None:
        self._write = stderr.write_now

    def msg(self, line: str) -> None:
        log_queue.add(self._write, f"{line}\n".encode("utf-8", "backslashreplace"))

    debug = info = warning = warn = error = exception = critical = fatal = log = msg


class JournalLogger:
    """Sends datagrams to journald; if that fails, writes the line to standard error."""

    def __init__(self, stderr: QueuedStream, path: str = JOURNAL_SOCKET) -> None:
        self._stderr = stderr
        self._path = path
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_CLOEXEC)

    def msg(self, datagram: bytes) -> None:
        log_queue.add(self._send, datagram)

    debug = info = warning = warn = error = exception = critical = fatal = log = msg

    def _send(self, datagrams: list[bytes]) -> int:
        dropped = 0
        for datagram in datagrams:
            try:
                self._socket.sendto(datagram, self._path)
            except OSError:
                first_line = datagram.partition(b"\n")[0].removeprefix(b"MESSAGE=")
                dropped += self._stderr.write_now([first_line + b"\n"])
        return dropped
