"""Search for entries at the limits of the rules, as a fuzzer does.

Random entries seldom lie on a limit, so their replay misses ``>`` becoming ``>=``. This search watches the
comparisons while it varies the entries of the histories. If the code compares 7 with 200, and the command has a
text of 7 characters, it tries one of 200. It keeps a variation if some mutation of the code changes its effect,
and no earlier entry showed that.

What it keeps are plain entries. Their replay does not depend on the code that was watched.
"""

import contextlib
import gc
import multiprocessing
import random
import sys
import traceback
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor
from dataclasses import dataclass, field
from functools import partial
from typing import Any

import msgspec

from node.state import joined_writes
from node.state.model.command import BadCommand, BatchCommand, Entry, SetFormat, decode, encode
from node.state.state import Accepted, Applied, State
from node.util.fields import Spec, keys_of
from node.zone.dnssec.keys import CannotSign
from raft.consensus.pysyncobj_adapter import REGULAR
from tests.support.releases.files import Branch, apply_record, describe, iter_branch_states
from tests.support.releases.generator import ODD_TEXTS, Generator
from tests.support.releases.harvest import ROOT_NODE, Tree
from tests.support.releases.histories import START_MS, Recorder
from tests.support.releases.mutations import Function, limit_resources, load_modules, result_or_none
from tests.support.releases.tracer import Mutation, Tracer
from tests.support.releases.variations import Part, can_be_numbered, iter_parts, numbered, replaced, resized

TRIALS = 18_000
"""The number of variations that each process tries; a large one counts as several.

There is no time limit, so a slow machine finds as much as a fast one.
"""
_TRIALS_OF_SITE_MAX = 60
_BYTES_PER_TRIAL = 1_500
_STEPS_PER_TRIAL = 1_000
PROCESSES = 2
_STEPS_MAX = 15_000
"""An entry with more work is too slow to be varied."""
_QUICK_STEPS_MAX = 2_500
"""An entry with more is only varied for the sites that it reaches first."""
_LENGTH_MAX = 70_000
_ITEMS_MAX = 2_001
_REPEATS_MAX = 2_100
_DEPTH_MAX = 60
_SAMPLE_SIZE = 12
_SURE_TRIES = 8
_SURE_VALUES = 30
_MUTATED_S_MAX = 0.15
"""Seconds that mutated code may take for an entry before it counts as an endless loop."""
_STEP_S_MAX = 30e-6
"""Seconds added to ``_MUTATED_S_MAX`` for each step of the entry."""
_YEAR_2001_S = 10**9

_logs: dict[str, Recorder] = {}
"""The child processes inherit the histories: States cannot be pickled."""
_TREE_HISTORY = "examples"
"""The entries of tests branch off at the start of this history."""


def find_branches(logs: dict[str, Recorder], tree: Tree) -> dict[str, list[Branch]]:
    """Return branches for each history, without their lines. ``tree`` has further entries to start from."""
    _logs.update(logs)
    context = multiprocessing.get_context("fork")
    # A pool of its own for each part: a process can only be traced once.
    with contextlib.ExitStack() as stack:
        pools = [stack.enter_context(ProcessPoolExecutor(1, context)) for _ in range(PROCESSES)]
        futures = [pool.submit(_search_part, part, tree) for part, pool in enumerate(pools)]
        results = [future.result() for future in futures]
    return {name: sorted({branch for result in results for branch in result[name]}) for name in logs}


def _search_part(part: int, tree: Tree) -> dict[str, set[Branch]]:
    limit_resources()
    functions = [function for module in load_modules() for function in module.functions]
    sites = [site for function in functions[part::PROCESSES] for site in function.iter_sites()]
    search = _Search(Tracer(sites), part)
    gc.freeze()  # a collection that goes through all States would look like an endless loop
    search.replay_histories()
    search.replay_tree(tree)
    if part == 0:
        search.try_limits_of_keys()
    search.vary()
    return search.branches


