"""The recipes of docs/development/recipes.md.

They make a version that can run beside this one, and a forgotten ``since`` is noticed.
"""

import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import msgspec
import pytest

from node.state.state import State
from tests.support.releases import recipes
from tests.support.releases.files import apply_record, describe
from tests.support.source_tree import copy_working_tree, edit, set_formats

GUARD = "tests/releases/test_releases.py::test_additions_have_a_since"
REPLAY = "tests/releases/test_releases.py::test_entries_have_the_same_effect"


def copy_as_next_version(folder: Path) -> None:
    copy_working_tree(folder, "tests", "scripts")
    set_formats(folder, FORMAT=recipes.NEXT_FORMAT)


def run_python(folder: Path, *arguments: str, exit_code: int = 0) -> str:
    done = subprocess.run([sys.executable, *arguments], cwd=folder, check=False, capture_output=True, text=True)
    assert done.returncode == exit_code, done.stdout[-5_000:] + done.stderr[-5_000:]
    return done.stdout


@pytest.mark.release
def test_recipes_make_a_compatible_version(tmp_path: Path) -> None:
    copy_as_next_version(tmp_path)
    recipes.add_setting(tmp_path)
    recipes.add_endpoint_setting(tmp_path)
    recipes.add_check_option(tmp_path)
    recipes.add_kind(tmp_path)
    new_key = f'    is_strict: Annotated[bool, Key("an encrypted key", since={recipes.NEXT_FORMAT})] = False\n'
    edit(tmp_path / "node/config/schema.py", r"^class TsigTable\(.*\n.*\n\n", rf"\g<0>{new_key}")

    # The last release agrees on the old commands, and the page's tests of the new kind pass.
    selection = "label or since or (same_effect and (examples or restore))"
    output = run_python(tmp_path, "-m", "pytest", "-v", GUARD, REPLAY, *recipes.kind_tests(), "-k", selection)
    assert all(name in output for name in (GUARD, REPLAY, *recipes.kind_tests()))

    # This version agrees on the new commands, also where they are marked with the old format.
    run_python(tmp_path, "-m", "tests.support.releases.next_version", "outcomes")
    logs = msgspec.msgpack.decode((tmp_path / "outcomes").read_bytes())
    assert logs
    for log in logs:
        state = State()
        for record, line, result in log:
            applied = apply_record(state, record)
            state = applied.state
            # The second word names the command, which this version may be unable to read.
            assert line.split()[2:] == describe(record, applied).split()[2:]
            assert repr(applied.result) == result


@pytest.mark.release
@pytest.mark.parametrize(
    ("recipe", "named"),
    [
        (recipes.add_setting, "warm_up_ms"),
        (recipes.add_endpoint_setting, "rack"),
        (recipes.add_check_option, "max_redirects"),
        (recipes.add_kind, "kind label"),
    ],
)
def test_forgotten_since_fails_the_guard(recipe: Callable[..., None], named: str, tmp_path: Path) -> None:
    copy_as_next_version(tmp_path)
    recipe(tmp_path, has_since=False)
    output = run_python(tmp_path, "-m", "pytest", "-q", GUARD, exit_code=pytest.ExitCode.TESTS_FAILED)
    assert named in output
