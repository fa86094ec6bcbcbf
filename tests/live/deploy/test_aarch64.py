"""The wheel and the package's libraries for aarch64, with conda-forge's Python for that machine under qemu-user-static.

The emulator has neither the weak ordering of an ARM processor nor seccomp and Landlock. ``test_ordering.py`` checks the
first. For seccomp, the system calls that workers make are compared with those that the filter permits.
"""

import os
import re
import shutil
import subprocess
import sys
import zipfile
from collections.abc import Iterator
from pathlib import Path

import dns.message
import dns.query
import pytest
import requests

from node.dns.worker import sandbox
from scripts.build_deb import PYTHON, install_locked_libraries
from scripts.build_dist import build_archive, build_wheel
from tests.live.release import download, run
from tests.support.environment import allow_downloads
from tests.support.installations import needs
from tests.support.netns import Lab
from tests.support.process import Process
from tests.support.repository import ROOT
from tests.support.wait import wait_until

pytestmark = [
    pytest.mark.live,
    pytest.mark.machines,
    pytest.mark.timeout(1800),
    needs("qemu-aarch64-static"),
    needs("aarch64-linux-gnu-gcc"),
    needs("micromamba"),
]

LIBRARIES = f"python/lib/python{PYTHON}/site-packages"
LAUNCHER = """#!/bin/sh
case "$*" in
    *udp_worker\\ import*) trace="-strace -D {folder}/udp.$$.calls" ;;
    *tcp_worker\\ import*) trace="-strace -D {folder}/tcp.$$.calls" ;;
esac
unset PYTHONPATH
exec qemu-aarch64-static $trace -p {page_bytes} -R 512G -L /usr/aarch64-linux-gnu -0 "$0" {root}/python/bin/python3 "$@"
"""
"""Python takes this script for itself, so its child processes are emulated, too. 512 GiB are 39 bits.

The C library is that of the cross compiler.
"""
PYTEST = (
    "import pytest; from node.dns.table import layout; "
    "layout.MAPPED_BYTES = 2**28; raise SystemExit(pytest.main())"
)
"""These tests make hundreds of tables, and the emulator needs 100 MB for each one of full size."""


def install_python(root: Path, work: Path) -> None:
    """Install Python and the libraries for aarch64."""
    create = ("micromamba", "create", "-qy", "--no-pyc", "--platform=linux-aarch64", "-c", "conda-forge")
    download(*create, "-p", root / "python", f"python={PYTHON}")
    with allow_downloads():
        install_locked_libraries(work / "libraries", "aarch64", work)
    uv = (
        sys.executable,
        "-m",
        "uv",
        "pip",
        "install",
        f"--python={sys.executable}",
        f"--target={root / LIBRARIES}",
    )
    download(
        *uv,
        "--python-platform=aarch64-manylinux_2_36",
        *("-c", ROOT / "requirements/test.txt"),
        "pytest",
        "pytest-timeout",
        "pytest-xdist",
        "hypothesis",
        "trustme",
        "httpx",
    )
    shutil.copytree(work / "libraries", root / LIBRARIES, dirs_exist_ok=True)


@pytest.fixture(name="root", scope="module")
def _root(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder with Python for aarch64, in which the wheel and the tests are installed."""
    root = tmp_path_factory.mktemp("aarch64")
    work = tmp_path_factory.mktemp("work")
    install_python(root, work)
    with zipfile.ZipFile(build_wheel(build_archive(work / "source"), work / "wheel", "aarch64")) as wheel:
        wheel.extractall(root / LIBRARIES)
    for folder in ("tests", "scripts"):
        shutil.copytree(ROOT / folder, root / "checkout" / folder)
    shutil.copy(ROOT / "pyproject.toml", root / "checkout")
    for package in ("node", "raft"):
        (root / "checkout" / package).symlink_to(root / LIBRARIES / package)
    # Bytecode is the same on all machines, and the emulator would take minutes for it.
    run(sys.executable, "-m", "compileall", "-q", (root / LIBRARIES).parent)
    return root


def write_launcher(root: Path, page_bytes: int, folder: Path) -> Path:
    """Return a Python with this page size, which logs the system calls of workers in a folder."""
    python = root / "python/bin/emulated-python"
    python.write_text(LAUNCHER.format(root=root, page_bytes=page_bytes, folder=folder))
    python.chmod(0o755)
    description = run(python, "-c", "import mmap, os; print(os.uname().machine, mmap.PAGESIZE)")
    assert description == f"aarch64 {page_bytes}\n"
    return python


@pytest.fixture(name="no_route_out")
def _no_route_out(root: Path) -> Iterator[None]:
    """Move the test into a namespace of its own, once the downloads for ``root`` are done."""
    lab = Lab(0)
    lab.start()
    try:
        with lab.entered():
            yield
    finally:
        lab.stop()


@pytest.mark.usefixtures("no_route_out")
def test_node_answers_through_workers(root: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    qdns = (sys.executable, "-m", "node")
    monkeypatch.setattr(sys, "executable", str(write_launcher(root, 65_536, tmp_path)))
    node = Process(tmp_path, '[dns]\nlisten = "127.0.0.1:{port}"\nudp_workers = 1\n')
    node.start_timeout_s = 600
    url = f"http://127.0.0.1:{node.api}"
    query = dns.message.make_query("www.example.org", "A")

    def read(path: str) -> dict:
        return requests.get(url + path, timeout=60).json()

    def is_answered_by_worker(address: str) -> bool:
        before = read("/v1/status?scope=local")["answers"]["native_responses"]
        assert str(dns.query.udp(query, "127.0.0.1", 60, node.port).answer[0][0]) == address
        return read("/v1/status?scope=local")["answers"]["native_responses"] > before

    with node:
        for address in ("192.0.2.1", "192.0.2.200"):
            run(*qdns, "record", "set", "www.example.org", "A", address, "--api", url)
            wait_until(lambda address=address: is_answered_by_worker(address), "a UDP worker answers", 120)
            assert str(dns.query.tcp(query, "127.0.0.1", 60, node.port).answer[0][0]) == address
        wait_until(lambda: read("/v1/stats?by=node").get("queries", 0) >= 4, "the collector has counted", 120)
    for transport, expected_call in (("udp", "sendmmsg"), ("tcp", "accept4")):
        calls = set()
        for log in tmp_path.glob(f"{transport}.*.calls"):
            in_sandbox = log.read_text(errors="replace").partition(f" prctl({sandbox._PR_SET_SECCOMP},")[2]
            calls |= set(re.findall(r"^\d+ (\w+)\(", in_sandbox, re.MULTILINE))
        assert expected_call in calls
        rules = sandbox._permitted_calls(is_udp=transport == "udp", may_open=True)
        assert calls - {rule.name for rule in rules} == set()


def test_immutables_is_compiled(root: Path, tmp_path: Path) -> None:
    """Without this module, the library would silently use its slower Python code."""
    run(write_launcher(root, 16_384, tmp_path), "-c", "import immutables._map")


def test_reader_agrees_with_python(root: Path, tmp_path: Path) -> None:
    files = (
        "dns/worker/test_native.py",
        "dns/worker/test_batch.py",
        "stats/test_capture.py",
        "test_shared_words.py",
    )
    command = [write_launcher(root, 16_384, tmp_path), "-c", PYTEST, "-q", "--timeout=0", "--assert=plain"]
    subprocess.run(
        [*command, *(f"tests/node/{file}" for file in files)],
        cwd=root / "checkout",
        env=os.environ | {"QDNS_FORBID_SKIPS": "1"},
        check=True,
    )
