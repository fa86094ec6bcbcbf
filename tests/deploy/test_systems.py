"""An unsupported system gets one sentence that says what to do."""

import subprocess
import sys
from pathlib import Path

import pytest

from node.cli.errors import ExitCode
from scripts.build_deb import PYTHONS, build_package, create_environment, merge_libraries
from tests.support.repository import ROOT


def read_refusal(program: str) -> str:
    words = [sys.executable, "-c", f"import runpy, sys; {program}"]
    done = subprocess.run(words, cwd=ROOT, check=False, capture_output=True, text=True)
    assert done.returncode == ExitCode.CONFIG, done.stderr
    (line,) = done.stderr.splitlines()
    return line


@pytest.mark.parametrize(
    ("disguise", "reason"),
    [
        ("sys.platform = 'darwin'", "only on Linux; use"),
        ("sys.version_info = (3, 14, 8)", "CPython 3.15 or later; install"),
        ("sys.implementation.name = 'pypy'", "CPython 3.15 or later; install"),
    ],
)
def test_start_is_refused(disguise: str, reason: str) -> None:
    assert reason in read_refusal(f"{disguise}; runpy.run_module('node')")


def test_installation_is_refused() -> None:
    hook = "from hatch_build import CompiledReader; hook = CompiledReader('.', {}, None, None, '', 'wheel')"
    assert "only on Linux" in read_refusal(f"{hook}; sys.platform = 'darwin'; hook.initialize('', {{}})")


def test_package_refuses_another_python(tmp_path: Path) -> None:
    (tmp_path / "lib").mkdir()
    create_environment(tmp_path)
    refusal = read_refusal(f"sys.version_info = (3, 99, 0); runpy.run_path('{tmp_path}/bin/qdns')")
    assert f"needs Python {PYTHONS[0]} to {PYTHONS[-1]}, but /usr/bin/python3 is 3.99; restore" in refusal


def test_no_package_is_built_for_another_machine(tmp_path: Path) -> None:
    with pytest.raises(SystemExit, match="only for x86-64 and aarch64; on this machine, run"):
        build_package(Path("quorumdns-1.0.0-py3-none-any.whl"), tmp_path)


def test_library_that_differs_between_pythons_stops_the_build(tmp_path: Path) -> None:
    for python in ("3.11", "3.12"):
        (tmp_path / python).mkdir()
        (tmp_path / python / "speedups.so").write_text(python)
    with pytest.raises(SystemExit, match=r"speedups\.so differs"):
        merge_libraries(tmp_path / "3.12", tmp_path / "3.11")


@pytest.mark.parametrize("page", ["README.md", "docs/guides/install.md"])
def test_documentation_names_the_pythons_of_the_package(page: str) -> None:
    assert f"Python {PYTHONS[0]} to {PYTHONS[-1]}" in (ROOT / page).read_text()
