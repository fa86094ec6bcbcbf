"""Ordered words, with and without the compiled reader. ``test_ordering.py`` checks the order itself."""

import pytest

from node.util import shared_words
from node.util.shared_words import OrderedWords


@pytest.fixture(autouse=True, params=["compiled", "lock"])
def _use_both_ways(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    if request.param == "lock":
        monkeypatch.setattr(shared_words, "_load_library", lambda: None)


def test_all_bits_of_one_word_are_stored() -> None:
    words = memoryview(bytearray(32)).cast("Q")
    ordered = OrderedWords(words[1:])
    ordered.store(1, 2**64 - 2)
    assert words.tolist() == [0, 0, 2**64 - 2, 0]
    assert ordered.load(1) == 2**64 - 2


def test_other_memory_is_never_touched() -> None:
    words = memoryview(bytearray(8)).cast("Q")
    ordered = OrderedWords(words)
    for index in (-1, 1):
        with pytest.raises(IndexError):
            ordered.store(index, 1)
        with pytest.raises(IndexError):
            ordered.load(index)
    words.release()
    with pytest.raises(ValueError, match="released"):
        ordered.store(0, 1)
