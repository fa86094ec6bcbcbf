"""A minimal Debian for packages and images."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

MIRROR = "http://deb.debian.org/debian"


def needs_machines(program: str) -> pytest.MarkDecorator:
    """Skip a test with the mark ``machines`` if the program that boots them is missing."""
    return pytest.mark.skipif(shutil.which(program) is None, reason=f"{program} is not installed")


def run(*words: object) -> str:
    """Run a program, require success, and return its output."""
    done = subprocess.run(
        [*map(str, words)], check=False, capture_output=True, text=True, stdin=subprocess.DEVNULL
    )
    assert 0 == done.returncode, f"{words}\n{done.stdout}{done.stderr}"
    return done.stdout


@pytest.fixture(name="debian", scope="session")
def _debian(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Install it; skip if its mirror is unreachable. Tests change only copies."""
    if shutil.which("debootstrap") is None or os.geteuid() != 0:
        pytest.skip("needs debootstrap and root")
    root = tmp_path_factory.mktemp("debian") / "root"
    is_booted = any(test.get_closest_marker("machines") for test in request.session.items)
    more = ",systemd,python3-venv,python-is-python3" if is_booted else ""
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
