"""An unsupported system gets one sentence that says what to do."""

import subprocess
import sys
import sysconfig
from pathlib import Path

import pytest

from node.cli.errors import ExitCode
from scripts.build_deb import PYTHON, build_package, find_headers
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


def test_package_is_for_the_python_of_the_project() -> None:
    assert (ROOT / ".python-version").read_text() == f"{PYTHON}\n"


def test_no_package_is_built_with_another_python(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sysconfig.get_config_vars(), "SOABI", "cpython-399-x86_64-linux-gnu")
    with pytest.raises(SystemExit, match=f"CPython {PYTHON} and its headers"):
        find_headers()


def test_no_package_is_built_for_another_machine(tmp_path: Path) -> None:
    with pytest.raises(SystemExit, match="only for x86-64 and aarch64; on this machine, run"):
        build_package(Path("quorumdns-1.0.0-py3-none-any.whl"), tmp_path)


@pytest.mark.parametrize("page", ["README.md", "docs/guides/install.md"])
def test_documentation_names_the_python_of_the_package(page: str) -> None:
    assert f"Python {PYTHON}" in (ROOT / page).read_text()


def test_package_trusts_the_authorities_of_the_system(tmp_path: Path) -> None:
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin/python3").symlink_to(sys.executable)
    (tmp_path / "bin/qdns").write_text('#!/bin/sh\necho "$SSL_CERT_DIR"\n')
    (tmp_path / "bin/qdns").chmod(0o755)
    launcher = (ROOT / "deploy/debian/launcher.in").read_text().replace("/usr/lib/quorumdns", f"'{tmp_path}'")
    assert subprocess.check_output(["/bin/sh", "-c", launcher], env={}, text=True) == "/etc/ssl/certs\n"
