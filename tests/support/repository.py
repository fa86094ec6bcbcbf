"""The files of the repository."""

import shutil
import subprocess
import tomllib
from pathlib import Path

ROOT = Path(__file__).parents[2]


def run_git(*words: str) -> str | None:
    """Return the output of a git command; None if it fails, outside a clone, or without git."""
    if shutil.which("git") is None or not (ROOT / ".git").exists():
        return None
    done = subprocess.run(["git", *words], cwd=ROOT, check=False, capture_output=True, text=True)
    return done.stdout if done.returncode == 0 else None


def list_files() -> list[str]:
    """Return the paths, from the root, of the files that git tracks; without git, of those in the source archive."""
    if tracked := run_git("ls-files"):
        return [name for name in tracked.splitlines() if (ROOT / name).exists()]
    targets = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["hatch"]["build"]["targets"]
    paths = []
    for name in ("pyproject.toml", *targets["sdist"]["include"]):
        paths += [ROOT / name, *sorted((ROOT / name).rglob("*"))]
    return [
        str(path.relative_to(ROOT)) for path in paths if path.is_file() and path.suffix not in (".pyc", ".so")
    ]


def list_tags() -> list[str] | None:
    """Return the git tags, or None outside a clone."""
    tags = run_git("tag", "--list")
    return None if tags is None else tags.split()
