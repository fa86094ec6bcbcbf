"""The wheel is reproducible and contains only ``node`` and ``raft``."""

import os
import re
import shutil
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

from node.dns.worker.udp_workers import is_supported
from node.util.version import version
from scripts.build_native import compiler
from tests.support.repository import list_files

pytestmark = pytest.mark.live
ROOT = Path(__file__).parent.parent.parent.parent
NEEDED = ("node/", "raft/", "scripts/", "pyproject.toml", "hatch_build.py", "README.md", "LICENSE")


def build_wheel(source: Path, folder: Path) -> Path:
    words = [sys.executable, "-m", "pip", "wheel", "-q", "--no-deps", "--no-build-isolation", "-w", str(folder)]
    environ = os.environ | {"SOURCE_DATE_EPOCH": "1700000000"}
    done = subprocess.run([*words, str(source)], check=False, capture_output=True, text=True, env=environ)
    if "hatchling" in done.stderr:
        pytest.skip("hatchling is missing: pip would fetch it")
    assert done.returncode == 0, done.stderr
    (wheel,) = folder.glob("*.whl")
    return wheel


def copy_image_sources() -> tuple[str, ...]:
    """Copy the files that the Containerfile copies."""
    text = (ROOT / "deploy" / "Containerfile").read_text()
    sources = " ".join(re.findall(r"^COPY (?!--from)(.+) \S+$", text, re.MULTILINE)).split()
    return tuple(f"{each}/" if (ROOT / each).is_dir() else each for each in sources)


def test_builds_from_checkout_and_image_sources_are_equal(tmp_path: Path) -> None:
    wheels = []
    for number, needed in (("one", NEEDED), ("two", copy_image_sources())):
        source = tmp_path / number / "source"
        source.mkdir(parents=True)
        names = [name for name in list_files() if name.startswith(needed)]
        for name in names:
            (source / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy2(ROOT / name, source / name)
        wheels.append(build_wheel(source, tmp_path / number))
    assert wheels[0].read_bytes() == wheels[1].read_bytes()
    names = zipfile.ZipFile(wheels[0]).namelist()
    is_compiled = "node/dns/worker/libnative.so" in names
    assert bool(is_supported() and compiler()) == is_compiled
    assert wheels[0].name.endswith("-py3-none-any.whl") != is_compiled
    assert {name.split("/")[0] for name in names} == {"node", "raft", f"quorumdns-{version()}.dist-info"}


def test_wheel_for_others_needs_the_compiled_reader(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """An installation from source does not."""
    monkeypatch.setenv("CC", "/bin/false")
    assert build_wheel(ROOT, tmp_path).name.endswith("-py3-none-any.whl")
    if is_supported():
        words = ["make", "dist", f"PYTHON={sys.executable}", f"DIST={tmp_path}/dist"]
        done = subprocess.run(words, cwd=ROOT, check=False, capture_output=True, text=True)
        assert done.returncode
        assert not (tmp_path / "dist").exists()
        assert "the compiled reader was not built" in done.stderr
