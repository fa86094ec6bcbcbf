"""Rewrites modules as they are imported, so that each of their conditions can be watched or forced.

A clause of ``and`` is forced to be true, one of ``or`` to be false, and a single condition both ways. So each mutant
behaves as if somebody had deleted a clause, or a whole test. ``assert`` and constants are left alone.
"""

import ast
import builtins
import sys
from collections.abc import Iterable, Sequence
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from pathlib import Path
from types import CodeType, ModuleType
from typing import NamedTuple

_HOOK = "_watched_condition"


class Mutant(NamedTuple):
    """A condition with a value. The same pair also says that a test has seen this value there."""

    place: str
    """``PATH:LINE:COLUMNS``, such as ``raft/node.py:12:7-21``."""
    value: bool

    def __str__(self) -> str:
        return f"{self.place}={self.value}"


class Conditions:
    """The conditions of some source files. Create it before any of them is imported."""

    def __init__(self, files: Iterable[Path]) -> None:
        self.texts: dict[Mutant, str] = {}
        """All mutants, each with the source of its condition. Modules that no test imports have mutants, too."""
        self.seen: set[tuple[str, bool]] = set()
        """The places that have run, with their values. The caller clears it between tests."""
        self.forced: dict[str, bool] = {}
        self._codes: dict[str, CodeType] = {}
        for file in files:
            path = str(Path.cwd() / file)
            tree = _Rewriter(str(file), self.texts).visit(ast.parse(file.read_bytes()))
            self._codes[path] = compile(ast.fix_missing_locations(tree), path, "exec")
        setattr(builtins, _HOOK, self._evaluate)
        sys.meta_path.insert(0, self)

    def _evaluate(self, place: str, value: object) -> object:
        if place in self.forced:
            return self.forced[place]
        self.seen.add((place, bool(value)))
        return value

    def find_spec(
        self, name: str, path: Sequence[str] | None, _target: ModuleType | None = None
    ) -> ModuleSpec | None:
        """Import the rewritten code in place of a source file; see ``importlib.abc.MetaPathFinder``."""
        spec = PathFinder.find_spec(name, path)
        if spec is None or spec.origin not in self._codes:
            return None
        spec.loader = _Loader(name, spec.origin, self._codes[spec.origin])
        return spec


class _Loader(SourceFileLoader):
    """Neither reads nor writes ``__pycache__``, where other runs would find the rewritten code."""

    def __init__(self, name: str, path: str, code: CodeType) -> None:
        super().__init__(name, path)
        self._code = code

    def get_code(self, _name: str) -> CodeType:
        return self._code


class _Rewriter(ast.NodeTransformer):
    """Turns ``if a and b`` into ``if hook(PLACE, a) and hook(PLACE, b)``, and adds the mutants to ``texts``."""

    def __init__(self, path: str, texts: dict[Mutant, str]) -> None:
        self._path = path
        self._texts = texts

    def _wrap(self, node: ast.expr, values: Sequence[bool] = (True, False)) -> ast.expr:
        if isinstance(node, ast.BoolOp):
            neutral = isinstance(node.op, ast.And)
            node.values = [self._wrap(clause, [neutral]) for clause in node.values]
            return node

        text = ast.unparse(node)
        if isinstance(node, ast.Constant) or text == "TYPE_CHECKING":
            return node
        place = f"{self._path}:{node.lineno}:{node.col_offset}-{node.end_col_offset}"
        for value in values:
            self._texts[Mutant(place, value)] = text
        call = ast.Call(ast.Name(_HOOK, ast.Load()), [ast.Constant(place), self.generic_visit(node)], [])
        return ast.copy_location(call, node)

    def visit_If(self, node: ast.If | ast.IfExp) -> ast.AST:
        # The test is taken out while the other parts are visited, or a comparison in it would be wrapped twice.
        test = self._wrap(node.test)
        node.test = ast.Constant(value=True)
        self.generic_visit(node)
        node.test = test
        return node

    def visit_IfExp(self, node: ast.IfExp) -> ast.AST:
        return self.visit_If(node)

    def visit_comprehension(self, node: ast.comprehension) -> ast.AST:
        tests = [self._wrap(test) for test in node.ifs]
        node.ifs = []
        self.generic_visit(node)
        node.ifs = tests
        return node

    def visit_BoolOp(self, node: ast.BoolOp) -> ast.AST:
        """Wrap ``and`` or ``or`` where it gives a value. In ``name or "root"``, the last operand is no condition."""
        last = node.values[-1]
        if isinstance(node.op, ast.And) or isinstance(last, ast.Compare | ast.UnaryOp):
            return self._wrap(node)
        node.values = [*(self._wrap(clause, [False]) for clause in node.values[:-1]), self.visit(last)]
        return node

    def visit_Compare(self, node: ast.Compare) -> ast.AST:
        return self._wrap(node)

    def visit_Assert(self, node: ast.Assert) -> ast.AST:
        return node
