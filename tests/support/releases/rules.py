"""List the conditions and constants of the code that applies entries, for ``tests/releases/rules.txt``.

Recorded entries seldom lie on a boundary, so their replay misses ``>=`` becoming ``>``. This list shows such a change.
"""

import ast
import re
from collections.abc import Iterator

from tests.support.imports import imported_modules, module_name
from tests.support.releases.files import RELEASES
from tests.support.repository import ROOT

RULES_FILE = RELEASES / "rules.txt"
_SENTENCE = re.compile(r"[a-z] [a-z]")


def list_rules() -> list[str]:
    """Return the lines of the file, for ``node.state.machine`` and all modules that it imports, also indirectly."""
    paths = {module_name(path): path for path in (ROOT / "node").rglob("*.py")}
    sources: dict[str, str] = {}
    waiting = {"node.state.machine"}
    while waiting:
        module = waiting.pop()
        sources[module] = paths[module].read_text()
        waiting |= imported_modules(sources[module], set(paths)) - set(sources)
    return [line for module in sorted(sources) for line in rules_in(module, sources[module])]


def rules_in(module: str, source: str) -> list[str]:
    """Return a line with the name of the module, class or function, and then an indented line for each of its rules."""
    rules: dict[str, list[str]] = {}
    for scope, rule in _iter_declared(module, ast.parse(source)):
        rules.setdefault(scope, []).append(f"  {ast.unparse(_WithoutWords().visit(rule))}")
    return [line for scope in sorted(rules) for line in (scope, *rules[scope])]


def _iter_declared(scope: str, parent: ast.Module | ast.ClassDef) -> Iterator[tuple[str, ast.AST]]:
    """Yield constants, fields with their limits and defaults, and the conditions of functions."""
    for statement in parent.body:
        if isinstance(statement, ast.ClassDef):
            yield from _iter_declared(f"{scope}.{statement.name}", statement)
        elif isinstance(statement, ast.FunctionDef):
            yield from ((f"{scope}.{statement.name}", rule) for rule in _iter_conditions(statement))
        elif isinstance(statement, ast.Assign | ast.AnnAssign):
            yield scope, statement


def _iter_conditions(parent: ast.AST) -> Iterator[ast.AST]:
    """Yield comparisons, whatever decides a branch, and limits that cut a value."""
    tests = (getattr(parent, "test", None), getattr(parent, "guard", None), *getattr(parent, "ifs", ()))
    for child in ast.iter_child_nodes(parent):
        is_clamp = isinstance(child, ast.Call) and getattr(child.func, "id", "") in ("min", "max")
        if child in tests or is_clamp or isinstance(child, ast.Compare | ast.BoolOp | ast.pattern):
            yield child
        else:
            yield from _iter_conditions(child)


class _WithoutWords(ast.NodeTransformer):
    """Replaces messages and help texts by ``...``. Versions of Python also write f-strings differently."""

    def visit(self, node: ast.AST) -> ast.AST:
        is_text = (
            isinstance(node, ast.Constant) and isinstance(node.value, str) and _SENTENCE.search(node.value)
        )
        if is_text or isinstance(node, ast.JoinedStr):
            return ast.Constant(...)
        return self.generic_visit(node)
