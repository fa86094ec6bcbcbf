"""Processor time and memory of a server, with all its processes and threads."""

import contextlib
import ctypes
import time
from pathlib import Path


def unless_ended() -> contextlib.suppress:
    """Ignore the errors of a thread or a helper process that ends while it is being measured."""
    return contextlib.suppress(FileNotFoundError, ProcessLookupError)


def process_tree(pid: int) -> list[int]:
    """Return the IDs of a process and all its descendants."""
    pids = [pid]
    for parent in pids:
        with unless_ended():
            for task in list(Path(f"/proc/{parent}/task").iterdir()):
                with unless_ended():
                    pids += map(int, (task / "children").read_text().split())
    return pids


def processor_s(pid: int, *, with_children: bool = True) -> float:
    """Return the processor time so far. The ticks in ``/proc`` are too coarse for an idle server."""
    total_s = 0.0
    clock = ctypes.c_int()
    for member in process_tree(pid) if with_children else [pid]:
        if ctypes.CDLL(None).clock_getcpuclockid(member, ctypes.byref(clock)) == 0:
            total_s += time.clock_gettime(clock.value)
    return total_s


def memory_mb(pid: int) -> float:
    """Return the proportional set size: pages that several processes use count in parts."""
    total_kib = _memory_kib(pid)
    for descendant in process_tree(pid)[1:]:
        with unless_ended():
            total_kib += _memory_kib(descendant)
    return total_kib * 1024 / 1e6


def _memory_kib(pid: int) -> int:
    return int(Path(f"/proc/{pid}/smaps_rollup").read_text().partition("\nPss:")[2].split()[0])
