"""Watch the comparisons, sums and numbers of the state machine, and switch mutations of them on and off."""

import ast
import contextlib
import operator
from collections.abc import Callable, Iterator
from itertools import pairwise
from typing import Any, NamedTuple

from tests.support.releases.mutations import Module, Site, clear_quick_caches, find_caches, run_changed_trees

_OPERATORS: dict[type, Callable[[Any, Any], Any]] = {
    ast.Lt: operator.lt,
    ast.LtE: operator.le,
    ast.Gt: operator.gt,
    ast.GtE: operator.ge,
    ast.Eq: operator.eq,
    ast.NotEq: operator.ne,
    ast.Is: operator.is_,
    ast.IsNot: operator.is_not,
    ast.In: lambda item, items: item in items,
    ast.NotIn: lambda item, items: item not in items,
}


class Mutation(NamedTuple):
    """A change of the site with this number: a comparison is negated, a sum has the other sign, a number grows by 1.

    An ordering is only negated where its operands differ by ``offset``. So ``a > b`` has two mutations, one for each
    side of the limit: ``a >= b`` has the offset 0, and ``a > b + 1`` the offset 1.
    """

    site: int
    offset: int = 0


class Tracer:
    """Rewrites the sites, for the rest of the process. Only those with ``open`` mutations are watched."""

    def __init__(self, sites: list[Site]) -> None:
        self.sites = sites
        self._operators = [
            _OPERATORS[type(site.node.ops[site.position])] if site.kind == "comparison" else operator.eq
            for site in sites
        ]
        self._is_ordering = [site.is_ordering for site in sites]
        self.open = {number: self._mutations_of(number) for number in range(len(sites))}
        """The mutations that no entry has revealed yet, by site."""
        self.active: frozenset[Mutation] = frozenset()
        self.reached: set[int] = set()
        self.triggered: set[Mutation] = set()
        """The open mutations that would have changed a value."""
        self.operands: dict[int, tuple[int, int]] = {}
        """The closest two integers that each ordering has compared."""
        rewriter = _Rewriter(sites)
        modules: list[Module] = list(dict.fromkeys(site.function.module for site in sites))
        for module in modules:
            module.names["_tracer"] = self
            rewriter.visit(module.tree)
        run_changed_trees(modules)
        # Caches without a limit hold what follows from types, which is slow to find again.
        self._caches = [cache for cache in find_caches() if cache.cache_info().maxsize is not None]

    def _mutations_of(self, number: int) -> list[Mutation]:
        if not self._is_ordering[number]:
            return [Mutation(number)]
        offset = 1 if self._operators[number] in (operator.gt, operator.le) else -1
        return [Mutation(number), Mutation(number, offset)]

    def reset(self, active: frozenset[Mutation] = frozenset()) -> None:
        """Forget what was seen, and run with these mutations from now on."""
        clear_quick_caches()
        self.active, self.reached, self.triggered, self.operands = active, set(), set(), {}

    @contextlib.contextmanager
    def mutated(self, mutations: list[Mutation]) -> Iterator[None]:
        """Run a block with mutations. Nothing that it calculates stays in a cache."""
        misses = [cache.cache_info().misses for cache in self._caches]
        self.reset(frozenset(mutations))
        try:
            yield
        finally:
            self.reset()
            for cache, count in zip(self._caches, misses, strict=True):
                if cache.cache_info().misses != count:
                    cache.cache_clear()

    def close(self, mutation: Mutation) -> None:
        self.open[mutation.site].remove(mutation)

    def _trigger(self, mutation: Mutation) -> bool:
        self.triggered.add(mutation)
        return mutation in self.active

    def compare(self, site: int, left: Any, right: Any) -> Any:
        result = self._operators[site](left, right)
        mutations = self.open[site]
        if not mutations:
            return result
        self.reached.add(site)
        if not self._is_ordering[site]:
            return not result if self._trigger(mutations[0]) else result
        difference = 0 if left == right else None
        if type(left) is int and type(right) is int:
            difference = left - right
            closest = self.operands.get(site)
            if closest is None or abs(difference) < abs(closest[0] - closest[1]):
                self.operands[site] = left, right
        for mutation in mutations:
            if mutation.offset == difference and self._trigger(mutation):
                return not result
        return result

    def chain(self, first_site: int, *operands: Any) -> bool:
        pairs = enumerate(pairwise(operands), first_site)
        return all(self.compare(site, left, right) for site, (left, right) in pairs)

    def sum(self, site: int, operand: Any) -> Any:
        if mutations := self.open[site]:
            self.reached.add(site)
            if operand != 0 and self._trigger(mutations[0]):
                return -operand
        return operand

    def number(self, site: int, number: int) -> int:
        if mutations := self.open[site]:
            self.reached.add(site)
            return number + self._trigger(mutations[0])
        return number


class _Rewriter(ast.NodeTransformer):
    """Turns ``a < b + 5`` into ``_tracer.compare(0, a, b + _tracer.sum(1, _tracer.number(2, 5)))``."""

    def __init__(self, sites: list[Site]) -> None:
        self._numbers = {site.node: number for number, site in enumerate(sites) if site.position == 0}

    def visit(self, node: ast.AST) -> Any:
        self.generic_visit(node)
        if node not in self._numbers:
            return node

        def call(function: str, *arguments: Any) -> ast.Call:
            method = ast.Attribute(ast.Name("_tracer", ast.Load()), function, ast.Load())
            return ast.copy_location(
                ast.Call(method, [ast.Constant(self._numbers[node]), *arguments], []), node
            )

        match node:
            case ast.Compare():
                return call("compare" if len(node.ops) == 1 else "chain", node.left, *node.comparators)
            case ast.BinOp():
                node.right = call("sum", node.right)
            case ast.AugAssign():
                node.value = call("sum", node.value)
            case _:
                return call("number", node)
        return node
