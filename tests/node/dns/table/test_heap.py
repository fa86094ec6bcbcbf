"""Memory of the answer table: concurrent readers, reuse of blocks, growth."""

import mmap
import os
import subprocess
import sys
import time
from pathlib import Path

import pytest

from node.dns.table import layout
from node.dns.table.heap import Heap, Slots
from node.state.state import Changed
from node.zone.name import from_text
from node.zone.rrset import make_rrset
from node.zone.zone import Replacement, with_changes
from tests.support.dns.answer_table import AnswerTable, packet
from tests.support.dns.zones import zones
from tests.support.gvisor import skip_under_gvisor

READER = """
import sys
from node.dns.table.shared_memory import MappedTable
from node.dns.worker.native import NativeReader
table, reader = MappedTable(int(sys.argv[1]), int(sys.argv[2]), 0), NativeReader()
reader.use_table(table.buffer, table.epoch)
query, missing = map(bytes.fromhex, sys.argv[3:])
seen, kinds = 0, set()
while seen < 20_000 or len(kinds) < 50:
    for _ in range(20):
        response = reader.answer(query, bytes(4))
        body, mark, count = response[len(query) :], response[-1], response[7]
        assert len(body) == 73 * count, body
        assert all(body[end - 59 : end] == bytes((mark,)) * 59 for end in range(73, len(body) + 1, 73)), body
        assert reader.answer(missing, bytes(4))[3] & 15 == 3
        kinds.add((mark, count))
        seen += 1
print(seen, len(kinds))
"""


def texts(number: int) -> list[bytes]:
    """Return rdatas filled with one letter; ``number`` determines their count and the letter."""
    mark = bytes((65 + number % 26,))
    return [bytes((60,)) + bytes((48 + place,)) + mark * 59 for place in range(1 + number % 4)]


def test_reader_never_sees_partial_write() -> None:
    apex = from_text("example.")
    name = from_text("www.example.")
    table = AnswerTable(zones({"example.": "www TXT start\n"}))
    zone_map = {
        apex: with_changes(table.zones[apex], [Replacement(name, 16, make_rrset(name, 16, 60, texts(0)))], 1)
    }
    table.change(zone_map, None)
    fds = table.writer.heap.reader_fds
    root = Path(__file__).resolve().parents[4]
    queries = packet(name, 16).hex(), packet(from_text("x.example."), 1).hex()
    reader = subprocess.Popen(
        [sys.executable, "-c", READER, *map(str, fds), *queries], cwd=root, pass_fds=fds, stdout=subprocess.PIPE
    )
    changes = 0
    while reader.poll() is None:
        changes += 1
        after = with_changes(
            zone_map[apex], [Replacement(name, 16, make_rrset(name, 16, 60, texts(changes)))], changes
        )
        zone_map = {apex: after}
        table.writer.publish(zone_map, Changed(names=((apex, name), (apex, apex)), zones=(apex,)))
    assert reader.returncode == 0
    assert reader.stdout is not None
    reads, versions = map(int, reader.stdout.read().split())
    assert reads > 100
    assert versions > 10
    assert table.writer.heap.end < layout.HEAP_OFFSET + 2**20, "old blocks were not reused"


def test_block_is_reused_after_last_reader() -> None:
    heap = Heap()
    slow = 5 * layout.READER_WORDS
    heap.epochs[slow] = heap.words[layout.WORD_EPOCH]
    offset = heap.put(b"a" * 50)
    heap.retire(offset)
    deadline = time.monotonic() + 0.2
    while time.monotonic() < deadline:
        heap.advance()
    assert heap.put(b"b" * 50) != offset
    heap.epochs[slow] = heap.words[layout.WORD_EPOCH]
    heap.advance()
    assert heap.put(b"c" * 50) == offset
    heap.close()


@pytest.mark.parametrize("advice", [mmap.MADV_REMOVE, -1], ids=["pages are released", "the kernel refuses"])
def test_address_space_of_large_blocks_is_reused(monkeypatch: pytest.MonkeyPatch, advice: int) -> None:
    """The list of thousands of zones is such a block, and each new zone makes it longer."""
    monkeypatch.setattr(mmap, "MADV_REMOVE", advice)
    heap = Heap()
    offset = heap.put(bytes(5 * 2**18))
    heap.retire(offset)
    time.sleep(0.06)
    heap.advance()
    assert heap.put(bytes(6 * 2**18)) == offset
    assert heap.free_bytes == 0
    heap.close()


def test_ended_reader_does_not_block_reuse() -> None:
    heap = Heap()
    line = 2 * layout.READER_WORDS
    heap.epochs[line] = 1
    heap.epochs[line + layout.READER_WORDS] = layout.IDLE
    offset = heap.put(b"a" * 10)
    heap.retire(offset)
    heap.clear_reader(2)
    deadline = time.monotonic() + 1
    while not heap.free_bytes and time.monotonic() < deadline:
        heap.advance()
    assert heap.put(b"b" * 10) == offset
    heap.close()


def test_slots_grow_and_reuse_deleted_entries() -> None:
    heap = Heap()
    slots = Slots(heap)
    keys = [bytes((number % 251,)) * 4 + bytes((number // 251,)) for number in range(5_000)]
    for number, key in enumerate(keys):
        slots.reserve(1)
        place, old = slots.find(key, number % 7)
        assert old == 0
        slots.insert(place, number % 7, heap.put(key))
        if number % 3 == 0:
            slots.delete(slots.find(key, number % 7)[0])
        if number > 600:
            break
    for number, key in enumerate(keys[:600]):
        found = slots.find(key, number % 7)[1]
        assert bool(found) == (number % 3 != 0)
    assert slots.live == 401
    heap.close()


@skip_under_gvisor("counts the holes of a file as used blocks")
def test_new_table_uses_little_memory() -> None:
    heap = Heap()
    assert os.fstat(heap.fd).st_size == layout.MAPPED_BYTES
    assert os.fstat(heap.fd).st_blocks * 512 < 2**20
    assert isinstance(heap.buffer, mmap.mmap)
    heap.close()


def test_reader_follows_growth() -> None:
    apex = from_text("example.")
    table = AnswerTable(zones({"example.": "www A 192.0.2.1\n"}))
    query = packet(from_text("www.example."), 1)
    before = table.answer(query)
    many = [
        make_rrset(from_text(f"h{number}.example."), 1, 60, [bytes((10, 0, number >> 8, number & 255))])
        for number in range(3_000)
    ]
    after = with_changes(table.zones[apex], [Replacement(each.name, 1, each) for each in many], 2)
    table.change(
        {apex: after}, Changed(names=((apex, apex), *((apex, each.name) for each in many)), zones=(apex,))
    )
    assert table.answer(query) == before
    last = packet(from_text("h2999.example."), 1)
    assert table.expected(last, 1) == [table.answer(last)]
    assert table.writer.nodes > 3_000


def test_dropped_heap_closes_its_descriptors() -> None:
    heap = Heap()
    paths = [Path(f"/proc/self/fd/{fd}") for fd in (heap.fd, *heap.reader_fds)]
    assert all(path.exists() for path in paths)
    del heap
    assert not any(path.exists() for path in paths)
