"""The memory that this process and its children may use."""

import contextlib
import os
from pathlib import Path

_LIMIT_FILES = {"": "memory.max", "memory": "memory.limit_in_bytes"}
"""The file with the limit, by the controller in /proc/self/cgroup: version 2, then 1."""


def read_memory_limit(root: Path = Path("/")) -> int:
    """Return the smallest limit in bytes: that of the machine, of the control group, or of a group above it."""
    own_groups = root / "proc/self/cgroup"
    limits = [os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")]
    for line in own_groups.read_text().splitlines() if own_groups.exists() else ():
        _, controller, path = line.split(":", 2)
        if controller in _LIMIT_FILES:
            group = Path(path.lstrip("/"))
            # A container may see its own group as the root. A file with "max" sets no limit.
            for ancestor in (group, *group.parents):
                file = root / "sys/fs/cgroup" / controller / ancestor / _LIMIT_FILES[controller]
                with contextlib.suppress(OSError, ValueError):
                    limits.append(int(file.read_text()))
    return min(limits)
