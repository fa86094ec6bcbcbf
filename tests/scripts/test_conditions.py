"""The tool that forces conditions reports exactly the mutants that the tests of a small project miss."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from scripts.conditions.__main__ import expand_paths, list_sources
from scripts.conditions.areas import AREAS
from tests.support.repository import ROOT

SOURCE = """\
def may_enter(age, is_banned):
    if age >= 18 and not is_banned:
        return "welcome" if age < 100 else "welcome back"
    return ""
"""
TESTS = """\
from door import may_enter

def test_adult():
    assert may_enter(30, False)

def test_centenarian():
    assert may_enter(100, False)

def test_child():
    assert not may_enter(10, False)

def test_broken():
    assert may_enter(30, True)
"""
SEARCH = """\
import sys
from scripts.conditions.__main__ import Area, parse_arguments, search
sys.exit(search(Area("door.py", "test_door.py"), parse_arguments(["notify", *sys.argv[1:]])))
"""


def run_search(folder: Path, *words: str) -> subprocess.CompletedProcess[str]:
    (folder / "door.py").write_text(SOURCE)
    (folder / "test_door.py").write_text(TESTS)
    environment = os.environ | {"PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    command = [sys.executable, "-c", SEARCH, *words]
    return subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=False)


def test_survivors_are_printed(tmp_path: Path) -> None:
    result = run_search(tmp_path)
    assert result.stdout.strip().splitlines() == [
        "door.py:2:21-34=True unseen (0 of 0 tests): not is_banned",
        "door.py:3:28-37=True survived (1 of 1 tests): age < 100",
        "door.py:3:28-37=False survived (1 of 1 tests): age < 100",
        "4 mutants: 1 killed, 0 hung, 2 survived, 1 unseen",
    ]
    assert "fails without a mutant: test_door.py::test_broken" in result.stderr
    assert result.returncode == 0


def test_tests_keep_the_fixtures_of_their_folder_in_any_order(tmp_path: Path) -> None:
    folder = tmp_path / "bar"
    folder.mkdir()
    (folder / "conftest.py").write_text("import pytest\n@pytest.fixture\ndef age(): return 30\n")
    for name in ("test_first.py", "test_last.py"):
        (folder / name).write_text("def test_age(age): assert age\n")
    result = run_search(tmp_path, "--tests", "bar/test_first.py", "test_door.py", "bar/test_last.py")
    assert result.stderr.splitlines() == [
        "left out, because it fails without a mutant: test_door.py::test_broken"
    ]


def test_unknown_mutant_is_an_error(tmp_path: Path) -> None:
    result = run_search(tmp_path, "--only", "door.py:2:", "door.py:9:")
    assert "no mutant of this area begins with door.py:9:" in result.stderr
    assert result.returncode == 1


@pytest.mark.parametrize("name", AREAS)
def test_area_has_sources_and_tests(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(ROOT)
    assert list_sources(AREAS[name])
    assert expand_paths(AREAS[name].tests)
