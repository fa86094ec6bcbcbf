"""How the Makefile gets its environment, with real venv, pip and uv, and a small project that needs no index.

``make check-readme`` installs the real project.
"""

import os
import re
import shutil
import signal
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

from tests.support.repository import ROOT
from tests.support.wait import wait_until

pytestmark = pytest.mark.release

PYPROJECT = """
build-system = { requires = [], build-backend = "builder" }
dependency-groups.build = ["builder"]

[project]
name = "project"
version = "1"
dependencies = ["library>=1"]
optional-dependencies.test = ["pytest"]
"""
BUILDER = """
import os, shutil, time

def build_editable(folder, *_):
    if os.path.exists("hang"):
        os.remove("hang")
        time.sleep(600)
    return os.path.basename(shutil.copy("wheels/project-1-py3-none-any.whl", folder))
"""
PRINT_PREFIX = "import sys; print('ran in', sys.prefix)"
PROGRAMS = ("make", "sh", "uname", "flock", "cksum", "cat", "mkdir", "rm", "touch", "echo")
ALL_FOR_RUN = ["build.txt", "runtime.txt", "."]


class SmallProject:
    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.venv = folder / ".venv"
        for name in ("Makefile", "scripts/python.sh", "scripts/is_installed.py", "scripts/run_module.py"):
            self.write(name, (ROOT / name).read_text())
        self.write("pyproject.toml", PYPROJECT)
        self.write("requirements/build.txt", "builder==1\n")
        self.write("requirements/runtime.txt", "library==1\n")
        self.write("requirements/test.txt", "builder==1\nlibrary==1\npytest==1\n")
        self.write("node/__init__.py", "")
        self.write("node/__main__.py", f"import library; {PRINT_PREFIX}")
        self.write("node/dns/worker/reader.c", "")
        self.write("scripts/build_dist.py", f"import builder, pip; {PRINT_PREFIX}")
        (folder / "wheels").mkdir()
        self._write_wheel("builder", "builder.py", BUILDER)
        self._write_wheel("library", "library.py", "")
        self._write_wheel("pytest", "pytest.py", PRINT_PREFIX)
        self._write_wheel("project", "project.pth", str(folder))
        (folder / "bin").mkdir()
        for program in PROGRAMS:
            (folder / "bin" / program).symlink_to(shutil.which(program))
        (folder / "bin/python3.15").symlink_to(Path(sys.executable).resolve())
        self.environ = {"PATH": str(folder / "bin"), "PIP_NO_INDEX": "1", "PIP_FIND_LINKS": "wheels"}

    def write(self, name: str, text: str) -> None:
        path = self.folder / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        path.chmod(0o755)

    def _write_wheel(self, name: str, file: str, text: str) -> None:
        with zipfile.ZipFile(self.folder / f"wheels/{name}-1-py3-none-any.whl", "w") as wheel:
            wheel.writestr(file, text)
            wheel.writestr(f"{name}-1.dist-info/METADATA", f"Metadata-Version: 2.1\nName: {name}\nVersion: 1\n")
            wheel.writestr(f"{name}-1.dist-info/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\n")
            wheel.writestr(f"{name}-1.dist-info/RECORD", "")

    def start(self, *words: object) -> "subprocess.Popen[str]":
        return subprocess.Popen(
            # A shell lets its background jobs ignore Ctrl-C, and pytest may be one.
            [shutil.which("env"), "--default-signal=INT", *map(str, words)],
            cwd=self.folder,
            env=self.environ,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            start_new_session=True,
        )

    def run(self, *words: object, exit_code: int = 0) -> str:
        process = self.start(*words)
        output, _ = process.communicate()
        assert process.returncode == exit_code, output
        return output

    def make(self, *words: str) -> list[str]:
        """Run a target, which must use .venv; return what it has installed."""
        output = self.run("make", *words)
        assert f"ran in {self.venv}" in output
        return re.findall(r"pip install .*?([\w.]+)\n", output)


@pytest.fixture(name="project")
def _project(tmp_path: Path) -> SmallProject:
    return SmallProject(tmp_path / "with space")


def test_each_target_adds_only_what_it_needs(project: SmallProject) -> None:
    assert project.make("dist") == ["build.txt"]
    assert project.make("run") == ["runtime.txt", "."]
    assert project.make("test") == ["test.txt"]
    project.run("make", "clean")
    assert project.make("dist", "run", "test") == []


