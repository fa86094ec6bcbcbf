"""The source archive, the wheel and the checksums of ``make dist``. The package has its own tests."""

import platform
import re
import shutil
import subprocess
import sys
import tarfile
import zipfile
from pathlib import Path

import pytest

from node.util.version import version
from scripts.build_native import cross_compiler
from tests.live.release import download, run
from tests.support.installations import CHECK_READER, check_demo
from tests.support.repository import ROOT, list_files

pytestmark = [
    pytest.mark.live,
    pytest.mark.release,
    pytest.mark.timeout(1800),
    pytest.mark.xdist_group("package"),
]


def test_checksums_cover_all_files(dist: Path) -> None:
    checked = subprocess.check_output(["sha256sum", "--check", "SHA256SUMS"], cwd=dist, text=True)
    names = re.findall(r"^(.+): OK$", checked, re.MULTILINE)
    assert {Path(name).suffix for name in names} == {".gz", ".whl", ".deb"}
    assert {file.name for file in dist.iterdir()} == {*names, "SHA256SUMS"}


def test_archive_has_all_files_of_the_repository(dist: Path) -> None:
    with tarfile.open(dist / f"quorumdns-{version()}.tar.gz") as archive:
        names = {name.partition("/")[2] for name in archive.getnames()}
    assert set(list_files()) - names == set()
    assert "node/dns/worker/libnative.so" not in names


@pytest.mark.parametrize(("machine", "elf_number"), [("x86_64", 62), ("aarch64", 183)])
def test_wheel_has_a_portable_tag_and_the_reader(dist: Path, machine: str, elf_number: int) -> None:
    if machine != platform.machine() and not shutil.which(cross_compiler(machine)):
        pytest.skip(f"needs {cross_compiler(machine)}")
    (wheel,) = dist.glob(f"*manylinux_2_17_{machine}*.whl")
    with zipfile.ZipFile(wheel) as files:
        assert files.read("node/dns/worker/libnative.so")[18] == elf_number  # e_machine of elf(5)


@pytest.mark.parametrize("pattern", ["*.tar.gz", f"*{platform.machine()}.whl"], ids=["source", "wheel"])
def test_installation_in_a_new_environment_answers(dist: Path, tmp_path: Path, pattern: str) -> None:
    (artefact,) = dist.glob(pattern)
    python = tmp_path / "venv/bin/python"
    run(sys.executable, "-m", "venv", "--without-pip", tmp_path / "venv")
    uv = (sys.executable, "-m", "uv", "pip")
    download(*uv, "install", "--python", python, "--require-hashes", "-r", ROOT / "requirements/runtime.txt")
    pip = ("env", "-u", "PYTHONPATH", sys.executable, "-m", "pip", "--python", python)
    download(*pip, "install", "--no-deps", "--no-compile", "--no-cache-dir", artefact)
    run(*uv, "check", "--python", python)
    run(python, "-I", "-c", CHECK_READER)
    check_demo([str(python.with_name("qdns"))], tmp_path)
