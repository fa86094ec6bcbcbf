"""The resources that nodes use, and whether they stay flat."""

import contextlib
import os
import re
import statistics
import subprocess
from collections.abc import Sequence
from dataclasses import dataclass, fields
from pathlib import Path

WARM_UP_WRITES = 12_000
"""Events, the audit log and the results of requests grow until they have about 10,000 rows each."""
FILL_WRITES = 40_000
FILL_SAMPLE_WRITES = 2_000
SAMPLES_MIN = 9
GROWTH_MAX = {"main_mb": 0.1, "workers_mb": 0.1, "files": 0.25, "threads": 0.25, "cpu_ms_per_write": 0.5}
RATE_LOSS_MAX = 0.1


@dataclass(frozen=True)
class MemorySample:
    """The memory of the node that is never restarted."""

    writes: int
    """Confirmed since the start."""
    main_mb: float
    workers_mb: float


@dataclass(frozen=True)
class Sample(MemorySample):
    """A time without a fault. Files and threads, too, are those of the node that is never restarted."""

    files: int
    threads: int
    cpu_ms_per_write: float
    """Of all nodes together, so that it does not matter who leads."""
    achieved_share: float
    """Confirmed writes divided by offered ones."""


def compare_samples(samples: Sequence[MemorySample]) -> list[tuple[bool, str]]:
    """Return for each figure of the samples whether it is flat, and a line that says so.

    Medians of the first and last third after the warm-up are compared, so that a snapshot or a busy minute
    does not count.
    """
    warm = [sample for sample in samples if sample.writes >= WARM_UP_WRITES]
    if len(warm) < SAMPLES_MIN:
        return [(False, f"too short: {len(warm)} of {SAMPLES_MIN} samples after {WARM_UP_WRITES} writes")]
    third = len(warm) // 3
    results = []
    for figure in (field.name for field in fields(warm[0]) if field.name != "writes"):
        values = [getattr(sample, figure) for sample in warm]
        early = statistics.median(values[:third])
        late = statistics.median(values[-third:])
        if figure in GROWTH_MAX:
            is_flat = late <= early * (1 + GROWTH_MAX[figure])
        else:
            is_flat = late >= early * (1 - RATE_LOSS_MAX)
        results.append(
            (is_flat, f"{figure}: from {early:.2f} to {late:.2f}, {'flat' if is_flat else 'NOT FLAT'}")
        )
    return results


@dataclass(frozen=True)
class ProcessUsage:
    memory_mb: float
    """Resident, without the pages of programs and libraries: the kernel drops those when it likes."""
    files: int
    threads: int
    cpu_s: float


def read_usage(pid: int) -> ProcessUsage:
    """Return the resource usage of a process. Raises ``OSError`` if it has ended."""
    folder = Path(f"/proc/{pid}")
    memory_kb = re.findall(r"^Rss(?:Anon|Shmem):\s+(\d+)", (folder / "status").read_text(), re.MULTILINE)
    user_ticks, system_ticks = (folder / "stat").read_text().rpartition(")")[2].split()[11:13]
    return ProcessUsage(
        memory_mb=sum(map(int, memory_kb)) / 1024,
        files=len(list((folder / "fd").iterdir())),
        threads=len(list((folder / "task").iterdir())),
        cpu_s=(int(user_ticks) + int(system_ticks)) / os.sysconf("SC_CLK_TCK"),
    )


def read_machine(namespace: str) -> dict[int, ProcessUsage]:
    """Return the processes of a network namespace by ID. Workers that a node has adopted are not its children."""
    listed = subprocess.run(["ip", "netns", "pids", namespace], check=True, capture_output=True, text=True)
    usages = {}
    for pid in sorted(map(int, listed.stdout.split())):
        with contextlib.suppress(OSError):
            usages[pid] = read_usage(pid)
    return usages


def folder_mb(folder: Path) -> float:
    size = 0
    for path in folder.rglob("*"):
        with contextlib.suppress(FileNotFoundError):
            size += path.stat().st_size
    return size / 2**20
