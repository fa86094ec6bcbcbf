"""Checker for linearizability of a register (Wing and Gong 1993, Lowe 2017)."""

from collections.abc import Iterable
from dataclasses import dataclass, replace
from typing import Final, Literal

FOREVER: Final = 1 << 60
STEPS_MAX: Final = 20_000_000
"""Steps of the search for one key."""
_UNSEEN: Final = "\0unseen"
"""Stands for every value that nobody read or expected."""


class Undecided(Exception):
    """The search was given up after too many steps."""


@dataclass
class Operation:
    """One call. Times are positions in the order of all events."""

    kind: Literal["write", "read", "swap"]
    key: str
    value: str | None
    """What is written, or was read; None for nothing there."""
    called: int
    returned: int = FOREVER
    """When its result arrived; ``FOREVER`` if it is unknown."""
    expected: str | None = None
    """What must be there for a swap to write its value."""
    swapped: bool | None = None
    """Whether a swap wrote its value; None if unknown."""


def find_unlinearizable_key(operations: Iterable[Operation], steps_max: int = STEPS_MAX) -> str | None:
    """Return a key whose history is not linearizable, or None. Raises ``Undecided``."""
    by_key: dict[str, list[Operation]] = {}
    for each in operations:
        by_key.setdefault(each.key, []).append(each)
    return next((key for key, mine in sorted(by_key.items()) if not is_linearizable(mine, steps_max)), None)


def is_linearizable(operations: list[Operation], steps_max: int = STEPS_MAX) -> bool:
    """Return whether the operations are linearizable. Raises ``Undecided``."""
    return _Search(_simplified(operations), steps_max).succeeds()


def _simplified(operations: list[Operation]) -> list[Operation]:
    """Remove operations that cannot change the result."""
    looked_for = {each.value for each in operations if each.kind == "read"}
    looked_for |= {each.expected for each in operations if each.kind == "swap"}
    has_failed_swap = any(each.swapped is False for each in operations)
    kept = []
    for each in sorted(operations, key=lambda each: each.called):
        is_unseen = each.kind != "read" and each.value is not None and each.value not in looked_for
        if is_unseen and each.returned == FOREVER and not has_failed_swap:
            continue  # that it never happened explains as much
        kept.append(replace(each, value=_UNSEEN) if is_unseen else each)
    return kept


def step(operation: Operation, value: str | None) -> tuple[bool, str | None]:
    """Return whether a register with this value could give this result, and its next value."""
    if operation.kind == "read":
        return operation.value == value, value
    if operation.kind == "write":
        return True, operation.value
    fits = operation.expected == value
    is_possible = operation.swapped is None or operation.swapped == fits
    return is_possible, operation.value if fits else value


class _Search:
    """Depth-first search for an order of the operations."""

    def __init__(self, operations: list[Operation], steps_max: int) -> None:
        self._operations = operations
        self._steps_left = steps_max
        self._unsent = sum(1 << at for at, each in enumerate(operations) if each.returned < FOREVER)

    def succeeds(self) -> bool:
        dead_ends: set[tuple[int, str | None]] = set()
        stack: list[tuple[int, str | None]] = [(0, None)]
        while stack:
            done, value = self._apply_idle_operations(*stack.pop())
            if done & self._unsent == self._unsent:
                return True
            if (done, value) not in dead_ends:
                dead_ends.add((done, value))
                stack += self._steps_from(done, value)
        return False

    def _steps_from(self, done: int, value: str | None) -> list[tuple[int, str | None]]:
        """Return the next positions; the most promising one is last."""
        certain = []
        possible = []
        has_blind_write = False
        for at in self._next_operations(done):
            each = self._operations[at]
            fits, after = step(each, value)
            if fits and each.returned < FOREVER:
                certain.append((done | 1 << at, after))
            elif fits and after != value:
                is_blind = each.kind == "write" and after is _UNSEEN
                if not (is_blind and has_blind_write):  # one blind write explains as much as another
                    possible.append((done | 1 << at, after))
                has_blind_write |= is_blind
        return possible[::-1] + certain[::-1]

    def _apply_idle_operations(self, done: int, value: str | None) -> tuple[int, str | None]:
        """Apply reads and refused swaps as soon as they fit."""
        while True:
            fitting = [at for at in self._next_operations(done) if self._is_idle(self._operations[at], value)]
            if not fitting:
                return done, value
            for at in fitting:
                done |= 1 << at

    @staticmethod
    def _is_idle(operation: Operation, value: str | None) -> bool:
        return (operation.kind == "read" or operation.swapped is False) and step(operation, value)[0]

    def _next_operations(self, done: int) -> list[int]:
        """Return the operations that started before any other one returned."""
        self._steps_left -= 1
        if self._steps_left < 0:
            raise Undecided(f"{len(self._operations)} operations on {self._operations[0].key}")
        found = []
        first_return = FOREVER
        for at in range((~done & (done + 1)).bit_length() - 1, len(self._operations)):
            if done >> at & 1:
                continue
            each = self._operations[at]
            if each.called > first_return:
                break
            found.append(at)
            first_return = min(first_return, each.returned)
        return found
