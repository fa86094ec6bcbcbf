"""The user's environment variables do not reach the tests."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.environment import PROGRAM_VARIABLES
from tests.support.repository import ROOT

NEEDED_VARIABLES = {"HOME", "LD_LIBRARY_PATH", "PATH"}
"""The program reads these too, but Python and the tools of the tests need them."""
OTHER_WORDS = {"FDNAMES", "FDS", "NAME", "PID", "PORT", "QDNS_PLACEHOLDER"}
"""Placeholders, and the ends of names such as LISTEN_FDS."""
MENTION = re.compile(r'environ\b|getenv|envvar=|"env:|VARIABLES?\b|variables? =')
DOWNLOAD_VARIABLES = ["ALL_PROXY", "Https_Proxy", "SSL_CERT_FILE", "http_proxy", "no_proxy"]
KEPT_VARIABLES = ["PIP_INDEX_URL", "QDNS_GOLDEN"]
INNER_TEST = f"""
import subprocess
from tests.support.environment import allow_downloads

def list_inherited():
    lines = subprocess.check_output(["env"], text=True).splitlines()
    return sorted(line.partition("=")[0] for line in lines if line.endswith("=of the user"))

AT_IMPORT = list_inherited()

def test_it():
    assert AT_IMPORT == {KEPT_VARIABLES}
    with allow_downloads():
        assert list_inherited() == {sorted(KEPT_VARIABLES + DOWNLOAD_VARIABLES)}
    assert list_inherited() == {KEPT_VARIABLES}
"""


@pytest.mark.parametrize("workers", [0, 1])
def test_variables_of_the_user_are_hidden_except_for_downloads(workers: int, tmp_path: Path) -> None:
    (tmp_path / "test_it.py").write_text(INNER_TEST)
    environ = {name: os.environ[name] for name in NEEDED_VARIABLES if name in os.environ}
    environ |= {"PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    environ |= dict.fromkeys(["CONF", "QDNS_API", *DOWNLOAD_VARIABLES, *KEPT_VARIABLES], "of the user")
    plugins = ["-p", "xdist.plugin", "-p", "tests.support.environment"]
    words = [sys.executable, "-m", "pytest", *plugins, f"-n{workers}", f"--basetemp={tmp_path}/inner"]
    done = subprocess.run(words, cwd=tmp_path, env=environ, check=False, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr


def test_this_run_hides_the_variables(pytestconfig: pytest.Config) -> None:
    assert pytestconfig.pluginmanager.has_plugin("tests.support.environment")


def find_variable_names(source: str) -> set[str]:
    """Return the upper-case strings in lines that mention the environment, and in the heads of loops that do."""
    names = set()
    lines = source.splitlines()
    for number, line in enumerate(lines):
        context_lines = 3 if line.lstrip().startswith("for ") else 1
        if MENTION.search(" ".join(lines[number : number + context_lines])):
            names.update(re.findall(r"""["'](?:env:)?(_?[A-Z][A-Z0-9_]+)["']""", line))
    return names


@pytest.mark.parametrize(
    "source",
    [
        'session.environ.get("NEW")',
        'os.getenv("NEW")',
        'click.option("--new", envvar="NEW")',
        'NEW_VARIABLE = "NEW"',
        'for name in ("NEW",):\n    print(environ[name])',
    ],
)
def test_new_variable_is_found(source: str) -> None:
    assert find_variable_names(source) == {"NEW"}


def test_all_variables_of_the_program_are_listed() -> None:
    names = set()
    for path in (*ROOT.glob("node/**/*.py"), *ROOT.glob("raft/**/*.py")):
        names |= find_variable_names(path.read_text())
    unlisted = names - PROGRAM_VARIABLES - NEEDED_VARIABLES - OTHER_WORDS
    assert not unlisted, "add them to PROGRAM_VARIABLES in tests/support/environment.py"
