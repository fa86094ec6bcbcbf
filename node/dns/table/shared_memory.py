"""Memory that the main process shares with its workers, which it does not trust."""

import ctypes
import fcntl
import mmap
import os

from node.dns.table import layout

# Portable builds of Python, such as that of conda-forge, have neither these numbers of Linux nor os.memfd_create.
_MFD_CLOEXEC = 1
_MFD_ALLOW_SEALING = 2
_F_ADD_SEALS = 1033
_F_GET_SEALS = 1034
_F_SEAL_SEAL = 1
_F_SEAL_SHRINK = 2
_F_SEAL_GROW = 4

_SEALS = _F_SEAL_SHRINK | _F_SEAL_GROW | _F_SEAL_SEAL
"""These seals fix the size. If a worker could shrink the memory, the next access here would end in SIGBUS."""


class BadTable(Exception):
    """The shared memory is not a table in this program's format; the message says why."""


def create_memory(purpose: str, size: int) -> int:
    """Return the descriptor of new memory whose size nobody can change."""
    libc = ctypes.CDLL(None, use_errno=True)
    fd: int = libc.memfd_create(f"quorumdns-{purpose}".encode(), _MFD_CLOEXEC | _MFD_ALLOW_SEALING)
    if fd < 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))
    os.ftruncate(fd, size)
    fcntl.fcntl(fd, _F_ADD_SEALS, _SEALS)
    return fd


def is_memory(fd: int, size: int) -> bool:
    """Return whether a descriptor is from ``create_memory`` with this size, and not that of some file."""
    try:
        seals: int = fcntl.fcntl(fd, _F_GET_SEALS)
    except OSError:
        return False
    return seals & _SEALS == _SEALS and os.fstat(fd).st_size == size


def reopen(fd: int, mode: int) -> int:
    """Return another descriptor of the same memory, with ``os.O_RDONLY`` or ``os.O_RDWR``."""
    # A descriptor from dup(2) would have the same access mode as the original.
    return os.open(f"/proc/self/fd/{fd}", mode | os.O_CLOEXEC)


class MappedTable:
    """The answer table in a worker, from ``Heap.reader_fds``. Raises ``BadTable``."""

    def __init__(self, table: int, epochs: int, reader: int) -> None:
        self.buffer = mmap.mmap(table, layout.MAPPED_BYTES, access=mmap.ACCESS_READ)
        self.words = memoryview(self.buffer).cast("Q")
        if self.words[layout.WORD_MAGIC] != layout.MAGIC:
            raise BadTable("the shared memory holds no answer table")
        format_ = self.words[layout.WORD_FORMAT]
        if format_ != layout.FORMAT:
            raise BadTable(f"the answer table has format {format_}, this program reads {layout.FORMAT}")
        self.epoch = memoryview(mmap.mmap(epochs, layout.EPOCHS_BYTES)).cast("Q")[
            reader * layout.READER_WORDS :
        ]
        """Starts with the word in which the compiled reader announces its epoch; see ``node.dns.table.heap``."""
