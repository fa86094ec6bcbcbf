"""Find out which modules import which."""

import ast
from collections.abc import Iterator
from pathlib import Path

from tests.support.repository import ROOT


def module_name(path: Path) -> str:
    return ".".join(path.relative_to(ROOT).with_suffix("").parts).removesuffix(".__init__")


def iter_statements(parent: ast.AST) -> Iterator[ast.AST]:
    """Yield all statements, also nested ones. ``ast.walk`` would spend most of its time in expressions."""
    for child in ast.iter_child_nodes(parent):
        if not isinstance(child, ast.expr):
            yield child
            yield from iter_statements(child)


def imported_modules(source: str, modules: set[str]) -> set[str]:
    """Return those of the modules that the source imports, also in functions and under ``TYPE_CHECKING``."""
    names = set()
    for statement in iter_statements(ast.parse(source)):
        if isinstance(statement, ast.Import):
            names.update(alias.name for alias in statement.names)
        elif isinstance(statement, ast.ImportFrom):
            for alias in statement.names:
                # "from a import b" imports either the module a.b, or a name of the module a.
                submodule = f"{statement.module}.{alias.name}"
                names.add(submodule if submodule in modules else statement.module)
    return names & modules
