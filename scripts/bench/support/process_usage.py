"""Processor time and memory of a server, with all its processes and threads."""

import ctypes
import time
from pathlib import Path


def process_tree(pid: int) -> list[int]:
    """Return the IDs of a process and all its descendants."""
    pids = [pid]
    for parent in pids:
        for task in Path(f"/proc/{parent}/task").glob("*/children"):
            pids += map(int, task.read_text().split())
    return pids


def processor_s(pid: int, *, with_children: bool = True) -> float:
    """Return the processor time so far. The ticks in ``/proc`` are too coarse for an idle server."""
    total_s, clock = 0.0, ctypes.c_int()
    for member in process_tree(pid) if with_children else [pid]:
        if ctypes.CDLL(None).clock_getcpuclockid(member, ctypes.byref(clock)) == 0:
            total_s += time.clock_gettime(clock.value)
    return total_s


def memory_mb(pid: int) -> float:
    """Return the proportional set size: pages that several processes use count in parts."""
    texts = (Path(f"/proc/{member}/smaps_rollup").read_text() for member in process_tree(pid))
    return sum(int(text.partition("\nPss:")[2].split()[0]) for text in texts) * 1024 / 1e6
