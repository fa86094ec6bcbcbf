"""Opens files in folders that a less trusted user can write, as root does in the folder of the service's user."""

import errno
import os
import stat
from pathlib import Path


class NotRegularFile(OSError):
    """A path names a symbolic link, a named pipe, a device or a socket. ``strerror`` has the reason."""


def open_regular(path: Path | str, flags: int) -> int:
    """Return a descriptor, as the ``opener`` of ``open``. Raises ``NotRegularFile`` or another ``OSError``.

    A symbolic link could lead to any file, and a named pipe would block forever.
    """
    try:
        descriptor = os.open(path, flags | os.O_NOFOLLOW | os.O_NONBLOCK, 0o666)
    except OSError as error:
        if error.errno == errno.ELOOP:
            raise NotRegularFile(errno.ELOOP, "it is a symbolic link", str(path)) from None
        if error.errno != errno.ENXIO:  # ENXIO is for a socket, or a pipe without a reader
            raise
    else:
        if stat.S_ISREG(os.fstat(descriptor).st_mode):
            os.set_blocking(descriptor, True)
            return descriptor
        os.close(descriptor)
    raise NotRegularFile(errno.EINVAL, "it is not a regular file", str(path))
