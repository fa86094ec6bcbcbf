"""Shared memory of the answer table: allocates and frees blocks.

Readers take no locks, so the writer cannot reuse a block as soon as it has replaced it: a reader may be in the
middle of it. Epochs tell when that is over. The table has a counter, which the writer increases after each change.
A reader copies the counter into its own word before it reads, and stores ``IDLE`` there afterwards.

Example: in epoch 7 the writer replaces the block of ``www``, retires the old one, and advances to epoch 8. A reader
whose word says 7 may have found the old block. One whose word says 8 began after the replacement, and can only find
the new one. So the old block is reused when every reader's word is above 7.

Free blocks are kept in lists by size, and are never split or merged. When too much memory is free, ``UdpWorkers``
writes a new table.
"""

import mmap
import os
import secrets
import time
import weakref
from collections import deque
from contextlib import suppress
from itertools import compress

from node.dns.table import layout
from node.dns.table.shared_memory import create_memory, reopen
from node.util.shared_words import OrderedWords, fence

_GRACE_S = 0.05
"""Delay before a block is reused. Epochs suffice without it; it is a margin of safety."""
_EXACT_BYTES_MAX = 4096
"""The size of a larger block is rounded up."""
_LARGE_BYTES = 2**20
"""The memory of a free block of at least this size goes back to the system."""


class TableFull(Exception):
    """The address space reserved for the table is used up."""


def _close_all(fds: tuple[int, ...]) -> None:
    for fd in fds:
        os.close(fd)


