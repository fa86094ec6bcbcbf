"""Persistent sequence of names in canonical order (RFC 4034 section 6.1).

A zone version has the owners of its NSEC and NSEC3 records in such sequences. The next version shares most blocks.
"""

from abc import ABC, abstractmethod
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from functools import lru_cache
from itertools import islice
from operator import attrgetter
from typing import ClassVar, Self

import msgspec

from node.zone.budget import charge
from node.zone.name import Name, sort_key

SortKey = tuple[bytes, ...]
_cached_key = lru_cache(maxsize=2048)(sort_key)
"""A cached sort key, because searches compare with the same names repeatedly."""
_first_key = attrgetter("first_key")


def _charge_searches(names: Collection[Name]) -> None:
    charge(20 * len(names) + sum(map(len, names)) // 4)


class Block[T](msgspec.Struct, frozen=True, gc=False):
    """Some names in order; a subclass of ``SortedNames`` decides how ``content`` holds them."""

    first_key: SortKey
    content: T


class SortedNames[T](ABC):
    """Sorted names without duplicates. They form a ring, as NSEC records do: the first one follows the last one."""

    __slots__ = ("_blocks", "_count")
    BLOCK_NAMES: ClassVar[int] = 512
    """A block with twice as many names is split."""

    def __init__(self) -> None:
        self._blocks: tuple[Block[T], ...] = ()
        self._count = 0

    @abstractmethod
    def _names(self, number: int) -> Sequence[Name]:
        """Return the names of a block."""

    def __len__(self) -> int:
        return self._count

    def __iter__(self) -> Iterator[Name]:
        for number in range(len(self._blocks)):
            yield from self._names(number)

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, SortedNames):
            return NotImplemented
        return self._blocks == other._blocks or tuple(self) == tuple(other)

    __hash__ = None  # type: ignore[assignment]

    def __repr__(self) -> str:
        return f"{type(self).__name__}({list(self)!r})"

    def _block_of(self, name: Name) -> int:
        """Return the number of the block to which a name belongs, whether it is there or not."""
        # A name before all others belongs to the first block.
        return (bisect_right(self._blocks, _cached_key(name), key=_first_key) or 1) - 1

    def _before(self, number: int, position: int) -> Name:
        """Return the name before a position in a block."""
        if position:
            return self._names(number)[position - 1]
        return self._names(number - 1)[-1]  # before block 0 comes block -1, which closes the ring

    def at_or_before(self, name: Name) -> Name:
        """Return the name if it is in the sequence, else the one before it."""
        number = self._block_of(name)
        return self._before(number, bisect_right(self._names(number), _cached_key(name), key=_cached_key))

    def before_each(self, names: Iterable[Name]) -> Iterator[Name]:
        """Yield the last name before each of these."""
        block: Sequence[Name] = ()
        number = position = 0
        for name in names:
            position += 1
            if position >= len(block) or block[position] != name:  # zones are signed in order
                number = self._block_of(name)
                block = self._names(number)
                position = bisect_left(block, _cached_key(name), key=_cached_key)
            yield block[position - 1] if position else self._before(number, 0)

    def after(self, name: Name) -> Name:
        """Return the first name after this one."""
        number = self._block_of(name)
        block = self._names(number)
        position = bisect_right(block, _cached_key(name), key=_cached_key)
        if position < len(block):
            return block[position]
        return self._names((number + 1) % len(self._blocks))[0]

    def links_after(self, added: Collection[Name], removed: Collection[Name]) -> dict[Name, Name]:
        """Return the names whose successor would change, in order, each with its new successor."""
        changed = {*added, *removed}
        gone = set(removed)
        _charge_searches(changed)
        # Only the changed names and their neighbours matter. With a, c, e, g, adding d and removing e, the
        # small ring is c, d, e, g. Without e it gives the links c -> d and d -> g. Its link g -> c is not real,
        # and is left out because neither of the two has changed.
        ring = sorted(changed.union(self._neighbours(changed)), key=_cached_key)
        owners = {name for name, next_ in _with_next(ring) if name in changed or next_ in changed}
        kept = [name for name in ring if name not in gone]
        return {name: next_ for name, next_ in _with_next(kept) if name in owners}

    def _neighbours(self, names: Collection[Name]) -> Iterator[Name]:
        """Yield the names before and after these, once for all that are in the same gap."""
        if not self:
            return
        ordered = sorted(names, key=_cached_key)
        position = 0
        while position < len(ordered):
            name = ordered[position]
            after = self.after(name)
            yield from (*self.before_each([name]), after)
            if _cached_key(after) <= _cached_key(name):  # the ring has wrapped: the other names are in this gap
                return
            position = bisect_left(ordered, _cached_key(after), position, key=_cached_key)

    def _with_changes(
        self, added: Collection[Name], removed: Collection[Name], content_of: Callable[[int, list[Name]], T]
    ) -> Self:
        """Return a changed copy. ``content_of`` gets the number of a former block, and the names of a new one."""
        if not added and not removed:
            return self
        _charge_searches((*added, *removed))
        added_by_block = dict(self._by_block(added))
        removed_by_block = dict(self._by_block(removed))
        blocks = list(self._blocks)
        count = self._count
        # From the end, because a block that is split or emptied changes the numbers of those after it.
        for number in sorted(added_by_block.keys() | removed_by_block.keys(), reverse=True):
            old = self._names(number) if self else ()
            new = _edit(old, added_by_block.get(number, []), removed_by_block.get(number, []))
            count += len(new) - len(old)
            blocks[number : number + 1] = [
                Block(sort_key(part[0]), content_of(number, part)) for part in _split(new, self.BLOCK_NAMES)
            ]
        after = type(self)()
        after._blocks, after._count = tuple(blocks), count  # noqa: SLF001 - of this class
        return after

    def _by_block(self, names: Collection[Name]) -> Iterator[tuple[int, list[Name]]]:
        """Yield the numbers of the blocks to which the names belong, each with its names in order."""
        ordered = sorted(dict.fromkeys(names), key=_cached_key)
        start = 0
        while start < len(ordered):
            number = self._block_of(ordered[start])
            end = len(ordered)
            if number + 1 < len(self._blocks):
                end = bisect_left(ordered, self._blocks[number + 1].first_key, start, key=_cached_key)
            yield number, ordered[start:end]
            start = end


