"""Exit with 0 if this Python has all the given parts: ``python -I scripts/is_installed.py checkout test``.

A part is ``checkout``, for an editable installation of this source tree, or a key of ``REQUIREMENTS``.
``scripts/python.sh`` asks before anything is installed, so this file uses only the standard library.
"""

import importlib.metadata
import importlib.util
import re
import sys
import tomllib
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
PYPROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))
RUNTIME = PYPROJECT["project"]["dependencies"]
REQUIREMENTS = {
    "pip": ["pip"],
    "build": ["pip", *PYPROJECT["dependency-groups"]["build"]],
    "runtime": RUNTIME,
    "test": RUNTIME + PYPROJECT["project"]["optional-dependencies"]["test"],
}


def has_checkout() -> bool:
    """Return whether ``import node`` finds this source tree. With ``-I``, only an installation can cause that."""
    spec = importlib.util.find_spec("node")
    if spec is None or spec.origin is None:
        return False
    return Path(spec.origin).resolve().parent == ROOT / "node"


def has_library(requirement: str) -> bool:
    """Return whether a library such as ``mkdocs>=1.6,<2`` is installed, in its minimum version or a later one."""
    name, minimum = re.match(r"([\w.-]+)(?:[>=]=([\d.]+))?", requirement).groups(default="")
    try:
        installed = importlib.metadata.version(name)
    except importlib.metadata.PackageNotFoundError:
        return False
    return _numbers(installed) >= _numbers(minimum)


def _numbers(version: str) -> list[int]:
    return [int(number) for number in re.findall(r"\d+", version)]


def has_part(part: str) -> bool:
    if part == "checkout":
        return has_checkout()
    return all(has_library(requirement) for requirement in REQUIREMENTS[part])


if __name__ == "__main__":
    sys.exit(0 if all(has_part(part) for part in sys.argv[1:]) else 1)
