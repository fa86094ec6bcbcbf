"""The lock files agree with pyproject.toml and with each other. After a failure, run ``make lock``."""

import re
import tomllib

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from tests.support.repository import ROOT

PYPROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())
EXTRAS = PYPROJECT["project"]["optional-dependencies"]
RUNTIME = PYPROJECT["project"]["dependencies"]
BUILD = PYPROJECT["build-system"]["requires"] + PYPROJECT["dependency-groups"]["build"]
DECLARED = {"runtime": RUNTIME, "build": BUILD, "test": RUNTIME + BUILD + EXTRAS["test"]}
PIN = re.compile(r"([\w-]+)==(\S+)(?: ; [^\\]+)?(?: \\\n    --hash=sha256:[0-9a-f]{64})+\n")


def read_lock(lock: str) -> str:
    return (ROOT / "requirements" / f"{lock}.txt").read_text()


@pytest.mark.parametrize("lock", DECLARED)
def test_lock_has_only_pins_with_hashes(lock: str) -> None:
    """An address would tie the file to the package index of one developer."""
    assert PIN.sub("", read_lock(lock)) == ""


@pytest.mark.parametrize("lock", DECLARED)
def test_lock_satisfies_pyproject(lock: str) -> None:
    pins = PIN.findall(read_lock(lock))
    for requirement in map(Requirement, DECLARED[lock]):
        versions = [version for name, version in pins if name == canonicalize_name(requirement.name)]
        assert versions, f"{requirement} is missing: run make lock"
        assert all(version in requirement.specifier for version in versions), f"{requirement}: run make lock"


@pytest.mark.parametrize("lock", ["runtime", "build"])
def test_releases_have_the_tested_versions(lock: str) -> None:
    assert set(PIN.findall(read_lock(lock))) <= set(PIN.findall(read_lock("test")))


def test_ci_installs_the_lock() -> None:
    text = (ROOT / ".ci/install.sh").read_text().replace("pip install -q", "pip install")
    assert "pip install -r requirements/test.txt" in text
    assert "pip install --no-build-isolation -e ." in text