class Heap:
    """Memory of one table. One process writes; readers write only their epoch, in other memory."""

    def __init__(self) -> None:
        self.fd = create_memory("table", layout.MAPPED_BYTES)
        self.reader_fds = reopen(self.fd, os.O_RDONLY), create_memory("epochs", layout.EPOCHS_BYTES)
        """What a worker gets: the table, which it cannot map for writing, and the epochs."""
        # Like a file, a heap that nobody closes gives its descriptors back when it is collected.
        self._close_fds = weakref.finalize(self, _close_all, (self.fd, *self.reader_fds))
        self._close_fds.atexit = False  # other threads may still use them
        self.epochs = memoryview(mmap.mmap(self.reader_fds[1], layout.EPOCHS_BYTES)).cast("Q")
        self.buffer = mmap.mmap(self.fd, layout.MAPPED_BYTES)
        self.words = memoryview(self.buffer).cast("Q")
        self.publish = OrderedWords(self.words).store
        """Stores a value in the word with an index. A reader that sees it also sees all that was written before."""
        self._ordered_epochs = OrderedWords(self.epochs)
        self.end = layout.HEAP_OFFSET
        self._free: dict[int, list[int]] = {}
        """The offsets of the free blocks, by size."""
        self._retired: deque[tuple[int, int, int, float]] = deque()
        """Offset, size, epoch and time of each block that readers may still use, the oldest first."""
        self.free_bytes = 0
        """Size of the free blocks that still take memory."""
        # Epochs start at 1, because 0 in the word of a reader means that there is no such reader.
        self.words[layout.WORD_EPOCH] = 1
        self.words[layout.WORD_FORMAT] = layout.FORMAT
        self.words[layout.WORD_MAGIC] = layout.MAGIC

    def close(self) -> None:
        """Release the memory; readers keep it while they map it."""
        self.words.release()
        self.buffer.close()
        self.epochs.release()
        self._close_fds()

    def put(self, data: bytes) -> int:
        """Write a block and return its offset. Readers see it when a word points to it."""
        size = layout.padded_size(layout.BLOCK_HEAD.size + len(data))
        if size > _EXACT_BYTES_MAX:
            # A free block is reused only for the same size, so a block that keeps growing would never find one.
            # Round up to one of eight sizes between two powers of two: 5,000 and 5,100 bytes both take 5,120.
            step = _LARGE_BYTES if size > _LARGE_BYTES else 1 << (size.bit_length() - 4)
            size = -(-size // step) * step
        offset = self._take(size)
        self.buffer[offset : offset + 4 + len(data)] = layout.BLOCK_HEAD.pack(size) + data
        return offset

    @property
    def available_bytes(self) -> int:
        """Size of the address space that is unused, or free again."""
        return layout.MAPPED_BYTES - self.end + self.free_bytes

    def allocate_zeroed(self, size: int) -> int:
        """Allocate new memory filled with zeros. It has no head, so ``retire`` needs its size."""
        return self._extend(layout.padded_size(size))

    def add_notice(self) -> None:
        """Let readers read the list of zones and the constants again."""
        self.publish(layout.WORD_NOTICES, self.words[layout.WORD_NOTICES] + 1)

    def withdraw(self) -> None:
        """Let readers forward every query."""
        _withdraw(self.words)

    def retire(self, offset: int, size: int | None = None) -> None:
        """Free a block that no word points to; it is reused when no reader can still use it."""
        length = size or layout.BLOCK_HEAD.unpack_from(self.buffer, offset)[0]
        self._retired.append((offset, length, self.words[layout.WORD_EPOCH], time.monotonic()))

    def advance(self) -> None:
        """Start the next epoch after a change, and free the blocks that no reader can still use."""
        self.publish(layout.WORD_EPOCH, self.words[layout.WORD_EPOCH] + 1)
        now = time.monotonic()
        if not self._retired or now - self._retired[0][3] <= _GRACE_S:
            return
        # With the fence in the reader's ``enter_epoch``: a reader that still looks idle cannot find a retired block.
        fence()
        oldest_in_use = self._oldest_epoch_in_use()
        while self._retired:
            offset, size, epoch, retired_at = self._retired[0]
            if epoch >= oldest_in_use or now - retired_at <= _GRACE_S:
                break
            self._retired.popleft()
            if size >= _LARGE_BYTES:
                # Release whole pages only: the first and the last may be shared with other blocks.
                first = -(-offset // mmap.PAGESIZE) * mmap.PAGESIZE
                last = (offset + size) // mmap.PAGESIZE * mmap.PAGESIZE
                with suppress(OSError):  # older versions of gVisor cannot; the block is reused all the same
                    self.buffer.madvise(mmap.MADV_REMOVE, first, last - first)
            else:
                self.free_bytes += size
            self._free.setdefault(size, []).append(offset)

    def clear_reader(self, reader: int) -> None:
        """Remove the epoch of a worker that has ended; it would keep all later blocks from being reused."""
        self.epochs[reader * layout.READER_WORDS] = 0

    def _oldest_epoch_in_use(self) -> int:
        """Return the oldest epoch that a reader may still use; ``IDLE``, which is above all epochs, if none reads."""
        readers = compress(
            range(0, len(self.epochs), layout.READER_WORDS), self.epochs[:: layout.READER_WORDS].tolist()
        )
        return min(map(self._ordered_epochs.load, readers), default=layout.IDLE)

    def _take(self, size: int) -> int:
        free = self._free.get(size)
        if free:
            # Large blocks gave their pages back in ``advance``, so they were not counted.
            if size < _LARGE_BYTES:
                self.free_bytes -= size
            return free.pop()
        return self._extend(size)

    def _extend(self, size: int) -> int:
        if self.end + size > layout.MAPPED_BYTES:
            raise TableFull(
                f"the answer table cannot grow beyond {layout.MAPPED_BYTES} bytes; split the zones over clusters"
            )
        offset = self.end
        self.end += size
        return offset


def withdraw(fd: int) -> None:
    """Let the readers of a table from another process forward every query."""
    writable = reopen(fd, os.O_RDWR)
    try:
        with mmap.mmap(writable, layout.HEAP_OFFSET) as buffer, memoryview(buffer).cast("Q") as words:
            _withdraw(words)
    finally:
        os.close(writable)


def _withdraw(words: memoryview) -> None:
    ordered = OrderedWords(words)
    ordered.store(layout.WORD_CONSTANTS, 0)
    ordered.store(layout.WORD_NOTICES, words[layout.WORD_NOTICES] + 1)


def _random_prime() -> int:
    """Return a number of 56 bits that passes Fermat's test. More would overflow the compiled reader's sums."""
    while True:
        candidate = secrets.randbits(55) | 1 << 55 | 1
        if pow(2, candidate - 1, candidate) == 1:
            return candidate


class Slots:
    """Hash table from a node's key to its block, with linear probing.

    Each slot is one word with the hash and the offset, so a single store adds, replaces or removes a node.
    """

    _BITS_MIN = 10

    def __init__(self, heap: Heap) -> None:
        self._heap = heap
        self._bits = 0
        self._base = 0
        self.used = 0
        """Number of words that are not empty, including deleted ones."""
        self.live = 0
        self._modulus = _random_prime()
        self._multiplier = secrets.randbits(64) | 1
        heap.publish(layout.WORD_HASH_MODULUS, self._modulus)
        heap.publish(layout.WORD_HASH_MULTIPLIER, self._multiplier)
        self._switch(self._BITS_MIN)

    def hash(self, number: int, name: bytes) -> int:
        """Return 32 bits for a name in the zone with this number.

        They depend on a secret prime, as in Karp and Rabin's fingerprints. With a public function such as CRC-32, a
        zone could have thousands of names with one hash, and queries would compare them all.
        """
        rest = (int.from_bytes(name, "little") << 64 | number) % self._modulus
        return (rest ^ rest >> 29) * self._multiplier >> 32 & 0xFFFF_FFFF

    def reserve(self, more: int) -> None:
        """Grow for this number of new nodes; readers switch to the larger array with a single store."""
        # Deleted slots make searches longer, so they count for the limit of two thirds. The new array leaves
        # them out and is at most half full; it may even be smaller.
        if (self.used + more) * 3 <= 2 << self._bits:
            return
        bits = self._BITS_MIN
        while (self.live + more) * 2 > 1 << bits:
            bits += 1
        self._switch(bits)

    def find(self, key: bytes, hash_: int) -> tuple[int, int]:
        """Return the index of the key's word and the offset of its block.

        If the key is missing, the index says where to insert it, and the offset is 0.
        """
        words = self._heap.words
        buffer = self._heap.buffer
        mask = (1 << self._bits) - 1
        position = hash_ & mask
        vacant = -1
        while word := words[self._base + position]:
            offset = (word & layout.SLOT_OFFSET_MASK) * layout.UNIT_BYTES
            if (
                word >> layout.SLOT_HASH_SHIFT == hash_
                and offset
                and buffer[offset + 4 : offset + 4 + len(key)] == key
            ):
                return self._base + position, offset
            # A deleted slot can be reused, but the key may still come after it.
            if word == layout.DELETED and vacant < 0:
                vacant = position
            position = (position + 1) & mask
        return self._base + (position if vacant < 0 else vacant), 0

    def insert(self, place: int, hash_: int, offset: int) -> None:
        """Publish a new node at the index that ``find`` returned."""
        if self._heap.words[place] == layout.EMPTY:
            self.used += 1
        self.live += 1
        self._heap.publish(place, layout.slot_word(hash_, offset))

    def delete(self, place: int) -> None:
        """Remove a node."""
        self.live -= 1
        # An empty slot would end the search for the keys that were placed after this one.
        self._heap.publish(place, layout.DELETED)

    def _switch(self, bits: int) -> None:
        """Copy the nodes into a new array of ``2**bits`` slots, and publish it."""
        heap = self._heap
        words = self._heap.words
        start = heap.allocate_zeroed(8 << bits)
        base = start >> 3
        mask = (1 << bits) - 1
        if self._bits:  # the first array has no predecessor
            for old in range(self._base, self._base + (1 << self._bits)):
                word = words[old]
                if word > layout.DELETED:
                    position = word >> layout.SLOT_HASH_SHIFT & mask
                    while words[base + position]:
                        position = (position + 1) & mask
                    words[base + position] = word
            heap.retire(self._base << 3, 8 << self._bits)
        self._base, self._bits, self.used = base, bits, self.live
        heap.publish(layout.WORD_SLOTS, layout.slots_word(start, bits))
