"""Tries what a worker that was taken over would, and prints the actions that succeed.

Arguments: a folder, ``udp``, ``tcp`` or ``none``, and optionally ``without-landlock``.
"""

import ctypes
import errno
import fcntl
import json
import mmap
import os
import socket
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from unittest.mock import patch

from node.dns.table import layout
from node.dns.table.heap import Heap
from node.dns.worker import sandbox
from node.dns.worker.native import _address_of_read_only

_PTRACE_SEIZE = 0x4206
LIBC = ctypes.CDLL(None, use_errno=True)


def call(function: str, *arguments: int) -> None:
    if getattr(LIBC, function)(*map(ctypes.c_long, arguments)) < 0:
        raise OSError(ctypes.get_errno(), function)


def make_actions(folder: Path, victim: int) -> dict[str, Callable[[], object]]:
    heap = Heap()
    table = os.dup(heap.reader_fds[0])  # the actions outlive the heap
    mapped = mmap.mmap(table, layout.HEAP_OFFSET, access=mmap.ACCESS_READ)
    secret = folder / "secret"
    secret.write_text("secret")
    api = socket.socket(socket.AF_UNIX)
    tcp = socket.create_server(("127.0.0.1", 0))
    api.bind("api.sock")
    api.listen()
    first = socket.socket()
    second = socket.socket()
    return {
        "read a secret": secret.read_text,
        "list the data directory": lambda: list(folder.iterdir()),
        "write a file": lambda: (folder / "new").write_text(""),
        "change a mode": lambda: secret.chmod(0o644),
        "delete a file": secret.unlink,
        "read an environment": Path(f"/proc/{victim}/environ").read_bytes,
        "open other memory": lambda: os.open(f"/proc/{victim}/mem", os.O_RDONLY),
        "send a signal": lambda: os.kill(victim, 0),
        "send signals by a socket": lambda: fcntl.fcntl(first, fcntl.F_SETOWN, victim),
        "remove a timeout": lambda: first.setsockopt(socket.SOL_SOCKET, socket.SO_SNDTIMEO, bytes(16)),
        "trace": lambda: call("ptrace", _PTRACE_SEIZE, victim, 0, 0),
        "fork": lambda: os.fork() or os._exit(0),
        "reopen the table": lambda: os.open(f"/proc/self/fd/{table}", os.O_RDWR),
        "write by /proc/self/mem": lambda: os.open("/proc/self/mem", os.O_RDWR),
        "map the table writable": lambda: mmap.mmap(table, layout.HEAP_OFFSET),
        "mprotect the table": lambda: call("mprotect", _address_of_read_only(mapped), 1, mmap.PROT_WRITE),
        "punch a hole": lambda: call("madvise", _address_of_read_only(mapped), 1, mmap.MADV_REMOVE),
        "connect to the API": lambda: socket.socket(socket.AF_UNIX).connect(api.getsockname()),
        "open a UDP socket": lambda: socket.socket(type=socket.SOCK_DGRAM),
        "open a TCP socket": socket.socket,
        "connect": lambda: first.connect(tcp.getsockname()),
        "connect by sending": lambda: second.sendto(b"x", socket.MSG_FASTOPEN, tcp.getsockname()),
    }


def main(folder: Path, kind: str, *options: str) -> None:
    os.chdir(folder)
    victim = subprocess.Popen(["cat"], stdin=subprocess.PIPE, stdout=subprocess.DEVNULL)
    actions = make_actions(folder, victim.pid)
    if kind == "udp":
        del actions["connect"]  # it may call connect(2), but has no TCP socket
    if options:
        patch.object(sandbox, "_restrict_files", side_effect=OSError(errno.ENOSYS, "too old")).start()
    missing = {} if kind == "none" else sandbox.enter(folder if kind == "udp" else None, needs_open=False)
    succeeded = []
    refused = []
    for name, action in actions.items():
        try:
            action()
            succeeded.append(name)
        except OSError:
            refused.append(name)
    print(json.dumps({"missing": missing, "succeeded": succeeded, "refused": refused}), flush=True)
    try:
        os.execv("/bin/echo", ["echo", "executed"])
    except OSError:
        print("not executed")


if __name__ == "__main__":
    main(Path(sys.argv[1]), *sys.argv[2:])
