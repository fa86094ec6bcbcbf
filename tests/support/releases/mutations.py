"""Find the places in the code of the state machine that can be mutated, and run a changed copy of that code.

No file is written and no module is imported again: the functions of this process get other code objects.
"""

import ast
import contextlib
import functools
import gc
import importlib
import resource
import signal
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from types import CodeType, FunctionType
from typing import Any, Literal, NoReturn

from tests.support.imports import imported_modules, module_name
from tests.support.repository import ROOT

ORDERINGS = (ast.Lt, ast.LtE, ast.Gt, ast.GtE)
_MEMORY_BYTES_MAX = 3 * 2**30


@dataclass(frozen=True, eq=False)
class Site:
    """One comparison, ``+`` or ``-``, or number in a function. ``0 < x < 9`` has two comparisons, by ``position``."""

    kind: Literal["comparison", "sum", "number"]
    node: Any
    position: int
    function: "Function"

    def __str__(self) -> str:
        path = self.function.module.path.relative_to(ROOT)
        return f"{path}:{self.node.lineno} {ast.unparse(self.node)[:100]}"

    @property
    def is_ordering(self) -> bool:
        return self.kind == "comparison" and isinstance(self.node.ops[self.position], ORDERINGS)


@dataclass(frozen=True, eq=False)
class Function:
    """A function, method or lambda that is in no other function."""

    module: "Module"
    node: ast.FunctionDef | ast.Lambda

    @property
    def place(self) -> tuple[str, int]:
        """The file and the first line, as in its code object."""
        first = next(iter(getattr(self.node, "decorator_list", ())), self.node)
        return str(self.module.path), first.lineno

    def iter_sites(self) -> Iterator[Site]:
        body = self.node.body
        nodes = [
            node for statement in (body if isinstance(body, list) else [body]) for node in ast.walk(statement)
        ]
        # A number in a comparison is covered by that. One in a message or a pattern is no rule, or no expression.
        compared = {
            part for node in nodes if isinstance(node, ast.Compare) for part in ast.iter_child_nodes(node)
        }
        ignored = {
            part for node in nodes if isinstance(node, ast.JoinedStr | ast.pattern) for part in ast.walk(node)
        }
        for node in nodes:
            if isinstance(node, ast.Compare):
                yield from (Site("comparison", node, position, self) for position in range(len(node.ops)))
            elif isinstance(node, ast.BinOp | ast.AugAssign) and isinstance(node.op, ast.Add | ast.Sub):
                yield Site("sum", node, 0, self)
            elif node not in compared and node not in ignored and self._is_number(node):
                yield Site("number", node, 0, self)

    def _is_number(self, node: ast.AST) -> bool:
        if isinstance(node, ast.Name):
            return node.id.isupper() and type(self.module.names.get(node.id)) is int
        return isinstance(node, ast.Constant) and type(node.value) is int and node.value > 1


class Module:
    """A module with its syntax tree."""

    def __init__(self, name: str, path: Path) -> None:
        self.path = path
        self.names = vars(importlib.import_module(name))
        self.tree = ast.parse(path.read_text())
        self.functions = [Function(self, node) for node in _iter_outermost_functions(self.tree)]


def _iter_outermost_functions(parent: ast.AST) -> Iterator[ast.FunctionDef | ast.Lambda]:
    for child in ast.iter_child_nodes(parent):
        if isinstance(child, ast.FunctionDef | ast.Lambda):
            yield child
        else:
            yield from _iter_outermost_functions(child)


def load_modules() -> list[Module]:
    """Return ``node.state.machine`` and all modules of ``node`` that it imports, also indirectly.

    ``node.util.since`` is left out: it only runs for an older format than that of the recording.
    """
    paths = {module_name(path): path for path in (ROOT / "node").rglob("*.py")}
    names = set()
    waiting = {"node.state.machine"}
    while waiting:
        name = waiting.pop()
        names.add(name)
        waiting |= imported_modules(paths[name].read_text(), set(paths)) - names
    return [Module(name, paths[name]) for name in sorted(names - {"node.util.since"})]


def run_changed_trees(modules: list[Module]) -> None:
    """Give the functions of these modules the code of their ``tree``, for the rest of the process."""
    changed: dict[tuple[str, CodeType], CodeType] = {}
    for module in modules:
        file = str(module.path)
        before = dict(_iter_code(compile(module.path.read_text(), file, "exec"), Counter()))
        after = dict(_iter_code(compile(ast.fix_missing_locations(module.tree), file, "exec"), Counter()))
        changed |= {(file, code): after[key] for key, code in before.items() if key in after}
    for module in modules:
        for function in find_functions()[str(module.path)]:
            function.__code__ = changed.get((str(module.path), function.__code__), function.__code__)
    clear_caches()


@functools.cache
def find_functions() -> dict[str, list[FunctionType]]:
    """Return the functions of this process by file. Call it before a fork, as the search is slow."""
    by_file = defaultdict(list)
    for function in gc.get_objects():
        if type(function) is FunctionType:
            by_file[function.__code__.co_filename].append(function)
    return by_file


def _iter_code(parent: CodeType, counts: Counter[tuple[str, int]]) -> Iterator[tuple[Any, CodeType]]:
    for code in parent.co_consts:
        if isinstance(code, CodeType):
            place = code.co_qualname, code.co_firstlineno
            counts[place] += 1  # a line can have several lambdas
            yield (place, counts[place]), code
            yield from _iter_code(code, counts)


@functools.cache
def find_caches() -> list[Any]:
    """Return the functions in ``node`` that have a cache of ``functools``."""
    cache_type = type(functools.cache(int))
    caches = (function for function in gc.get_objects() if type(function) is cache_type)
    return [cache for cache in caches if str(cache.__module__).startswith("node.")]


def clear_caches() -> None:
    """Let cached functions run again."""
    for cache in find_caches():
        cache.cache_clear()


def clear_quick_caches() -> None:
    """Let those cached functions run again for which that is cheap, or only one entry would seem to reach them."""
    for cache in _find_quick_caches():
        cache.cache_clear()


@functools.cache
def _find_quick_caches() -> list[Any]:
    bounded = (cache for cache in find_caches() if cache.cache_info().maxsize is not None)
    return [cache for cache in bounded if not cache.__module__.startswith("node.zone.dnssec")]


class Endless(BaseException):
    """Mutated code has used up its time."""


def limit_resources() -> None:
    """Prepare a child process for mutated code, which may loop for ever or fill the memory."""

    def interrupt(*_: object) -> NoReturn:
        raise Endless

    resource.setrlimit(resource.RLIMIT_AS, (_MEMORY_BYTES_MAX, _MEMORY_BYTES_MAX))
    signal.signal(signal.SIGVTALRM, interrupt)


def result_or_none[T](function: Callable[[], T], limit_s: float) -> T | None:
    """Return the result of mutated code; None if it raises or exceeds this processor time. See ``limit_resources``."""
    with contextlib.suppress(Exception, Endless):
        signal.setitimer(signal.ITIMER_VIRTUAL, limit_s)
        try:
            return function()
        finally:
            signal.setitimer(signal.ITIMER_VIRTUAL, 0)
    return None
