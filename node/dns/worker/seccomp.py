"""Builds filters for system calls, as seccomp(2) describes them."""

import errno
import struct
from collections.abc import Sequence
from typing import NamedTuple

MACHINES = {"x86_64": 0xC000_003E, "aarch64": 0xC000_00B7}
"""The supported machines, with their AUDIT_ARCH."""
NUMBERS: dict[str, tuple[int, int | None]] = {
    "accept4": (288, 242),
    "access": (21, None),
    "brk": (12, 214),
    "clock_gettime": (228, 113),
    "clock_nanosleep": (230, 115),
    "close": (3, 57),
    "connect": (42, 203),
    "dup": (32, 23),
    "epoll_ctl": (233, 21),
    "epoll_pwait": (281, 22),
    "epoll_wait": (232, None),
    "exit": (60, 93),
    "exit_group": (231, 94),
    "faccessat": (269, 48),
    "fcntl": (72, 25),
    "fstat": (5, 80),
    "ftruncate": (77, 46),
    "futex": (202, 98),
    "getcwd": (79, 17),
    "getdents64": (217, 61),
    "geteuid": (107, 175),
    "getpeername": (52, 205),
    "getpid": (39, 172),
    "getrandom": (318, 278),
    "getsockname": (51, 204),
    "getsockopt": (55, 209),
    "gettid": (186, 178),
    "gettimeofday": (96, 169),
    "ioctl": (16, 29),
    "listen": (50, 201),
    "lseek": (8, 62),
    "lstat": (6, None),
    "madvise": (28, 233),
    "mmap": (9, 222),
    "mprotect": (10, 226),
    "mremap": (25, 216),
    "munmap": (11, 215),
    "newfstatat": (262, 79),
    "open": (2, None),
    "openat": (257, 56),
    "poll": (7, None),
    "ppoll": (271, 73),
    "pread64": (17, 67),
    "pwrite64": (18, 68),
    "read": (0, 63),
    "readlink": (89, None),
    "readlinkat": (267, 78),
    "recvfrom": (45, 207),
    "recvmmsg": (299, 243),
    "recvmsg": (47, 212),
    "rename": (82, None),
    "renameat": (264, 38),
    "restart_syscall": (219, 128),
    "rt_sigaction": (13, 134),
    "rt_sigprocmask": (14, 135),
    "rt_sigreturn": (15, 139),
    "sched_yield": (24, 124),
    "sendmmsg": (307, 269),
    "sendmsg": (46, 211),
    "sendto": (44, 206),
    "setsockopt": (54, 208),
    "shutdown": (48, 210),
    "sigaltstack": (131, 132),
    "socket": (41, 198),
    "socketpair": (53, 199),
    "stat": (4, None),
    "statx": (332, 291),
    "tgkill": (234, 131),
    "time": (201, None),
    "unlink": (87, None),
    "unlinkat": (263, 35),
    "write": (1, 64),
    "writev": (20, 66),
}
"""The numbers of each system call, in the order of ``MACHINES``; None if a machine has no such call."""
INSTRUCTION = struct.Struct("=HBBI")
"""Operation, instructions to skip if true and if false, operand."""

_LOAD = 0x20
_AND = 0x54
_JUMP_IF_EQUAL = 0x15
_RETURN = 0x06
_NUMBER_AT = 0
_MACHINE_AT = 4
_ARGUMENTS_AT = 16
_ALLOW = 0x7FFF_0000
_DENY = 0x0005_0000 | errno.EPERM
_KILL = 0x8000_0000
_UNKNOWN = 0x0005_0000 | errno.ENOSYS

_Instruction = tuple[int, int, int, int]


class SyscallRule(NamedTuple):
    """Permits a system call; with ``values``, only if these bits of one 32-bit argument have one of them."""

    name: str
    argument: int = 0
    values: tuple[int, ...] = ()
    mask: int = 0xFFFF_FFFF


def build_filter(rules: Sequence[SyscallRule], machine: str) -> bytes:
    """Return a program that lets all other calls fail. Several rules for one call must all hold.

    Calls in ``NUMBERS`` fail with EPERM, the rest with ENOSYS: only then does a newer C library try an older call.
    """
    program: list[_Instruction] = [
        (_LOAD, 0, 0, _MACHINE_AT),
        (_JUMP_IF_EQUAL, 1, 0, MACHINES[machine]),
        (_RETURN, 0, 0, _KILL),  # the 32-bit calls of the same processor have other numbers
        (_LOAD, 0, 0, _NUMBER_AT),
    ]
    checks: dict[str, list[_Instruction]] = {}
    for rule in rules:
        checks.setdefault(rule.name, []).extend(_check_argument(rule))
    for name in NUMBERS:
        checks.setdefault(name, [(_RETURN, 0, 0, _DENY)])
    for name, instructions in checks.items():
        number = NUMBERS[name][list(MACHINES).index(machine)]
        if number is not None:
            # For any other call, skip the checks of this one and its ALLOW.
            program.append((_JUMP_IF_EQUAL, 0, len(instructions) + 1, number))
            program += [*instructions, (_RETURN, 0, 0, _ALLOW)]
    program.append((_RETURN, 0, 0, _UNKNOWN))
    return b"".join(INSTRUCTION.pack(*instruction) for instruction in program)


def _check_argument(rule: SyscallRule) -> list[_Instruction]:
    """Return instructions that deny the call, or continue after their end."""
    if not rule.values:
        return []
    instructions = [(_LOAD, 0, 0, _ARGUMENTS_AT + 8 * rule.argument), (_AND, 0, 0, rule.mask)]
    for place, value in enumerate(rule.values):
        # On a match, skip the remaining comparisons and the DENY.
        instructions.append((_JUMP_IF_EQUAL, len(rule.values) - place, 0, value))
    return [*instructions, (_RETURN, 0, 0, _DENY)]
