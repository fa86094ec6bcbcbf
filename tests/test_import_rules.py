"""Rules for imports that the contracts in pyproject.toml cannot express."""

from functools import cache
from graphlib import CycleError, TopologicalSorter

import pytest

from tests.support.imports import imported_modules, module_name
from tests.support.repository import ROOT

RUNS_OTHER_TESTS = "tests.sim.test_mutations"
"""This module breaks Raft on purpose, and checks that the tests of other modules then fail."""


@cache
def import_graph(*folders: str) -> dict[str, set[str]]:
    """Return, for each module in the folders, the modules in them that it imports."""
    paths = {}
    for folder in folders:
        paths.update({module_name(path): path for path in (ROOT / folder).rglob("*.py")})
    modules = set(paths)
    return {name: imported_modules(path.read_text(), modules) for name, path in paths.items()}


def test_every_form_of_import_is_found() -> None:
    source = "import a.b\nfrom a import c\nif TYPE_CHECKING:\n    from a.d import Name\nimport os"
    assert imported_modules(source, {"a", "a.b", "a.c", "a.d", "a.e"}) == {"a.b", "a.c", "a.d"}


def test_no_circle_of_imports() -> None:
    graph = import_graph("node", "raft")
    assert "node.state.state" in graph["node.state.machine"]
    try:
        TopologicalSorter(graph).prepare()
    except CycleError as error:
        pytest.fail("circle of imports: " + " -> ".join(reversed(error.args[1])))


def test_test_modules_are_not_imported() -> None:
    """Shared code belongs in tests/support."""
    graph = import_graph("tests", "scripts")
    test_modules = {name for name in graph if name.rpartition(".")[2].startswith("test_")}
    importers = {name for name, imported in graph.items() if imported & test_modules}
    assert importers == {RUNS_OTHER_TESTS}


def test_conftest_files_are_not_imported() -> None:
    """Only pytest loads them. Shared code belongs in tests/support."""
    imported = set().union(*import_graph("tests", "scripts").values())
    assert {name for name in imported if name.endswith(".conftest")} == set()


def test_support_does_not_import_from_the_folders_of_tests() -> None:
    graph = import_graph("tests", "scripts")
    support_modules = {name for name in graph if name.startswith("tests.support")}
    imported = set().union(*(graph[name] for name in support_modules))
    assert "tests.support.wait" in imported
    assert {name for name in imported - support_modules if name.startswith("tests.")} == set()
