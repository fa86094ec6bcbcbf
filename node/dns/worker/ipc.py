"""Messages between the UDP workers and the main process.

They use SOCK_SEQPACKET; the first byte is the kind. Sockets and tables are sent as file descriptors. Both
processes must run as the same user, which the kernel reports. The main process trusts nothing that a worker sends.
"""

import contextlib
import json
import os
import socket
import stat
import struct
from functools import cache
from pathlib import Path
from typing import Any
from zlib import crc32

from node.dns.table import layout
from node.dns.worker.batch import Sender

FORMAT = 11
"""Version of these messages; increase it with every change.

``HELLO``, ``PING`` and ``STOP`` must stay as they are: the next version uses them to replace the workers of this one.
A new field in ``HELLO`` is no change, because other versions ignore it.
"""
SOCKET_NAME = "workers.sock"
MESSAGE_BYTES_MAX = 65_535 + 256
FDS_MAX = 64
PROC = Path("/proc")

# Messages from a worker:
HELLO = b"H"
"""The first message has the worker's number and version, and its descriptors if it already answers."""
QUESTION = b"Q"
"""The worker cannot answer this packet."""
PONG = b"P"
READER = b"R"
"""The text says why the worker does not use the compiled reader; it is empty if it does."""
FAILED = b"E"
"""The text says why the worker ends."""
SANDBOX = b"B"
"""Before it reads a packet, the worker lists the protections that it lacks, with the reasons."""

# Messages to a worker:
SETUP = b"C"
"""The worker gets its sockets and shared memory."""
TABLE = b"T"
POLICY = b"L"
ANSWER = b"A"
"""The worker is to send this response to a QUESTION, unless it is empty, and to release the ticket."""
RELEASE = b"F"
"""The worker is to release these tickets. Their responses come later, or never."""
STOP = b"S"
PING = b"I"
PING_AND_CLEAR = PING + b"C"
"""A UDP worker is also to clear its backlog: a ticket is lost if the main process drops a message or its reply."""
CERTIFICATE = b"K"
"""The TCP worker gets copies of the certificate, its key and perhaps a CA."""

TEXT_BYTES_MAX = 4000

TICKET = struct.Struct("<I")
_ENVELOPE = struct.Struct("<BBBI")
"""Number of the socket, sizes of the sender's address and of the ancillary data, and the ticket."""


@cache
def version() -> str:
    """Return the version that a worker and the main process must share: formats, and a checksum of the code."""
    package = Path(__file__).parent.parent
    outside = ("stats/memory.py", "util/native_library.py", "util/shared_words.py")
    paths = (*package.rglob("*.py"), *package.rglob("*.so"), *(package.parent / name for name in outside))
    checksum = 0
    for path in sorted(paths):
        checksum = crc32(path.read_bytes(), checksum)
    return f"{FORMAT}.{layout.FORMAT}.{checksum:08x}"


def pack_packet(kind: bytes, number: int, sender: Sender, packet: bytes) -> bytes:
    """Return a message with a packet and its sender."""
    head = _ENVELOPE.pack(number, len(sender.name), len(sender.control), sender.ticket)
    return b"".join((kind, head, sender.name, sender.control, packet))


def unpack_packet(message: bytes) -> tuple[int, Sender, bytes]:
    """Return the socket's number, the sender and the packet. Raises ``ValueError``."""
    if len(message) <= _ENVELOPE.size:
        raise ValueError("the message is cut off")
    number, name_bytes, control_bytes, ticket = _ENVELOPE.unpack_from(message, 1)
    name_start = 1 + _ENVELOPE.size
    control_start = name_start + name_bytes
    packet_start = control_start + control_bytes
    sender = Sender(message[name_start:control_start], message[control_start:packet_start], ticket)
    return number, sender, message[packet_start:]


def send_json(link: socket.socket, kind: bytes, fields: dict[str, Any], fds: list[int]) -> None:
    """Send a message with named fields and file descriptors. Raises ``OSError``."""
    socket.send_fds(link, [kind + json.dumps(fields).encode()], fds)


def receive(link: socket.socket) -> tuple[bytes, list[int]] | None:
    """Receive a message and its file descriptors; None if none is waiting, an empty message at the end."""
    try:
        message, fds, _, _ = socket.recv_fds(link, MESSAGE_BYTES_MAX, FDS_MAX, socket.MSG_DONTWAIT)
    except BlockingIOError:
        return None
    except OSError:
        return b"", []
    return message, list(fds)


def read_fields(message: bytes) -> dict[str, Any]:
    """Parse the named fields of a message. Raises ``ValueError``."""
    with contextlib.suppress(RecursionError):
        fields = json.loads(message[1:])
        if isinstance(fields, dict):
            return fields
    raise ValueError("the message is not a map")


def read_text(message: bytes) -> str:
    """Return the text of a message, or its start."""
    return message[1 : 1 + TEXT_BYTES_MAX].decode("utf-8", "replace")


class Directory:
    """The runtime directory, which is opened once and then used by its descriptor.

    The path of a socket is limited to 108 bytes. A path below ``/proc/self/fd`` is always short enough.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        self._fd = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        self._identity = _identity(os.fstat(self._fd))

    @property
    def socket_path(self) -> str:
        """Path of the main process's socket; without ``/proc`` it is the full path, which must be short."""
        through = PROC / f"self/fd/{self._fd}"
        return str((through if through.is_dir() else self.path) / SOCKET_NAME)

    def is_there(self) -> bool:
        """Say whether the directory still exists at its path."""
        try:
            return _identity(self.path.stat()) == self._identity
        except PermissionError:  # root without capabilities, below the directory of another user
            return os.fstat(self._fd).st_nlink > 0
        except OSError:
            return False

    def close(self) -> None:
        os.close(self._fd)


def peer_credentials(link: socket.socket) -> tuple[int, int]:
    """Return the process ID and user ID of the other end (SO_PEERCRED)."""
    pid, uid, _ = struct.unpack("3i", link.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))
    return pid, uid


def is_socket(fd: int, kind: socket.SocketKind) -> bool:
    """Return whether a received descriptor is a socket of this kind."""
    if not stat.S_ISSOCK(os.fstat(fd).st_mode):
        return False
    with socket.socket(fileno=os.dup(fd)) as duplicate:
        return duplicate.type == kind


def _identity(status: os.stat_result) -> tuple[int, int]:
    return status.st_dev, status.st_ino
