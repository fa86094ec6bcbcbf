"""Fixtures with the files of a release and a minimal Debian. Each is made once, for all processes of a test run."""

import fcntl
import os
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from scripts.build_deb import PYTHON
from tests.support.environment import allow_downloads
from tests.support.repository import ROOT, run_git

PYTHON_HOME = Path(f"/opt/quorumdns-ci/python{PYTHON}")
"""The Python that .ci/install.sh installs. The test machines get a copy at the same path."""
PYTHON_LINK = f"usr/local/bin/python{PYTHON}"
SYSTEM_PYTHON_COMMIT = "04fb20aebfc148b93b2bf27575eb5d7fcad2e1d6"
"""A commit of 1.0.0rc12, whose package runs with the distribution's Python."""
MIRROR = "http://deb.debian.org/debian"
UBUNTU_MIRROR = "http://archive.ubuntu.com/ubuntu"


def run(*words: object) -> str:
    """Run a program, require success, and return its output."""
    done = subprocess.run(
        [*map(str, words)], check=False, capture_output=True, text=True, stdin=subprocess.DEVNULL
    )
    assert done.returncode == 0, f"{words}\n{done.stdout}{done.stderr}"
    return done.stdout


def download(*words: object) -> str:
    """Like ``run``, for a program that needs the user's proxy and CAs."""
    with allow_downloads():
        return run(*words)


def _make_once(factory: pytest.TempPathFactory, name: str, make: Callable[[Path], object]) -> Path:
    """Return a shared folder. The first process that asks for it calls ``make``, and the others wait."""
    shared = factory.getbasetemp()
    if "PYTEST_XDIST_WORKER" in os.environ:
        shared = shared.parent
    folder = shared / name
    unfinished = shared / f"{name}.unfinished"
    with (shared / f"{name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not folder.exists():
            shutil.rmtree(unfinished, ignore_errors=True)
            make(unfinished)
            unfinished.rename(folder)
    return folder


@pytest.fixture(name="dist", scope="session")
def _dist(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The folder that ``make dist`` fills."""
    if shutil.which("dpkg-deb") is None:
        pytest.skip("needs dpkg-deb")

    def make(folder: Path) -> None:
        download("make", "-C", ROOT, "dist", f"PYTHON={sys.executable}", f"DIST={folder}")

    return _make_once(tmp_path_factory, "dist", make)


@pytest.fixture(name="package", scope="session")
def _package(dist: Path) -> Path:
    """The Debian package for this machine."""
    return _find_package(dist)


@pytest.fixture(name="previous_package", scope="session")
def _previous_package(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The package of ``SYSTEM_PYTHON_COMMIT``, built with its own tools and the distribution's Python."""
    if run_git("cat-file", "-e", SYSTEM_PYTHON_COMMIT) is None:
        pytest.skip("needs the git history")

    def make(folder: Path) -> None:
        source = tmp_path_factory.mktemp("previous")
        run("git", "-C", ROOT, "archive", f"--output={source}.tar", SYSTEM_PYTHON_COMMIT)
        run("tar", "--extract", f"--file={source}.tar", f"--directory={source}")
        python = source / ".venv/bin/python"
        uv = (sys.executable, "-m", "uv", "--no-config")
        download(*uv, "venv", "--seed", "--python=/usr/bin/python3", source / ".venv")
        download(*uv, "pip", "install", f"--python={python}", "-r", source / "requirements/build.txt")
        download("env", "-u", "PYTHONPATH", "make", "-C", source, "dist", f"PYTHON={python}", f"DIST={folder}")

    return _find_package(_make_once(tmp_path_factory, "previous_dist", make))


def _find_package(dist: Path) -> Path:
    (package,) = dist.glob(f"*_{run('dpkg', '--print-architecture').strip()}.deb")
    return package


def _bootstrap(root: Path, suite: str, *options: str, source: tuple[str, ...] = (MIRROR,)) -> None:
    """Install a minimal system, and give it Python as an operator would: below /opt, with a link."""
    if not PYTHON_HOME.exists():
        pytest.skip("needs the Python that make check-release installs")
    download("debootstrap", "--variant=minbase", *options, suite, root, *source)
    for archive in root.glob("var/cache/apt/archives/*.deb"):
        archive.unlink()
    shutil.copytree(PYTHON_HOME, root / PYTHON_HOME.relative_to("/"), symlinks=True)
    (root / PYTHON_LINK).symlink_to(PYTHON_HOME / f"bin/python{PYTHON}")


@pytest.fixture(name="debian", scope="session")
def _debian(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The root of a Debian with only what this package and the previous one need. Tests change only copies."""
    if shutil.which("debootstrap") is None or os.geteuid() != 0:
        pytest.skip("needs debootstrap and root")
    is_booted = any(test.get_closest_marker("machines") for test in request.session.items)
    packages = "python3,adduser,systemd" if is_booted else "python3,adduser"

    def make(root: Path) -> None:
        _bootstrap(root, "bookworm", f"--include={packages}")

    return _make_once(tmp_path_factory, "debian", make)


@pytest.fixture(name="debian_13", scope="session")
def _debian_13(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The root of a minimal Debian 13. It has the keys of Ubuntu's archive, which Debian 12 lacks."""

    def make(root: Path) -> None:
        _bootstrap(root, "trixie", "--include=adduser,ubuntu-keyring")

    return _make_once(tmp_path_factory, "debian_13", make)


@pytest.fixture(name="ubuntu", scope="session")
def _ubuntu(debian_13: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The root of a minimal Ubuntu 24.04."""
    return _make_ubuntu(debian_13, tmp_path_factory, "noble")


@pytest.fixture(name="ubuntu_26", scope="session")
def _ubuntu_26(debian_13: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The root of a minimal Ubuntu 26.04."""
    return _make_ubuntu(debian_13, tmp_path_factory, "resolute")


def _make_ubuntu(debian_13: Path, factory: pytest.TempPathFactory, suite: str) -> Path:
    keyring = debian_13 / "usr/share/keyrings/ubuntu-archive-keyring.gpg"

    def make(root: Path) -> None:
        # The script "gutsy" is for all versions of Ubuntu, also those that debootstrap does not know.
        _bootstrap(root, suite, "--include=adduser", f"--keyring={keyring}", source=(UBUNTU_MIRROR, "gutsy"))

    return _make_once(factory, suite, make)
