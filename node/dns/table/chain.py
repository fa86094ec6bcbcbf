"""Ordered index of a zone's NSEC or NSEC3 records in the answer table.

To deny that a name exists, a reader needs the record whose owner is the last one at or before that name, which a
hash table cannot find. So each signed zone has a tree of two levels: a root that lists leaves, and leaves that list
proofs. A proof is one NSEC or NSEC3 record with its signatures.

A change writes new leaves and a new root, so readers that know the old root see the old chain.
"""

import mmap
import struct
from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Iterator, Sequence

from node.dns.table import layout
from node.dns.table.heap import Heap

_OFFSET = struct.Struct("<I")
_ENTRIES = layout.BLOCK_HEAD.size + layout.ENTRIES_HEAD.size
_PROOF = layout.BLOCK_HEAD.size
_KEY = _PROOF + layout.PROOF_HEAD.size


def chain_key(name: bytes, apex: bytes) -> bytes:
    """Return the key of a name in the zone of this apex. Keys sort as names do (RFC 4034 section 6.1).

    For example, ``www.eu.example.`` in ``example.`` has the key ``eu``, 0, ``www``, 0.
    """
    key = b""
    position = 0
    end = len(name) - len(apex)
    while position < end:
        after = position + 1 + name[position]
        # The 0 after a label must sort before every byte in a label, so the bytes 0 and 1 are escaped.
        key = name[position + 1 : after].replace(b"\1", b"\1\2").replace(b"\0", b"\1\1") + b"\0" + key
        position = after
    return key


def _prefix(key: bytes) -> int:
    return int.from_bytes(key[:8].ljust(8, b"\0"), "big")


def _end_up_to(
    key: bytes, prefixes: Sequence[int], start: int, end: int, key_at: Callable[[int], bytes]
) -> int:
    """Return the end of the entries that have this key or a smaller one; ``key_at`` returns the key of an entry."""
    prefix = _prefix(key)
    # The prefixes usually decide. Whole keys are read only among entries with the same prefix.
    high = bisect_right(prefixes, prefix, start, end)
    if high == start or prefixes[high - 1] != prefix:
        return high
    return bisect_right(range(high), key, bisect_left(prefixes, prefix, start, high), high, key=key_at)


def _proof_key(buffer: mmap.mmap, proof: int) -> bytes:
    start = proof + _KEY
    return buffer[start : start + (buffer[start - 2] | buffer[start - 1] << 8)]


class _Entries:
    """Entries of a root or leaf."""

    def __init__(self, prefixes: bytes = b"", offsets: bytes = b"") -> None:
        self.prefixes = array("Q", prefixes)
        self.offsets = array("I", offsets)
        """The offsets of the entries' blocks, in ``UNIT_BYTES``."""

    def replace(self, start: int, end: int, prefixes: "array[int]", offsets: "array[int]") -> None:
        self.prefixes[start:end] = prefixes
        self.offsets[start:end] = offsets

    def pack(self) -> bytes:
        return layout.ENTRIES_HEAD.pack(len(self.offsets)) + self.prefixes.tobytes() + self.offsets.tobytes()


