"""The checker for linearizability."""

import itertools

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.sim.linearizable import FOREVER, Operation, Undecided, find_unlinearizable_key, is_linearizable, step


def write(value: str | None, called: int, returned: int = FOREVER) -> Operation:
    return Operation("write", "k", value, called, returned)


def read(value: str | None, called: int, returned: int) -> Operation:
    return Operation("read", "k", value, called, returned)


def swap(
    expected: str | None, value: str, called: int, returned: int = FOREVER, *, done: bool | None = None
) -> Operation:
    return Operation("swap", "k", value, called, returned, expected, done)


LINEARIZABLE = {
    "nothing happened": [],
    "one after the other": [write("1", 1, 2), read("1", 3, 4), write("2", 5, 6), read("2", 7, 8)],
    "a read beside a write sees either": [write("1", 1, 2), write("2", 3, 8), read("1", 4, 5), read("2", 6, 7)],
    "an unknown write that came late": [write("1", 1, 2), write("2", 3), read("1", 4, 5), read("2", 6, 7)],
    "an unknown write that never came": [write("1", 1, 2), write("2", 3), read("1", 4, 5), read("1", 6, 7)],
    "a swap of what is there": [write("1", 1, 2), swap("1", "2", 3, 4, done=True), read("2", 5, 6)],
    "a swap of nothing": [swap(None, "1", 1, 2, done=True), swap(None, "2", 3, 4, done=False), read("1", 5, 6)],
    "of two swaps one is refused": [
        write("0", 1, 2),
        swap("0", "1", 3, 6, done=True),
        swap("0", "2", 4, 5, done=False),
        read("1", 7, 8),
    ],
    "an unknown swap explains a refused one": [
        write("0", 1, 2),
        swap("0", "1", 3),
        swap("0", "2", 4, 5, done=False),
    ],
    "an unknown write that nobody saw explains a refused swap": [
        write("0", 1, 2),
        write("1", 3),
        swap("0", "2", 4, 5, done=False),
    ],
    "two unknown writes in reverse order": [write("1", 1), write("2", 2), read("2", 3, 4), read("1", 5, 6)],
    "only the second order of two writes fits": [
        write("1", 1, 4),
        write("2", 2, 3),
        swap("1", "3", 5, 6, done=True),
    ],
    "a deletion beside a write": [write("1", 1, 6), write(None, 2, 5), read(None, 7, 8)],
    "a deletion of nothing in between": [write(None, 1, 6), write("1", 2, 3), read(None, 7, 8)],
}
NOT_LINEARIZABLE = {
    "a stale read": [write("1", 1, 2), write("2", 3, 4), read("1", 5, 6)],
    "a lost write": [write("1", 1, 2), read(None, 3, 4)],
    "an invented value": [write("1", 1, 2), read("9", 3, 4)],
    "a read of what was not written yet": [read("1", 1, 2), write("1", 3, 4)],
    "back and forth": [write("1", 1, 2), write("2", 3), read("2", 4, 5), read("1", 6, 7)],
    "two reads that differ": [write("1", 1), write("2", 2), read("1", 3, 4), read("2", 5, 6), read("1", 7, 8)],
    "both of two swaps": [
        write("0", 1, 2),
        swap("0", "1", 3, 6, done=True),
        swap("0", "2", 4, 5, done=True),
    ],
    "a refusal without a reason": [write("0", 1, 2), swap("0", "1", 3, 4, done=False)],
    "an unknown swap that did not fit": [write("0", 1, 2), swap("9", "1", 3), read("1", 4, 5)],
    "a refused swap that wrote": [write("0", 1, 2), swap("9", "1", 3, 4, done=False), read("1", 5, 6)],
    "a swap of what was replaced long ago": [
        write("0", 1, 2),
        write("1", 3, 4),
        swap("0", "2", 5, 6, done=True),
    ],
}


@pytest.mark.parametrize("name", LINEARIZABLE)
def test_linearizable_histories(name: str) -> None:
    assert is_linearizable(LINEARIZABLE[name])


@pytest.mark.parametrize("name", NOT_LINEARIZABLE)
def test_histories_that_are_not_linearizable(name: str) -> None:
    assert not is_linearizable(NOT_LINEARIZABLE[name])


def is_linearizable_by_brute_force(operations: list[Operation]) -> bool:
    known = [each for each in operations if each.returned < FOREVER]
    unknown = [each for each in operations if each.returned == FOREVER]
    return any(
        _explains(order)
        for count in range(len(unknown) + 1)
        for some in itertools.combinations(unknown, count)
        for order in itertools.permutations([*known, *some])
    )


def _explains(order: tuple[Operation, ...]) -> bool:
    if any(later.returned < each.called for each, later in itertools.combinations(order, 2)):
        return False
    value: str | None = None
    for each in order:
        fits, value = step(each, value)
        if not fits:
            return False
    return True


VALUES = st.sampled_from([None, "a", "b"])


@st.composite
def histories(draw: st.DrawFn) -> list[Operation]:
    count = draw(st.integers(1, 6))
    moments = draw(st.permutations(range(1, 2 * count + 1)))
    operations = []
    for number in range(count):
        called, returned = sorted(moments[2 * number : 2 * number + 2])
        kind = draw(st.sampled_from(["write", "read", "swap"]))
        is_known = kind == "read" or draw(st.integers(0, 3)) > 0
        each = Operation(kind, "k", draw(VALUES), called, returned if is_known else FOREVER)  # type: ignore[arg-type]
        if kind == "swap":
            each.expected = draw(VALUES)
            each.swapped = draw(st.booleans()) if is_known else None
        operations.append(each)
    return operations


@given(histories())
def test_same_result_as_brute_force(operations: list[Operation]) -> None:
    assert is_linearizable_by_brute_force(operations) == is_linearizable(operations)


def test_error_names_the_key() -> None:
    good = LINEARIZABLE["one after the other"]
    bad = NOT_LINEARIZABLE["a stale read"]
    both = [*good, *(Operation(each.kind, "bad", each.value, each.called, each.returned) for each in bad)]
    assert find_unlinearizable_key(both) == "bad"
    assert find_unlinearizable_key(good) is None


def test_long_search_is_given_up() -> None:
    writes = [write(str(number), number, 100 + number) for number in range(40)]
    with pytest.raises(Undecided):
        is_linearizable([*writes, read("7", 200, 201), read("never", 202, 203)], steps_max=1000)
