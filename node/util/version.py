"""Program version."""

import functools
import importlib.metadata
import re
import zlib
from pathlib import Path

import tomli

_ROOT = Path(__file__).parents[2]
_PROJECT_FILE = _ROOT / "pyproject.toml"
_APPLYING_PACKAGES = ("raft", "node/cluster", "node/state", "node/health", "node/zone", "node/util")

VersionKey = tuple[tuple[int, ...], bool, str]


def version_key(text: str) -> VersionKey:
    """Return a key that gives the order 1.9.0, 1.10.0rc2, 1.10.0rc10, 1.10.0."""
    suffix = text.lstrip("0123456789.")
    numbers = tuple(map(int, re.findall(r"[0-9]{1,9}", text.removesuffix(suffix))))
    return numbers, not suffix, re.sub(r"[0-9]+", lambda digits: digits[0].zfill(9), suffix)


@functools.cache
def version() -> str:
    """Return the version of the running code, such as ``1.0.0``; ``unknown`` if nothing says it."""
    return read_installed_version()


def read_installed_version() -> str:
    """Return the version of the files on the disk, which an upgrade replaces while the old code still runs."""
    # In a checkout, the installed metadata has the version from before the last "git pull".
    try:
        project = tomli.loads(_PROJECT_FILE.read_text(encoding="utf-8"))["project"]
        if project["name"] == "quorumdns":
            return str(project["version"])
    except OSError, KeyError, ValueError:
        pass
    try:
        return importlib.metadata.version("quorumdns")
    except importlib.metadata.PackageNotFoundError:
        return "unknown"


@functools.cache
def program_id() -> str:
    """Return the version and a checksum of the code that applies log entries, such as ``1.0.0+5d964189``.

    Two builds may have the same version and different rules. A node calls this when it starts, before an upgrade
    can replace its files.
    """
    checksum = 0
    for package in _APPLYING_PACKAGES:
        for path in sorted((_ROOT / package).rglob("*.py")):
            checksum = zlib.crc32(path.read_bytes(), checksum)
    return f"{version()}+{checksum:08x}"