class ChainWriter:
    """Writes the chain of one zone. ``word`` is the index of the word with its root."""

    def __init__(self, heap: Heap, word: int) -> None:
        self._heap = heap
        self._word = word
        self._root = 0
        self._leaves = _Entries()

    def update(self, proofs: Iterable[tuple[bytes, bytes]]) -> bool:
        """Write packed records by key; empty ones are removed. Return whether this hid the chain, which was visible.

        Readers see the new chain after ``show``, which must wait until the names have changed, too.
        """
        heap = self._heap
        leaves = self._leaves
        copies: dict[int, _Entries] = {}
        changed: set[int] = set()
        replaced_blocks: list[int] = []
        for key, records in proofs:
            proof = records and layout.PROOF_HEAD.pack(len(key)) + key + records
            # A key before all others belongs to the first leaf.
            number = max(0, _end_up_to(key, leaves.prefixes, 0, len(leaves.prefixes), self._first_key) - 1)
            if number not in copies:
                copies[number] = self._read_leaf(number)
            if self._replace(copies[number], key, proof, replaced_blocks):
                changed.add(number)
        if not changed:
            return False
        # Go from the last leaf to the first: splitting or removing a leaf changes the numbers of those after
        # it.
        for number in sorted(changed, reverse=True):
            replaced_blocks += [offset * layout.UNIT_BYTES for offset in leaves.offsets[number : number + 1]]
            self._write_leaf(number, copies[number])
        if self._root:
            replaced_blocks.append(self._root)
        self._root = heap.put(leaves.pack()) if leaves.offsets else 0
        was_visible = self.hide()
        for offset in replaced_blocks:
            heap.retire(offset)
        return was_visible

    def hide(self) -> bool:
        """Let readers forward queries that need the chain; return whether it was visible."""
        was_visible = self._heap.words[self._word] != 0
        self._heap.publish(self._word, 0)
        return was_visible

    def show(self) -> None:
        """Let readers use the chain."""
        self._heap.publish(self._word, self._root)

    def blocks(self) -> Iterator[int]:
        """Yield the offsets of all blocks, so that they can be freed one by one."""
        if self._root:
            yield self._root
        for number, leaf in enumerate(self._leaves.offsets):
            yield from (offset * layout.UNIT_BYTES for offset in self._read_leaf(number).offsets)
            yield leaf * layout.UNIT_BYTES

    def _first_key(self, number: int) -> bytes:
        """Return the key of the first proof in the leaf with this number."""
        buffer = self._heap.buffer
        leaf = self._leaves.offsets[number] * layout.UNIT_BYTES
        (count,) = layout.ENTRIES_HEAD.unpack_from(buffer, leaf + layout.BLOCK_HEAD.size)
        (units,) = _OFFSET.unpack_from(buffer, leaf + _ENTRIES + 8 * count)  # the offsets follow the prefixes
        return _proof_key(buffer, units * layout.UNIT_BYTES)

    def _read_leaf(self, number: int) -> _Entries:
        if not self._leaves.offsets:
            return _Entries()
        buffer = self._heap.buffer
        leaf = self._leaves.offsets[number] * layout.UNIT_BYTES
        (count,) = layout.ENTRIES_HEAD.unpack_from(buffer, leaf + layout.BLOCK_HEAD.size)
        start = leaf + _ENTRIES
        middle = start + 8 * count
        return _Entries(buffer[start:middle], buffer[middle : middle + 4 * count])

    def _replace(self, leaf: _Entries, key: bytes, proof: bytes, replaced_blocks: list[int]) -> bool:
        """Add, replace or remove a proof; return whether that changed the leaf."""
        buffer = self._heap.buffer
        prefixes = leaf.prefixes
        offsets = leaf.offsets

        def key_at(place: int) -> bytes:
            return _proof_key(buffer, offsets[place] * layout.UNIT_BYTES)

        place = len(offsets)
        is_present = False
        if place and key_at(place - 1) >= key:  # else append: the proofs of a new zone come in order
            place = _end_up_to(key, prefixes, 0, place, key_at)
            is_present = place > 0 and key_at(place - 1) == key
        if is_present:
            place -= 1
            present = offsets[place] * layout.UNIT_BYTES
            if proof and proof == buffer[present + _PROOF : present + _PROOF + len(proof)]:
                return False
            replaced_blocks.append(present)
            del prefixes[place], offsets[place]
        if proof:
            prefixes.insert(place, _prefix(key))
            offsets.insert(place, self._heap.put(proof) // layout.UNIT_BYTES)
        return is_present or bool(proof)

    def _write_leaf(self, number: int, leaf: _Entries) -> None:
        """Replace a leaf. An empty one is removed; one that is too large is split into half-full ones."""
        count = len(leaf.offsets)
        prefixes = array("Q")
        offsets = array("I")
        size = count if count <= layout.LEAF_ENTRIES_MAX else layout.LEAF_ENTRIES_MAX // 2
        for start in range(0, count, size or 1):
            part = _Entries()
            part.prefixes = leaf.prefixes[start : start + size]
            part.offsets = leaf.offsets[start : start + size]
            prefixes.append(part.prefixes[0])
            offsets.append(self._heap.put(part.pack()) // layout.UNIT_BYTES)
        self._leaves.replace(number, number + 1, prefixes, offsets)
