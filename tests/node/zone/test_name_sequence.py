"""Sorted names behave like a sorted list, wherever their blocks end."""

from collections.abc import Iterator

import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.zone.name import Name, from_text, sort_key
from node.zone.name_sequence import NameSequence

NAMES = sorted(
    (from_text(f"{first}{second}z") for first in ("", "a.", "*.") for second in ("", "b.", "cc.", "d.e.")),
    key=sort_key,
)
SETS = st.sets(st.sampled_from(NAMES))


@pytest.fixture(autouse=True, scope="module")
def _small_blocks() -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(NameSequence, "BLOCK_NAMES", 2)
        yield


def in_order(names: set[Name]) -> list[Name]:
    return [name for name in NAMES if name in names]


def links(names: set[Name]) -> dict[Name, Name]:
    ring = in_order(names)
    return dict(zip(ring, ring[1:] + ring[:1], strict=True))


@given(SETS, st.lists(st.tuples(SETS, SETS), max_size=4))
def test_changes_and_searches(names: set[Name], changes: list[tuple[set[Name], set[Name]]]) -> None:
    sequence = NameSequence(in_order(names))
    for added, removed in changes:
        sequence = sequence.with_changes(added, removed)
        names = names - removed | added
    assert in_order(names) == list(sequence)
    assert len(names) == len(sequence)
    assert sequence == NameSequence(in_order(names))
    if not names:
        return
    rings = [
        [each for each in NAMES[number + 1 :] + NAMES[: number + 1] if each in names]
        for number in range(len(NAMES))
    ]
    assert [ring[0] for ring in rings] == list(map(sequence.after, NAMES))
    assert [ring[-1] for ring in rings] == list(map(sequence.at_or_before, NAMES))
    assert [ring[-1] for ring in rings[-1:] + rings[:-1]] == list(sequence.before_each(NAMES))


@given(SETS, SETS)
def test_links_after_a_change(before: set[Name], after: set[Name]) -> None:
    """They are exactly the NSEC records that a signer must write."""
    changed = {name: next_ for name, next_ in links(after).items() if links(before).get(name) != next_}
    found = NameSequence(in_order(before)).links_after(after - before, before - after)
    assert list(changed.items()) == list(found.items())
