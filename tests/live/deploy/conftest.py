"""A minimal Debian for packages and images."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

MIRROR = "http://deb.debian.org/debian"


def needs_machines(program: str) -> pytest.MarkDecorator:
    """Mark a test that needs minutes and control groups of its own."""
    is_possible = os.environ.get("QDNS_DEPLOY") and shutil.which(program)
    return pytest.mark.skipif(not is_possible, reason=f"needs QDNS_DEPLOY=1 and {program}")


def run(*words: object) -> str:
    """Run a program, require success, and return its output."""
    done = subprocess.run(
        [*map(str, words)], check=False, capture_output=True, text=True, stdin=subprocess.DEVNULL
    )
    assert 0 == done.returncode, f"{words}\n{done.stdout}{done.stderr}"
    return done.stdout


@pytest.fixture(name="debian", scope="session")
def _debian(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Install it; skip if its mirror is unreachable. Tests change only copies."""
    if shutil.which("debootstrap") is None or os.geteuid() != 0:
        pytest.skip("needs debootstrap and root")
    root = tmp_path_factory.mktemp("debian") / "root"
    more = ",systemd,python3-venv,python-is-python3" if os.environ.get("QDNS_DEPLOY") else ""
    words = [
        "debootstrap",
        "--variant=minbase",
        f"--include=python3,adduser{more}",
        "bookworm",
        str(root),
        MIRROR,
    ]
    done = subprocess.run(words, check=False, capture_output=True, text=True, timeout=900)
    if done.returncode != 0:
        pytest.skip(f"debootstrap: {(done.stdout + done.stderr).strip().splitlines()[-1]}")
    return root
