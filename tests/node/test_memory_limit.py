"""The memory limit from control groups."""

from pathlib import Path

import pytest

from node.util.memory_limit import read_memory_limit


@pytest.mark.parametrize(
    ("groups", "files", "expected"),
    [
        ("0::/a/b", {"a/b/memory.max": "7000"}, 7000),
        ("0::/a/b", {"a/b/memory.max": "max", "a/memory.max": "5000"}, 5000),
        ("0::/", {"memory.max": "5000"}, 5000),
        ("5:cpu:/\n4:memory:/a:b\n0::/", {"memory/a:b/memory.limit_in_bytes": "6000"}, 6000),
        ("4:memory:/docker/id", {"memory/memory.limit_in_bytes": "6000"}, 6000),
        ("4:memory:/", {"memory/memory.limit_in_bytes": "9223372036854771712"}, None),
        ("0::/a", {"other/memory.max": "5000"}, None),
    ],
)
def test_limit(tmp_path: Path, groups: str, files: dict[str, str], expected: int | None) -> None:
    machine_bytes = read_memory_limit(tmp_path)
    texts = {"proc/self/cgroup": groups} | {f"sys/fs/cgroup/{name}": text for name, text in files.items()}
    for name, text in texts.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(f"{text}\n")
    assert (expected or machine_bytes) == read_memory_limit(tmp_path)
