"""``SharedHistory`` behaves like a tuple."""

import random

import pytest

from node.zone.zone import BLOCK, SharedHistory


def test_equals_tuple() -> None:
    rng = random.Random(41)
    history = SharedHistory[int]()
    expected = ()
    for number in range(3_000):
        removed = (
            rng.choice((0, 0, 1, 1, 2, rng.randrange(3 * BLOCK))) if len(expected) > rng.randrange(300) else 0
        )
        removed = min(removed, len(expected))
        before = history
        history = history.with_appended(number, removed)
        former = expected
        expected = (*expected[removed:], number)
        assert before == former
        assert history == expected
        assert len(history) == len(expected)
        assert list(reversed(history)) == list(reversed(expected))
        assert [history[index] for index in range(-len(expected), len(expected))] == [*expected, *expected]
        begin = rng.randrange(len(expected))
        assert history[begin:] == expected[begin:]
        assert history == SharedHistory(expected)
        assert hash(SharedHistory(expected)) == hash(history)


@pytest.mark.parametrize("count", [0, 1, BLOCK - 1, BLOCK, BLOCK + 1, 5 * BLOCK])
def test_append_at_any_length(count: int) -> None:
    history = SharedHistory(range(count))
    assert history.with_appended(-1, gone=count) == (-1,)
    assert history.with_appended(-1) == (*range(count), -1)
    assert history == tuple(range(count))
    assert history != tuple(range(1, count + 2))
    for index in (count, -count - 1):
        with pytest.raises(IndexError):
            history[index]