@dataclass(frozen=True)
class _Case:
    """An entry for the State after the entry ``index`` of a history, and after the records ``before``."""

    history: str
    index: int
    before: tuple[bytes, ...]
    state: State
    entry: Entry

    def with_entry(self, entry: Entry) -> "_Case":
        return _Case(self.history, self.index, self.before, self.state, entry)

    def with_value(self, part: Part, value: Any) -> "_Case":
        return self.with_entry(replaced(self.entry, part.path, value))

    def followed_by(self, entry: Entry) -> "_Case":
        record = REGULAR + encode(self.entry)
        state = apply_record(self.state, record).state
        return _Case(self.history, self.index, (*self.before, record), state, entry)


@dataclass
class _Sample:
    """A random choice among all items that were added."""

    items: list[Any] = field(default_factory=list)
    count: int = 0

    def add(self, item: Any, chance: random.Random) -> None:
        self.count += 1
        if len(self.items) < _SAMPLE_SIZE:
            self.items.append(item)
        elif (place := int(chance.random() * self.count)) < _SAMPLE_SIZE:
            self.items[place] = item


class _Search:
    def __init__(self, tracer: Tracer, seed: int) -> None:
        self.branches: dict[str, set[Branch]] = {name: set() for name in _logs}
        self._tracer = tracer
        self._random = random.Random(seed)
        self._pick = self._random.choice
        self._generator = Generator(seed, {}, START_MS)
        self._trials = 0
        self._cases: dict[int | Function, _Sample] = defaultdict(_Sample)
        """Cases that reach a site or a function, each with the operands at the site if it is an ordering."""
        self._closest: dict[int, tuple[_Case, tuple[int, int]]] = {}
        self._values: dict[tuple[Any, ...], dict[bytes, Any]] = defaultdict(dict)
        """The values that each field has in the histories, by their encoding."""
        self._accepted: list[_Case] = []
        self._trigger_counts = Counter[Mutation]()
        self._entries_by_class = Counter[type]()
        self._crashes: set[str] = set()

    # --- running a case ---------------------------------------------------------------------------

    def _run(self, case: _Case, *, is_new: bool = True) -> tuple[Applied, dict[int, tuple[int, int]]] | None:
        """Apply a case, note what it reaches, and keep it if it reveals a mutation. Return its effect and operands."""
        tracer = self._tracer
        record = REGULAR + encode(case.entry)
        self._trials += 1 + len(record) // _BYTES_PER_TRIAL
        tracer.reset()
        try:
            applied = apply_record(case.state, record)
        except CannotSign:
            return None
        except Exception as error:
            self._report_crash(case, error)
            return None
        self._trials += applied.steps // _STEPS_PER_TRIAL
        if applied.state.format != case.state.format:  # later versions have rules for that format
            return None
        reached = tracer.reached
        triggered = sorted(tracer.triggered)
        operands = tracer.operands
        tracer.reset()
        is_slow = applied.steps > _STEPS_MAX
        if not is_slow and len(case.before) <= _DEPTH_MAX and len(record) < 20_000:
            if applied.steps > _QUICK_STEPS_MAX:
                reached = {site for site in reached if site not in self._cases}
            self._note(case, reached, operands)
        if is_slow:  # only limits are worth that time
            triggered = [mutation for mutation in triggered if mutation.site in operands]
        if self._is_worth_trying(triggered):
            has_effect = partial(self._has_effect, case.state, record, applied)
            revealed = list(self._iter_revealed(has_effect, triggered))
            for mutation in revealed:
                tracer.close(mutation)
            if revealed and is_new:
                self._keep(case)
        return applied, operands

    def _is_worth_trying(self, triggered: list[Mutation]) -> bool:
        """Count these mutations as triggered, and decide at random whether to try them.

        A mutation that many entries have triggered without an effect probably has none, so it is
        tried less often.
        """
        self._trigger_counts.update(triggered)
        return any(
            self._random.random() * self._trigger_counts[mutation] < _SURE_TRIES for mutation in triggered
        )

    def _keep(self, case: _Case) -> None:
        self.branches[case.history].add(Branch(case.index, (*case.before, REGULAR + encode(case.entry))))

    def _report_crash(self, case: _Case, error: Exception) -> None:
        name = f"{type(case.entry.command).__name__} raises {type(error).__name__}"
        if name not in self._crashes:
            self._crashes.add(name)
            place = traceback.extract_tb(error.__traceback__)[-1]
            name += f" at {place.filename}:{place.lineno}"
            print(f"bug: {name}: {error}; in {case.history}: {repr(case.entry)[:400]}", file=sys.stderr)

    def _note(self, case: _Case, reached: set[int], operands: dict[int, tuple[int, int]]) -> None:
        for function in dict.fromkeys(self._tracer.sites[site].function for site in sorted(reached)):
            self._cases[function].add((case, None), self._random)
        for site in sorted(reached):
            self._cases[site].add((case, operands.get(site)), self._random)
        for site, pair in operands.items():
            if site not in self._closest or _distance(pair) <= _distance(self._closest[site][1]):
                self._closest[site] = case, pair

    def _iter_revealed(
        self, has_effect: Callable[[list[Mutation]], bool], mutations: list[Mutation]
    ) -> Iterator[Mutation]:
        """Yield the mutations that have an effect. Most have none, so they are tried together, and then by halves."""
        if not has_effect(mutations):
            return
        if len(mutations) == 1:
            yield mutations[0]
        else:
            yield from self._iter_revealed(has_effect, mutations[: len(mutations) // 2])
            yield from self._iter_revealed(has_effect, mutations[len(mutations) // 2 :])

    def _has_effect(self, state: State, record: bytes, applied: Applied, mutations: list[Mutation]) -> bool:
        def differs() -> bool:
            with self._tracer.mutated(mutations):
                mutated = apply_record(state, record)
            # Digests take longer than both of these comparisons.
            if mutated.steps != applied.steps or type(mutated.result) is not type(applied.result):
                return True
            return mutated != applied and describe(record, mutated) != describe(record, applied)

        return result_or_none(differs, _MUTATED_S_MAX + applied.steps * _STEP_S_MAX) is not False

    # --- the passes --------------------------------------------------------------------------------

    def replay_histories(self) -> None:
        """Close the mutations that the histories reveal, and collect their cases and values."""
        for name, log in _logs.items():
            for index, record in enumerate(log.records):
                try:
                    entry = decode(record[1:])
                except BadCommand:
                    continue
                if len(record) > 20_000:
                    continue
                case = _Case(name, index, (), log.states[index], entry)
                outcome = self._run(case, is_new=False)
                if outcome is not None and isinstance(outcome[0].result, Accepted):
                    self._accepted.append(case)
                self._note_values(entry)
            for branch, state in iter_branch_states(log.branches, log.states):
                *before, record = branch.records
                if len(record) <= 20_000 and not joined_writes.split(record[1:]):
                    self._run(_Case(name, branch.index, tuple(before), state, decode(record[1:])), is_new=False)

    def replay_tree(self, tree: Tree) -> None:
        """Keep the entries of tests that reveal further mutations, and collect their cases and values."""
        start = (), _logs[_TREE_HISTORY].states[0]
        ends: dict[int, tuple[tuple[bytes, ...], State]] = {ROOT_NODE: start}
        for node, (parent, record) in enumerate(tree):
            before, state = ends[node] = ends[parent]
            with contextlib.suppress(BadCommand):
                entry = decode(record[1:])
                if outcome := self._run(_Case(_TREE_HISTORY, 0, before, state, entry)):
                    ends[node] = (*before, record), outcome[0].state
                self._note_values(entry)

    def _note_values(self, entry: Entry) -> None:
        self._entries_by_class[type(entry.command)] += 1
        if self._random.random() * self._entries_by_class[type(entry.command)] < _SURE_VALUES:
            for part in iter_parts(entry):
                self._values[part.field].setdefault(msgspec.msgpack.encode(part.value), part.value)

    def try_limits_of_keys(self) -> None:
        """Keep entries on both sides of each limit of a ``Key``.

        One comparison checks all these limits, so no mutation tells them apart.
        """
        done = set()
        for case in self._accepted:
            for part in iter_parts(case.entry.command):
                if part.field in done or len(part.field) != 2 or not issubclass(part.field[0], Spec):
                    continue
                struct, attribute = part.field
                if part.size is None or part.value == ():
                    continue
                done.add(part.field)
                for key in (known.key for known in keys_of(struct).values() if known.attribute == attribute):
                    limits = (key.ge, key.le, key.min_length, key.max_length)
                    for size in {limit + step for limit in limits if limit is not None for step in (-1, 0, 1)}:
                        command = replaced(case.entry.command, part.path, resized(part.value, size))
                        varied = case.with_entry(msgspec.structs.replace(case.entry, command=command))
                        if self._run(varied):
                            self._keep(varied)

    def vary(self) -> None:
        """Give each open mutation in turn a variation of a case that reaches it, or else its function."""
        tracer = self._tracer
        self._trials, spent = 0, Counter[int]()
        for round_ in range(_TRIALS_OF_SITE_MAX):
            for mutation in [mutation for mutations in tracer.open.values() for mutation in mutations]:
                if self._trials >= TRIALS:
                    return
                site = tracer.sites[mutation.site]
                sample = self._cases.get(mutation.site) or self._cases.get(site.function)
                is_due = site.kind == "comparison" or round_ % 8 == 0
                is_due = is_due and spent[mutation.site] < _TRIALS_OF_SITE_MAX
                trials_before = self._trials
                if sample and is_due and mutation in tracer.open[mutation.site]:
                    case, operands = self._pick(sample.items)
                    if operands and self._random.random() < 0.4:
                        case, operands = self._closest.get(mutation.site, (case, operands))
                    try:
                        if operands and _gap(mutation, operands) and self._random.random() < 0.8:
                            self._aim(mutation, case, operands)
                        else:
                            self._run(self._change_at_random(case))
                    except OverflowError, TypeError, ValueError, LookupError, CannotSign:
                        pass  # a variation may be impossible to build or to encode, such as a number of 70 bits
                    except Exception as error:  # from an entry that leads up to the case
                        self._report_crash(case, error)
                    spent[mutation.site] += self._trials - trials_before

    # --- variations -------------------------------------------------------------------------------

    def _aim(self, mutation: Mutation, case: _Case, operands: tuple[int, int]) -> None:
        """Try to close the gap between the operands of an ordering."""
        gap = _gap(mutation, operands)
        parts = [part for part in iter_parts(case.entry) if part.size is not None]
        equal = [
            (part, sign)
            for part in parts
            for operand, sign in zip(operands, (1, -1), strict=True)
            if part.size == operand
        ]
        way = self._random.random()
        if equal and way < 0.55:
            part, sign = self._pick(equal)
            self._run_resized(case, part, sign * gap)
        elif min(operands) > _YEAR_2001_S or way > 0.9:
            times = [part for part in parts if type(part.value) is int and part.value > _YEAR_2001_S]
            shift_ms = (
                self._pick((1, -1))
                * gap
                * (1 if max(operands) > 100 * _YEAR_2001_S else self._pick((1, 1_000, 1_000)))
            )
            self._run(_shift_times(case, self._pick((times, [self._pick(times)])), shift_ms))
        elif abs(gap) <= _REPEATS_MAX and way < 0.75:
            self._repeat(mutation, case, gap)
        else:
            self._extrapolate(mutation, case, self._pick(parts), gap)

    def _run_resized(self, case: _Case, part: Part, change: int, varied: int | None = None) -> Any:
        size = (part.size or 0) + change
        value = part.value
        if not isinstance(value, int):
            if not 0 <= size <= (_LENGTH_MAX if isinstance(value, str | bytes) else _ITEMS_MAX):
                return None
            value = value or self._pick([*filter(None, self._values[part.field].values())] or [value])
        varied = self._pick((0, 0, 1, 2)) if varied is None else varied
        return self._run(case.with_value(part, resized(value, size, varied)))

    def _extrapolate(self, mutation: Mutation, case: _Case, part: Part, gap: int) -> None:
        """Let a part grow by one. If that changes the gap, let it grow or shrink as far as that suggests."""
        varied = self._pick((0, 0, 1, 2))
        outcome = self._run_resized(case, part, 1, varied)
        if (
            outcome
            and mutation.site in outcome[1]
            and (slope := gap - _gap(mutation, outcome[1][mutation.site]))
        ):
            self._run_resized(case, part, gap // slope, varied)

    def _repeat(self, mutation: Mutation, case: _Case, gap: int) -> None:
        """Repeat an entry with another name each time, as long as that narrows the gap.

        For example, this reaches the limit of 1,000 users.
        """
        entry = msgspec.structs.replace(case.entry, request_id=None)
        parts = [part for part in iter_parts(entry.command) if can_be_numbered(part.value)]
        varied = self._pick(parts[: self._pick((2, 4, 20))])
        # A token has a name and a hash, and both must be new.
        hashes = [part for part in parts if isinstance(part.value, bytes) and len(part.value) == 32]
        for number in range(1, _REPEATS_MAX):
            command = entry.command
            for part in (varied, *hashes):
                command = replaced(command, part.path, numbered(part.value, number))
            case = case.followed_by(msgspec.structs.replace(entry, command=command))
            if number > 3 and abs(gap) > 3:
                self._trials += number % 4 == 0
                gap -= 1 if gap > 0 else -1
                continue
            outcome = self._run(case)
            if not outcome or mutation.site not in outcome[1] or not self._tracer.open[mutation.site]:
                return
            former = gap
            gap = _gap(mutation, outcome[1][mutation.site])
            if abs(former - gap) != 1 or (abs(gap) > abs(former) and abs(gap) > 1):
                return

    def _change_at_random(self, case: _Case) -> _Case:
        way = self._random.random()
        entry = case.entry
        if way < 0.12:
            return case.with_entry(self._generator.any_entry(case.state, entry.at_ms, type(entry.command)))
        if len(case.before) < _DEPTH_MAX and way < 0.35:
            # The entry follows a variation of itself, or one of an earlier entry of its history.
            records = (*_logs[case.history].records[: case.index][-40:], *case.before)
            earlier = decode(self._pick(records)[1:])
            first = self._change_part(case.with_entry(entry if way < 0.25 else earlier))
            second = msgspec.structs.replace(entry, request_id=None) if way > 0.14 else entry
            return first.followed_by(second) if not isinstance(first.entry.command, SetFormat) else case
        if way < 0.42:
            index = self._random.randrange(len(_logs[case.history].states))
            return _Case(case.history, index, (), _logs[case.history].states[index], entry)
        if way < 0.45 and entry.command.is_step:
            steps = (entry.command, self._change_part(case).entry.command)
            return case.with_entry(msgspec.structs.replace(entry, command=BatchCommand(steps)))
        for _ in range(self._pick((1, 1, 2, 3))):
            case = self._change_part(case)
        return case

    def _change_part(self, case: _Case) -> _Case:
        parts = [part for part in iter_parts(case.entry) if part.path not in ((), ("command",))]
        part = self._pick(parts)
        value = part.value
        others = list(self._values[part.field].values())
        if isinstance(value, bool):
            others = [not value]
        elif others and self._random.random() < 0.6:
            pass
        elif isinstance(value, int):
            others = [
                value - 1,
                value + 1,
                0,
                1,
                value * 2,
                case.state.index,
                case.state.index + 1,
                case.entry.at_ms,
            ]
        elif isinstance(value, str | bytes):
            others = [other.value for other in parts if type(other.value) is type(value)]
            place = self._random.randrange(len(value) + 1)
            if isinstance(value, str):
                odd = self._pick(
                    (self._pick(ODD_TEXTS), value[:place] + self._pick("*?.\\ =,0A") + value[place:])
                )
            else:
                byte = self._pick((0, 1, 2, 32, 33, 63, 64, 255))
                odd = value[:place] + bytes((byte,)) + value[place + 1 :]
            others = [
                self._pick(others),
                value[:0],
                numbered(value, 1),
                resized(value, 1_100),
                value[:place],
                odd,
                odd,
            ]
        elif isinstance(value, tuple | list):
            others = [(), value[1:], value[::-1], (*value, *value[:1]), resized(value, len(value) + 3)]
        return case.with_value(part, self._pick(others or [value]))


def _distance(operands: tuple[int, int]) -> int:
    return abs(operands[0] - operands[1])


def _gap(mutation: Mutation, operands: tuple[int, int]) -> int:
    """Return how much the left operand must grow for the mutation to matter."""
    return mutation.offset - (operands[0] - operands[1])


def _shift_times(case: _Case, times: list[Part], shift_ms: int) -> _Case:
    for part in times:
        is_in_ms = part.value > 100 * _YEAR_2001_S
        case = case.with_value(part, part.value + (shift_ms if is_in_ms else shift_ms // 1_000))
    return case
