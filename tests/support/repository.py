"""The files of the repository."""

import subprocess
import tempfile
from pathlib import Path

ROOT = Path(__file__).parents[2]


def list_files() -> list[str]:
    """Return the paths, from the root, of the files that git tracks; in an unpacked archive, of those it would track."""
    tracked = subprocess.run(["git", "ls-files"], cwd=ROOT, check=False, capture_output=True, text=True)
    if tracked.stdout:
        return [name for name in tracked.stdout.splitlines() if (ROOT / name).exists()]
    with tempfile.TemporaryDirectory() as folder:
        subprocess.run(["git", "init", "--quiet", "--bare", folder], check=True)
        words = ["git", f"--git-dir={folder}", "--work-tree=.", "ls-files", "--others", "--exclude-standard"]
        return subprocess.run(words, cwd=ROOT, check=True, capture_output=True, text=True).stdout.splitlines()


def list_tags() -> list[str] | None:
    """Return the git tags, or None outside a clone."""
    tags = subprocess.run(["git", "tag", "--list"], cwd=ROOT, check=False, capture_output=True, text=True)
    return tags.stdout.split() if tags.returncode == 0 else None
