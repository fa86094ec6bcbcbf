"""Persistent sequence of names in canonical order (RFC 4034 section 6.1).

A zone version has the owners of its NSEC and NSEC3 records in such sequences. The next version shares most blocks.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Collection, Iterable, Iterator
from functools import lru_cache
from itertools import islice

from node.zone.name import Name, sort_key

BLOCK = 512
"""A block with twice as many names is split."""

Block = tuple[Name, ...]
_cached_key = lru_cache(maxsize=4096)(sort_key)
"""Searches compare with the same names again and again."""


class NameSequence:
    """Sorted names without duplicates."""

    __slots__ = ("_blocks",)

    def __init__(self, names: Iterable[Name] = ()) -> None:
        """``names`` are sorted and unique."""
        rest = iter(names)
        self._blocks: tuple[Block, ...] = tuple(iter(lambda: tuple(islice(rest, BLOCK)), ()))

    def __len__(self) -> int:
        return sum(map(len, self._blocks))

    def __bool__(self) -> bool:
        return bool(self._blocks)

    def __iter__(self) -> Iterator[Name]:
        for block in self._blocks:
            yield from block

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, NameSequence):
            return NotImplemented
        return self._blocks == other._blocks or tuple(self) == tuple(other)

    __hash__ = None  # type: ignore[assignment]

    def __repr__(self) -> str:
        return f"NameSequence({list(self)!r})"

    def _block_of(self, key: tuple[bytes, ...]) -> int:
        """Return the number of the last block that starts at or before the key; -1 if there is none."""
        return bisect_right(self._blocks, key, key=_first_key) - 1

    def at_or_before(self, name: Name) -> Name:
        """Return the name if it is in the sequence, else the one before it; the last one before the first."""
        key = _cached_key(name)
        number = self._block_of(key)
        if number < 0:
            return self._blocks[-1][-1]
        block = self._blocks[number]
        return block[bisect_right(block, key, key=_cached_key) - 1]

    def before_each(self, names: Iterable[Name]) -> Iterator[Name]:
        """Yield the last name before each of these; the last of all if there is none."""
        block: Block = ()
        number = position = 0
        for name in names:
            position += 1
            if position >= len(block) or block[position] != name:  # zones are signed in order
                key = _cached_key(name)
                number = max(0, self._block_of(key))
                block = self._blocks[number]
                position = bisect_left(block, key, key=_cached_key)
            yield block[position - 1] if position else self._blocks[number - 1][-1]

    def after(self, name: Name) -> Name:
        """Return the first name after this one; the first of all if there is none."""
        key = _cached_key(name)
        number = max(0, self._block_of(key))
        block = self._blocks[number]
        position = bisect_right(block, key, key=_cached_key)
        return block[position] if position < len(block) else self._blocks[(number + 1) % len(self._blocks)][0]

    def with_changes(self, added: Collection[Name], removed: Collection[Name]) -> "NameSequence":
        """Return the sequence with and without these names; they may be there already, or not."""
        if not added and not removed:
            return self
        edits: dict[int, tuple[list[Name], list[Name]]] = {}
        for which, names in enumerate((added, removed)):
            for number, part in self._by_block(names):
                edits.setdefault(number, ([], []))[which].extend(part)
        after = NameSequence()
        blocks: list[Block] = []
        done = 0
        for number in sorted(edits):
            blocks += self._blocks[done:number]
            blocks += _split(_edit(self._blocks[number] if self._blocks else (), *edits[number]))
            done = number + 1
        after._blocks = (*blocks, *self._blocks[done:])
        return after

    def _by_block(self, names: Collection[Name]) -> Iterator[tuple[int, list[Name]]]:
        """Yield the numbers of the blocks to which the names belong, each with its names in order."""
        ordered, start = sorted(set(names), key=_cached_key), 0
        while start < len(ordered):
            number, end = max(0, self._block_of(_cached_key(ordered[start]))), len(ordered)
            if number + 1 < len(self._blocks):
                end = bisect_left(ordered, _first_key(self._blocks[number + 1]), start, key=_cached_key)
            yield number, ordered[start:end]
            start = end


def _first_key(block: Block) -> tuple[bytes, ...]:
    return _cached_key(block[0])


def _edit(block: Block, added: list[Name], removed: list[Name]) -> list[Name]:
    """Return the block's names after a change; ``added`` are in order."""
    names, position = list(block), 0
    for name in removed:
        found = bisect_left(names, _cached_key(name), key=_cached_key)
        if names[found : found + 1] == [name]:
            del names[found]
    if not names or (added and _cached_key(names[-1]) < _cached_key(added[0])):  # zones are signed in order
        return names + added
    for name in added:
        position = bisect_left(names, _cached_key(name), position, key=_cached_key) + 1
        if names[position - 1 : position] != [name]:
            names.insert(position - 1, name)
    return names


def _split(names: list[Name]) -> Iterator[Block]:
    size = len(names) if len(names) < 2 * BLOCK else BLOCK
    for begin in range(0, len(names), size or 1):
        yield tuple(names[begin : begin + size])
