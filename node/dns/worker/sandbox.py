"""Takes from a DNS worker all rights that it does not need, before it reads the first packet.

Workers parse packets from the internet in C. Somebody who takes one over must not get the node's secrets or data
directory, and must not change the answer table. ``docs/security.md`` says what each protection prevents.
"""

import contextlib
import ctypes
import fcntl
import os
import socket
import struct
import sys
import termios
from collections.abc import Callable, Iterable
from pathlib import Path

from node.dns.worker.seccomp import INSTRUCTION, MACHINES, SyscallRule, build_filter

PROTECTIONS = ("no_new_privs", "no_capabilities", "landlock", "seccomp")

_PR_SET_SECCOMP = 22
_PR_SET_NO_NEW_PRIVS = 38
_SECCOMP_MODE_FILTER = 2
CAPABILITY_VERSION_3 = 0x2008_0522

# The system calls of landlock(7) have these numbers on all machines.
_CREATE_RULESET = 444
_ADD_RULE = 445
_RESTRICT_SELF = 446

_ASK_VERSION = 1
_PATH_BENEATH = 1
_READ_FILE = 1 << 2
_READ_DIRECTORY = 1 << 3
_CONNECT_UNIX = 1 << 16
_WRITE_FILE = 1 << 1
_REMOVE_FILE = 1 << 5
_MAKE_FILE = 1 << 8
_TRUNCATE = 1 << 14
_READ = _READ_FILE | _READ_DIRECTORY
_FILE_RIGHTS = {1: (1 << 13) - 1, 2: 1 << 13, 3: 1 << 14, 5: 1 << 15, 9: _CONNECT_UNIX}
"""The rights on files, by the version of Landlock that added them."""
_TCP_VERSION = 4
_BIND_AND_CONNECT = 0b11
_SCOPE_VERSION = 6
_ABSTRACT_SOCKETS_AND_SIGNALS = 0b11

_ALWAYS_PERMITTED = (
    *("recvmmsg", "recvmsg", "recvfrom", "getsockname", "getpeername", "getsockopt"),
    *("poll", "ppoll", "epoll_wait", "epoll_pwait", "epoll_ctl"),
    *("read", "pread64", "write", "writev", "close", "lseek", "dup"),
    *("fstat", "newfstatat", "stat", "statx", "getdents64", "getcwd"),
    *("mmap", "munmap", "mremap", "mprotect", "madvise", "brk", "futex", "getrandom"),
    *("clock_gettime", "gettimeofday", "time", "clock_nanosleep", "sched_yield", "restart_syscall"),
    *(
        "rt_sigaction",
        "rt_sigprocmask",
        "rt_sigreturn",
        "sigaltstack",
        "getpid",
        "gettid",
        "exit",
        "exit_group",
    ),
)
_FILE_CALLS = (
    *("open", "openat", "lstat", "readlink", "readlinkat", "access", "faccessat", "geteuid"),
    *("pwrite64", "ftruncate", "unlink", "unlinkat"),
)
"""What Python and SQLite need to work with files."""
_SOCKET_TYPE_BITS = 0xF


def enter(directory: Path | None, *, needs_open: bool) -> dict[str, str]:
    """Restrict this process, which has one thread, for good. Return the protections that failed, with the reasons.

    ``directory`` has the socket to which a UDP worker connects; None is for the TCP worker. ``needs_open`` says that
    the worker cannot do without open(2). Else it may call it only if Landlock limits the files.
    """
    missing: dict[str, str] = {}

    def apply(name: str, restrict: Callable[[], object]) -> None:
        try:
            restrict()
        except OSError as error:
            missing[name] = error.strerror or str(error)

    apply("no_new_privs", lambda: call_libc("prctl", _PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0))
    apply("no_capabilities", _drop_capabilities)
    apply("landlock", lambda: _restrict_files({directory: _CONNECT_UNIX} if directory else {}))
    rules = _permitted_calls(is_udp=directory is not None, may_open=needs_open or "landlock" not in missing)
    apply("seccomp", lambda: _restrict_calls(rules))
    return missing


