"""A pytest plug-in that replaces the run of the tests by a search for mutants that they miss.

It first runs all tests once, and records which values each of them sees. A mutant then needs only the tests in which
its condition had the other value. All tests run in child processes, so that none leaves a trace for the next mutant.
"""

import contextlib
import os
import pickle
import resource
import signal
import sys
import tempfile
import time
import traceback
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Sequence
from typing import BinaryIO, NamedTuple

import pytest
from _pytest.runner import runtestprotocol
from hypothesis import Phase, settings

from scripts.conditions.mutants import Conditions, Mutant

_MEMORY_BYTES_MAX = 4 << 30
"""A mutant may loop for ever while it fills a list."""
_FAILED = 42
"""The exit code of a child in which a test has failed."""


class _Failure(NamedTuple):
    item: pytest.Item
    has_hung: bool
    """The test has exceeded its time, or its process has died."""


class MutantSearch:
    """Tries each of the ``mutants`` with tests of ``budget_s`` seconds, and prints those that survive."""

    def __init__(self, conditions: Conditions, mutants: Sequence[Mutant], budget_s: float) -> None:
        self._conditions = conditions
        self._mutants = mutants
        self._budget_s = budget_s
        self._seconds: dict[pytest.Item, float] = {}
        self._witnesses: dict[Mutant, list[pytest.Item]] = defaultdict(list)
        """For each mutant, the tests in which its condition had the other value."""
        self._passes: dict[pytest.Item, bool] = {}
        """Whether a test that has failed with a mutant passes without one."""

    def pytest_sessionstart(self) -> None:
        # The first failing example is enough, and shrinking it takes long.
        settings.register_profile("conditions", settings(), phases=[Phase.explicit, Phase.generate])
        settings.load_profile("conditions")

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtestloop(self, session: pytest.Session) -> bool:
        if session.testsfailed or not session.items:
            raise session.Interrupted("the tests could not be collected")
        signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the running child is killed too
        self._record(session.items)

        outcomes: Counter[str] = Counter()
        # Mutants that no test sees cost nothing, and are the most likely gaps.
        for mutant in sorted(self._mutants, key=self._witnesses.__contains__):
            outcomes[self._try_mutant(mutant)] += 1
        counts = ", ".join(f"{outcomes[word]} {word}" for word in ("killed", "hung", "survived", "unseen"))
        print(f"{len(self._mutants)} mutants: {counts}", flush=True)
        return True

    def _record(self, items: Sequence[pytest.Item]) -> None:
        def record_tests(file: BinaryIO) -> int:
            for item, following in _with_following(items):
                self._conditions.seen.clear()
                start_s = time.monotonic()
                has_passed = _run_test(item, following)
                pickle.dump((has_passed, time.monotonic() - start_s, self._conditions.seen.copy()), file)
            return 0

        with tempfile.TemporaryFile(buffering=0) as file:
            if _run_in_child(record_tests, file):
                pytest.exit("the process that records the tests has died", pytest.ExitCode.INTERNAL_ERROR)
            file.seek(0)
            for item in items:
                has_passed, self._seconds[item], seen = pickle.load(file)  # our own child wrote it
                if not has_passed:
                    _report_unusable(item)
                    continue
                for place, value in seen:
                    self._witnesses[Mutant(place, not value)].append(item)

    def _try_mutant(self, mutant: Mutant) -> str:
        """Return the outcome in a word, and print it unless a test has failed."""
        witnesses = self._witnesses.get(mutant, [])
        chosen = self._choose_tests(witnesses)
        failure = self._find_killer(mutant, chosen)
        if failure is None:
            outcome = "survived" if witnesses else "unseen"
            detail = f"{len(chosen)} of {len(witnesses)} tests"
        elif failure.has_hung:
            outcome = "hung"
            detail = failure.item.nodeid
        else:
            return "killed"
        print(f"{mutant} {outcome} ({detail}): {self._conditions.texts[mutant]}", flush=True)
        return outcome

    def _choose_tests(self, items: Sequence[pytest.Item]) -> list[pytest.Item]:
        """Return the tests that fit into the budget, at least one. Quick ones of many functions come first."""
        cases: Counter[str] = Counter()
        ranks = {}
        for item in sorted(items, key=self._seconds.__getitem__):
            function = item.nodeid.partition("[")[0]
            cases[function] += 1
            ranks[item] = self._seconds[item] * cases[function] ** 0.5

        chosen: list[pytest.Item] = []
        left_s = self._budget_s
        for item in sorted(items, key=ranks.__getitem__):
            left_s -= self._seconds[item]
            if chosen and left_s < 0:
                break
            chosen.append(item)
        return chosen

    def _find_killer(self, mutant: Mutant, items: Sequence[pytest.Item]) -> _Failure | None:
        """Return a test that fails with the mutant, and passes without it."""
        while usable := [item for item in items if self._passes.get(item, True)]:
            failure = self._find_failure(usable, {mutant.place: mutant.value})
            if failure is None:
                return None
            if failure.item not in self._passes:
                self._passes[failure.item] = self._find_failure([failure.item], {}) is None
            if self._passes[failure.item]:
                return failure
            _report_unusable(failure.item)
        return None

    def _find_failure(self, items: Sequence[pytest.Item], forced: dict[str, bool]) -> _Failure | None:
        def run_tests(file: BinaryIO) -> int:
            self._conditions.forced = forced
            resource.setrlimit(resource.RLIMIT_DATA, (_MEMORY_BYTES_MAX, _MEMORY_BYTES_MAX))
            for item, following in _with_following(items):
                file.write(b".")  # the parent counts these, because this process may be killed at any time
                signal.signal(signal.SIGALRM, signal.SIG_DFL)
                signal.alarm(int(2 + self._budget_s + 4 * self._seconds[item]))
                if not _run_test(item, following):
                    return _FAILED
            return 0

        with tempfile.TemporaryFile(buffering=0) as file:
            code = _run_in_child(run_tests, file)
            return _Failure(items[file.tell() - 1], has_hung=code != _FAILED) if code else None


def _with_following(items: Sequence[pytest.Item]) -> Iterator[tuple[pytest.Item, pytest.Item | None]]:
    """Yield each test with the next one, from which pytest learns which fixtures to keep."""
    return zip(items, [*items[1:], None], strict=True)


def _run_test(item: pytest.Item, following: pytest.Item | None) -> bool:
    reports = runtestprotocol(item, log=False, nextitem=following)
    return not any(report.failed for report in reports)


def _report_unusable(item: pytest.Item) -> None:
    print(f"left out, because it fails without a mutant: {item.nodeid}", file=sys.stderr, flush=True)


def _run_in_child(work: Callable[[BinaryIO], int], file: BinaryIO) -> int:
    """Return the exit code of ``work``, or the negative number of a signal. It reports to the parent in ``file``."""
    pid = os.fork()
    if not pid:
        code = 1
        try:
            os.setpgid(0, 0)
            signal.signal(signal.SIGTERM, signal.SIG_DFL)
            code = work(file)
        except Exception:  # the parent gets only the exit code
            traceback.print_exc()
        finally:
            os._exit(code)  # it must never go on as a second pytest

    try:
        _, status = os.waitpid(pid, 0)
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(pid, signal.SIGKILL)  # the processes that its tests have left, or itself after Ctrl-C
    return os.waitstatus_to_exitcode(status)
