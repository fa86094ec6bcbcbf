"""The most frequent keys of a stream, in bounded memory (lossy counting; Manku and Motwani, VLDB 2002)."""

from collections.abc import Mapping, Sequence

KEYS_MAX = 1_000
KEYS_MIN = 10
"""Keys that a table may keep however many others there are."""
CHARACTERS_PER_KEY = 64
"""Average length for which a table has space. An escaped name can have 1,000 characters."""


class TopKeys:
    """Counts by key. A count is exact if its key was never dropped, and too low otherwise."""

    __slots__ = ("counts", "credits", "floor")

    def __init__(
        self, counts: dict[str, int] | None = None, key_credits: dict[str, int] | None = None, floor: int = 0
    ) -> None:
        self.counts = counts or {}
        self.credits = key_credits or {}
        """How often a key may have occurred before it entered the table; only where that is not 0."""
        self.floor = floor
        """How often a key that is not in the table may have occurred."""

    def add(self, key: str, count: int) -> None:
        if key in self.counts:
            self.counts[key] += count
            return
        self.counts[key] = count
        # Without the credit, a name that gets popular at noon would be dropped again and again: its count of one
        # minute never reaches those that the others have collected since midnight.
        if self.floor:
            self.credits[key] = self.floor

    def update(self, counts: Mapping[str, int]) -> None:
        for key, count in counts.items():
            self.add(key, count)

    def trim(self, keys_max: int) -> None:
        """Keep the most frequent keys: at most ``keys_max``, and fewer if they are long."""
        characters_left = keys_max * CHARACTERS_PER_KEY
        if len(self.counts) <= keys_max and sum(map(len, self.counts)) <= characters_left:
            return
        ranks = {key: count + self.credits.get(key, 0) for key, count in self.counts.items()}
        kept: dict[str, int] = {}
        for key in sorted(ranks, key=ranks.__getitem__, reverse=True):
            if len(kept) == keys_max or len(key) > characters_left:
                self.floor = max(self.floor, ranks[key])
            else:
                kept[key] = self.counts[key]
                characters_left -= len(key)
        self.counts = kept
        self.credits = {key: credit for key, credit in self.credits.items() if key in kept}


def fair_share(sizes: Sequence[int], budget: int) -> int:
    """Return how many keys each table may keep, from ``KEYS_MIN`` to ``KEYS_MAX``, so that all fit into the budget.

    Large tables get the space that small ones do not use: sizes of 20, 500 and 900 with a budget of 620 give
    300.
    """
    for position, size in enumerate(sorted(sizes)):
        share = budget // (len(sizes) - position)
        if size > share:
            return max(KEYS_MIN, min(share, KEYS_MAX))
        budget -= size
    return KEYS_MAX