def test_changes_are_installed_also_while_venv_is_active(project: SmallProject) -> None:
    project.make("test")
    project.environ["VIRTUAL_ENV"] = str(project.venv)
    for name in ("requirements/runtime.txt", "pyproject.toml", "node/dns/worker/reader.c"):
        (project.folder / name).touch()
        assert project.make("run") == []
        project.write(name, (project.folder / name).read_text() + "\n")
        assert project.make("run") == ALL_FOR_RUN


def test_parallel_targets_install_once(project: SmallProject) -> None:
    assert project.make("-j2", "run", "dist") == ALL_FOR_RUN


def test_clean_and_a_named_python_install_nothing(project: SmallProject) -> None:
    project.run("make", "clean")
    assert "named -m" in project.run("make", "-s", "test", "PYTHON=echo named")
    assert not project.venv.exists()


def test_active_environment_is_used_only_if_it_is_complete(project: SmallProject) -> None:
    own = project.folder / "own"
    install = (own / "bin/python", "-m", "pip", "install")
    project.run("python3.15", "-m", "venv", own)
    project.environ["VIRTUAL_ENV"] = str(own)
    project.run(*install, "library")
    assert project.make("run") == ALL_FOR_RUN
    project.run(*install, "project")
    assert f"ran in {own}" in project.run("make", "run")
    assert project.make("test") == ["test.txt"]
    project.write("pyproject.toml", PYPROJECT.replace("library>=1", "library>=1.5"))
    assert project.make("run") == ALL_FOR_RUN


def test_venv_of_uv_is_kept_and_completed(project: SmallProject) -> None:
    uv = (sys.executable, "-m", "uv", "--no-cache")
    project.run(*uv, "venv", "--no-project", "--python", sys.executable)
    project.write(".venv/precious", "")
    project.make("test")
    project.run(*uv, "pip", "uninstall", "--python", project.venv, "pip", "pytest")
    assert project.make("test") == ["build.txt", "test.txt"]
    assert (project.venv / "precious").exists()


def test_interrupted_installation_ends_quietly_and_is_resumed(project: SmallProject) -> None:
    project.write("hang", "")
    process = project.start("make", "run")
    wait_until(lambda: not (project.folder / "hang").exists(), "pip builds the project", 300)
    os.killpg(process.pid, signal.SIGINT)
    output, _ = process.communicate(timeout=60)
    assert "Traceback" not in output
    assert "error:" not in output
    assert "ran in" not in output
    assert project.make("run") == ["."]


def test_ctrl_c_during_the_first_imports_prints_no_traceback(project: SmallProject) -> None:
    project.write("node/__init__.py", "import signal; signal.raise_signal(signal.SIGINT)")
    output = project.run("make", "run", f"PYTHON={sys.executable}", exit_code=2)
    assert "Error 130" in output
    assert "Traceback" not in output


def test_half_unpacked_library_is_installed_again(project: SmallProject) -> None:
    project.make("dist")
    (libraries,) = project.venv.glob("lib/*/site-packages")
    with zipfile.ZipFile(project.folder / "wheels/library-1-py3-none-any.whl") as wheel:
        wheel.extract("library-1.dist-info/METADATA", libraries)
    project.make("run")
    assert (libraries / "library.py").exists()


def test_failed_installation_shows_its_cause(project: SmallProject) -> None:
    project.write("requirements/build.txt", "missing==1\n")
    assert "No matching distribution found for missing" in project.run("make", "dist", exit_code=2)


@pytest.mark.parametrize(
    ("defect", "advice"),
    [
        ("sys.version_info = (3, 14)", "error: install Python 3.15 or later"),
        ("sys.modules['ensurepip'] = None", "apt install python3-venv"),
    ],
)
def test_unsuitable_python_is_explained_or_passed_over(project: SmallProject, defect: str, advice: str) -> None:
    project.write("bin/python3", f'#!/bin/sh\nexec "{sys.executable}" -c "import sys; {defect}; $2"\n')
    suitable = (project.folder / "bin/python3.15").rename(project.folder / "hidden")
    sentence, _line_of_make = project.run("make", "-s", "dist", exit_code=2).splitlines()
    assert advice in sentence
    assert not project.venv.exists()
    suitable.rename(project.folder / "bin/python3.15")
    assert "Creating .venv with python3.15" in project.run("make", "dist")


def test_broken_venv_is_not_deleted(project: SmallProject) -> None:
    python = project.venv / "bin/python"
    python.parent.mkdir(parents=True)
    python.symlink_to("uninstalled")
    assert "move that folder away" in project.run("make", "run", exit_code=2)
    assert python.is_symlink()