def confine_to_folder(folder: Path, libraries: Iterable[Path]) -> None:
    """Leave a process with one thread only the files in ``folder`` and its code: no sockets, and no programs.

    This is for the reader of uploaded files. A protection that the kernel lacks is left out; the workers report that.
    """
    rights = dict.fromkeys(filter(Path.is_dir, libraries), _READ)
    rights[folder] = _READ | _WRITE_FILE | _REMOVE_FILE | _MAKE_FILE | _TRUNCATE
    rules = [SyscallRule(name) for name in (*_ALWAYS_PERMITTED, *_FILE_CALLS)]
    rules += [
        SyscallRule("fcntl", 1, (fcntl.F_GETFD, fcntl.F_SETFD, fcntl.F_GETFL, fcntl.F_GETLK, fcntl.F_SETLK)),
        SyscallRule("ioctl", 1, (termios.FIOCLEX,)),
    ]
    with contextlib.suppress(OSError):
        call_libc("prctl", _PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
        _drop_capabilities()
    with contextlib.suppress(OSError):
        _restrict_files(rights)
    with contextlib.suppress(OSError):
        _restrict_calls(rules)


def call_libc(function: str, *arguments: int | bytes) -> int:
    """Call a function of the C library; bytes are passed by address. Raises ``OSError``."""
    words = [ctypes.c_long(value) if isinstance(value, int) else value for value in arguments]
    result: int = getattr(ctypes.CDLL(None, use_errno=True), function)(*words)
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result


def _drop_capabilities() -> None:
    """Empty the effective, permitted and inheritable sets, and with them the ambient set."""
    call_libc("capset", struct.pack("=Ii", CAPABILITY_VERSION_3, 0), bytes(24))


def _restrict_files(rights_by_directory: dict[Path, int]) -> None:
    """Permit only these rights, and reading the program's code, which Python needs for late imports and tracebacks."""
    version = call_libc("syscall", _CREATE_RULESET, 0, 0, _ASK_VERSION)
    file_rights = sum(rights for since, rights in _FILE_RIGHTS.items() if since <= version)
    tcp_rights = _BIND_AND_CONNECT if version >= _TCP_VERSION else 0
    scopes = _ABSTRACT_SOCKETS_AND_SIGNALS if version >= _SCOPE_VERSION else 0
    restricted = struct.pack("=3Q", file_rights, tcp_rights, scopes)
    ruleset = call_libc("syscall", _CREATE_RULESET, restricted, len(restricted), 0)
    try:
        for code in (Path(os.__file__).parent, Path(__file__).parents[2]):
            _permit(ruleset, code, _READ)
        for directory, rights in rights_by_directory.items():
            if rights & file_rights:
                _permit(ruleset, directory, rights & file_rights)
        call_libc("syscall", _RESTRICT_SELF, ruleset, 0)
    finally:
        os.close(ruleset)


def _permit(ruleset: int, directory: Path, rights: int) -> None:
    fd = os.open(directory, os.O_PATH | os.O_CLOEXEC)
    try:
        call_libc("syscall", _ADD_RULE, ruleset, _PATH_BENEATH, struct.pack("=Qi", rights, fd), 0)
    finally:
        os.close(fd)


def _permitted_calls(*, is_udp: bool, may_open: bool) -> list[SyscallRule]:
    # With MSG_FASTOPEN, sending opens a TCP connection.
    flags_by_call = {"sendmmsg": 3, "sendto": 3, "sendmsg": 2}
    rules = [SyscallRule(name, flags, (0,), socket.MSG_FASTOPEN) for name, flags in flags_by_call.items()]
    rules += map(SyscallRule, _ALWAYS_PERMITTED)
    rules += [
        # Not F_SETOWN, which sends signals to other processes.
        SyscallRule(
            "fcntl", 1, (fcntl.F_GETFD, fcntl.F_SETFD, fcntl.F_GETFL, fcntl.F_SETFL, fcntl.F_DUPFD_CLOEXEC)
        ),
        SyscallRule("ioctl", 1, (termios.FIONBIO, termios.FIOCLEX)),
        SyscallRule("setsockopt", 2, (socket.SO_SNDBUF, socket.TCP_NODELAY)),
        SyscallRule("tgkill", 0, (os.getpid(),)),  # for abort(3)
    ]
    if may_open:  # not for writing: Landlock does not cover the table, which /proc/self/fd names
        writing = os.O_ACCMODE | os.O_CREAT | os.O_TRUNC
        rules += [
            SyscallRule("open", 1, (os.O_RDONLY,), writing),
            SyscallRule("openat", 2, (os.O_RDONLY,), writing),
        ]
    if is_udp:  # no stream socket: on that of the API, each client is an administrator
        rules += [SyscallRule("socket", 0, (socket.AF_UNIX,)), SyscallRule("connect")]
        rules.append(SyscallRule("socket", 1, (socket.SOCK_SEQPACKET,), _SOCKET_TYPE_BITS))
    else:
        rules += [
            SyscallRule("socketpair", 0, (socket.AF_UNIX,)),
            SyscallRule("listen"),
            SyscallRule("accept4"),
            SyscallRule("shutdown"),
        ]
        rules.append(SyscallRule("socketpair", 1, (socket.SOCK_STREAM,), _SOCKET_TYPE_BITS))
    return rules


def _restrict_calls(rules: list[SyscallRule]) -> None:
    machine = os.uname().machine
    if machine not in MACHINES or sys.maxsize < 2**32:
        raise OSError(f"there is no filter for this Python on {machine}")
    program = build_filter(rules, machine)
    memory = ctypes.create_string_buffer(program)
    header = struct.pack("HP", len(program) // INSTRUCTION.size, ctypes.addressof(memory))
    call_libc("prctl", _PR_SET_SECCOMP, _SECCOMP_MODE_FILTER, header, 0, 0)