class NameSequence(SortedNames[tuple[Name, ...]]):
    """Sorted names without other data. A block is a tuple of them."""

    __slots__ = ()

    def __init__(self, names: Iterable[Name] = ()) -> None:
        """``names`` are sorted and unique."""
        rest = iter(names)
        parts = iter(lambda: tuple(islice(rest, self.BLOCK_NAMES)), ())
        self._blocks = tuple([Block(sort_key(part[0]), part) for part in parts])
        self._count = sum([len(block.content) for block in self._blocks])

    def _names(self, number: int) -> tuple[Name, ...]:
        return self._blocks[number].content

    def with_changes(self, added: Collection[Name], removed: Collection[Name]) -> "NameSequence":
        """Return a copy with names added and removed.

        It is no error to add a present name or to remove a missing one.
        """
        return self._with_changes(added, removed, lambda _, names: tuple(names))


def _with_next(ring: list[Name]) -> Iterator[tuple[Name, Name]]:
    return zip(ring, ring[1:] + ring[:1], strict=True)


def _edit(block: Sequence[Name], added: list[Name], removed: list[Name]) -> list[Name]:
    """Return the block's names after a change; ``added`` are in order."""
    names = list(block)
    position = 0
    for name in removed:
        place = bisect_left(names, _cached_key(name), key=_cached_key)
        if names[place : place + 1] == [name]:
            del names[place]
    if not names or (added and _cached_key(names[-1]) < _cached_key(added[0])):  # zones are signed in order
        return names + added
    for name in added:
        position = bisect_left(names, _cached_key(name), position, key=_cached_key) + 1
        if names[position - 1 : position] != [name]:
            names.insert(position - 1, name)
    return names


def _split(names: list[Name], usual: int) -> Iterator[list[Name]]:
    """Yield the names in blocks.

    They stay in one block until it has twice the usual size. An empty block is left out.
    """
    size = len(names) if len(names) < 2 * usual else usual
    for begin in range(0, len(names), size or 1):
        yield names[begin : begin + size]
