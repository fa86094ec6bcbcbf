"""Measure how many changed rules the recorded files of the newest release reveal: ``python -m scripts.mutate_rules``.

It picks comparisons and sums at random from the code that applies entries, and changes one at a time: ``<`` and
``<=`` swap, as do ``>`` and ``>=``, and ``+`` and ``-``; other comparisons are negated. That code is all
functions that a recorded entry enters, and those that they name, also indirectly. A mutation that cannot change
any effect counts as missed.
"""

import argparse
import ast
import gc
import inspect
import os
import random
import sys
import tempfile
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from types import FrameType, ModuleType
from typing import NamedTuple

from node.state.state import State
from tests.support.releases.files import apply_record, describe, iter_branch_states, iter_releases
from tests.support.releases.mutations import (
    Function,
    Site,
    clear_caches,
    clear_quick_caches,
    find_functions,
    limit_resources,
    load_modules,
    result_or_none,
    run_changed_trees,
)

_PAIRS = (
    (ast.Lt, ast.LtE),
    (ast.Gt, ast.GtE),
    (ast.Eq, ast.NotEq),
    (ast.Is, ast.IsNot),
    (ast.In, ast.NotIn),
    (ast.Add, ast.Sub),
)
SWAPS: dict[type, type] = dict((*_PAIRS, *((second, first) for first, second in _PAIRS)))
ENTRY_S_MAX = 10.0
Place = tuple[str, int]


class Recorded(NamedTuple):
    """An entry with the State before it, and its line in the release."""

    state: State
    record: bytes
    line: str

    def describe(self) -> str:
        return describe(self.record, apply_record(self.state, self.record))


def find_coverage() -> dict[Place, list[Recorded]]:
    """Return the recorded entries that enter each function."""
    coverage: dict[Place, list[Recorded]] = defaultdict(list)
    entered: set[Place] = set()

    def note_call(frame: FrameType, _event: str, _argument: object) -> None:
        entered.add((frame.f_code.co_filename, frame.f_code.co_firstlineno))

    def trace(entry: Recorded) -> State:
        entered.clear()
        clear_quick_caches()
        sys.settrace(note_call)
        applied = apply_record(entry.state, entry.record)
        sys.settrace(None)
        if describe(entry.record, applied) != entry.line:
            sys.exit("the working tree already differs from the release: run the tests in tests/releases")
        for place in entered:
            coverage[place].append(entry)
        return applied.state

    clear_caches()
    *_, release = iter_releases()
    for history in release.histories:
        with tempfile.TemporaryDirectory() as folder:
            records = history.read_records(Path(folder))
        states = [State()]
        for record, line in zip(records, history.read_lines(), strict=True):
            states.append(trace(Recorded(states[-1], record, line)))
        for branch, state in iter_branch_states(
            history.read_branches(), [State(format=release.format), *states[1:]]
        ):
            trace(Recorded(state, branch.records[-1], branch.line))
    return coverage


def applying_functions(coverage: dict[Place, list[Recorded]]) -> list[Function]:
    """Return the functions that entries enter, and those that no entry reaches although these name them."""
    functions = [function for module in load_modules() for function in module.functions]
    by_place = {function.place: function for function in functions}
    pending = [function for function in functions if function.place in coverage]
    applying = set(pending)
    while pending:
        named = {by_place[place] for place in iter_named_places(pending.pop()) if place in by_place}
        pending += named - applying
        applying |= named
    return [function for function in functions if function in applying]


def iter_named_places(function: Function) -> Iterator[Place]:
    names = function.module.names
    for node in ast.walk(function.node):
        value = names.get(node.id) if isinstance(node, ast.Name) else None
        if isinstance(node, ast.Attribute) and isinstance(node.value, ast.Name):
            owner = names.get(node.value.id)
            value = vars(owner).get(node.attr) if isinstance(owner, ModuleType) else None
        if inspect.isfunction(value):
            yield value.__code__.co_filename, value.__code__.co_firstlineno


def is_revealed(site: Site, entries: list[Recorded]) -> bool:
    """Mutate the site in a child process, and stop at the first entry that has another effect."""
    if pid := os.fork():
        return os.waitpid(pid, 0)[1] == 0
    is_different = False
    try:
        if site.kind == "sum":
            site.node.op = SWAPS[type(site.node.op)]()
        else:
            site.node.ops[site.position] = SWAPS[type(site.node.ops[site.position])]()
        limit_resources()
        run_changed_trees([site.function.module])
        is_different = any(result_or_none(entry.describe, ENTRY_S_MAX) != entry.line for entry in entries)
    finally:
        os._exit(0 if is_different else 1)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, nargs="+", default=[1], help="one sample for each seed (1)")
    parser.add_argument("--count", type=int, default=50, help="comparisons, and sums, in a sample (50)")
    arguments = parser.parse_args()
    coverage = find_coverage()
    sites = [site for function in applying_functions(coverage) for site in function.iter_sites()]
    find_functions()
    gc.freeze()  # or each child would copy all States when it collects garbage
    for seed in arguments.seed:
        for kind in ("comparison", "sum"):
            population = [site for site in sites if site.kind == kind]
            sample = random.Random(seed).sample(population, min(arguments.count, len(population)))
            missed = [site for site in sample if not is_revealed(site, coverage[site.function.place])]
            for site in missed:
                print(f"  missed: {site}")
            text = f"seed {seed}: {len(sample) - len(missed)} of {len(sample)} {kind}s (the code has {len(population)})"
            if orderings := sum(site.is_ordering for site in sample):
                text += f", among them {orderings - sum(site.is_ordering for site in missed)} of {orderings} at a limit"
            print(text, flush=True)


if __name__ == "__main__":
    main()
