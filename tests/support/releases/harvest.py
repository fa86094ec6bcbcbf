"""Collect the entries that the tests of the state machine apply: ``python -m tests.support.releases.harvest FILE``.

People wrote them to reach each rule, also those that random commands hardly reach. Only the entries are used,
so it does not matter whether a test passes, or is stopped because it is slow.
"""

import gc
import signal
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NoReturn

import msgspec
import pytest

from node.state.apply import deduplication
from node.state.model.command import Entry, encode
from node.state.state import Applied, State
from raft.consensus.pysyncobj_adapter import REGULAR

ROOT_NODE = -1
Tree = list[tuple[int, bytes]]
"""Records, each with the position of the one that it follows, or ``ROOT_NODE`` for an empty State."""
_TEST_S_MAX = 0.08
_ENTRIES_OF_TEST_MAX = 120
_RECORD_BYTES_MAX = 100_000


class _Stopped(pytest.skip.Exception, SystemExit):
    """Skips the rest of a test. An event loop would only log any other exception, and the test would wait for ever."""


class _Harvester:
    """A plugin of pytest."""

    def __init__(self) -> None:
        self.nodes: dict[tuple[int, bytes], int] = {}
        self._states: dict[int, tuple[State, int]] = {}
        """The node that led to each State, by its ``id``. The State is kept, or another one could get that ID."""
        self._last = ROOT_NODE
        self._count = -sys.maxsize  # modules apply entries when they are imported
        self._apply_once = deduplication.apply_once

    def apply_once(self, state: State, index: int, entry: Entry, *rest: Any) -> Applied:
        self._count += 1
        if self._count > _ENTRIES_OF_TEST_MAX:
            raise _Stopped("enough entries")
        applied = self._apply_once(state, index, entry, *rest)
        # If a test has built the State by hand, the one before is the nearest that entries lead to.
        _, parent = self._states.get(id(state), (state, self._last if state.index else ROOT_NODE))
        record = REGULAR + encode(entry)
        is_kept = len(record) <= _RECORD_BYTES_MAX
        self._last = self.nodes.setdefault((parent, record), len(self.nodes)) if is_kept else parent
        self._states[id(applied.state)] = applied.state, self._last
        return applied

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_call(self) -> Iterator[None]:
        def stop(*_: object) -> NoReturn:
            raise _Stopped("too slow")

        self._count = 0
        signal.signal(signal.SIGVTALRM, stop)
        signal.setitimer(signal.ITIMER_VIRTUAL, _TEST_S_MAX)
        try:
            yield
        finally:
            signal.setitimer(signal.ITIMER_VIRTUAL, 0)
            self._count = -sys.maxsize


def main() -> None:
    harvester = _Harvester()
    deduplication.apply_once = harvester.apply_once
    gc.disable()  # a collection would use up the time of a test
    options = ("-q", "--tb=no", "--assert=plain", "-p", "no:cacheprovider", "--continue-on-collection-errors")
    pytest.main([*options, "-m", "not hypothesis and not live", "tests/node/state"], [harvester])
    if not harvester.nodes:
        sys.exit("the tests applied no entries")
    Path(sys.argv[1]).write_bytes(msgspec.msgpack.encode(list(harvester.nodes)))


if __name__ == "__main__":
    main()
