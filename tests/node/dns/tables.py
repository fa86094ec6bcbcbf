"""An answer table and its readers, to compare with ``respond``."""

import mmap
import struct
from collections.abc import Mapping

from node.dns.query import Query
from node.dns.query_types import Send, View
from node.dns.respond import respond
from node.dns.table.reader import Reader
from node.dns.table.writer import TableWriter
from node.dns.worker import stats
from node.dns.worker.cache import AnswerCache
from node.dns.worker.native import NativeReader
from node.dns.worker.slow_path import SlowPath
from node.state.state import Changed
from node.zone.name import Name
from node.zone.zone import Zone
from tests.node.dns.zones import UDP, view

LOOPBACK = b"\x7f\x00\x00\x01"
_readers = ["python"]


def use_reader(name: str) -> None:
    """Read tables with the Python reader (``python``) or the compiled one (``native``) from now on."""
    _readers[:] = [name]


def is_native() -> bool:
    return _readers == ["native"]


class AnswerTable:
    """A table writer, a reader with its cache, and the zones that they serve."""

    def __init__(self, zones: Mapping[Name, Zone]) -> None:
        self.zones = dict(zones)
        self.writer = TableWriter(1232, refusal)
        self.writer.publish(self.zones, None)
        self.words = memoryview(mmap.mmap(-1, stats.BYTES)).cast("Q")
        self.cache = AnswerCache(Reader(self.writer.heap.buffer), self.words[: stats.LINE_WORDS])
        self.native = NativeReader() if is_native() else None
        self._native_cache: AnswerCache | None = None

    def change(self, zones: Mapping[Name, Zone], changed: Changed | None) -> None:
        """Publish other zones."""
        self.zones = dict(zones)
        self.writer.publish(self.zones, changed)
        self.cache.catch_up()

    def answer(self, packet: bytes) -> bytes | None:
        """Answer from the table, as a UDP worker does."""
        if self.native is not None:
            if self._native_cache is not self.cache:
                self._native_cache = self.cache
                self.native.use(SlowPath(self.cache))
            answer = self.native.answer(packet, LOOPBACK)
            if answer is not None:
                return answer
        behind_id = self.cache.ready(packet[2:])
        if behind_id is None:
            behind_id = self.cache.answer(packet)
        return behind_id and packet[:2] + behind_id

    def is_expected(self, packet: bytes, answer: bytes) -> bool:
        """Return whether ``respond`` may give this response, with any rotation of the addresses."""
        return any(answer in self.expected(packet, turns) for turns in (1, 12))

    def expected(self, packet: bytes, turns: int = 12) -> list[bytes]:
        """Return the responses of ``respond``, one for each rotation."""
        view_: View = view(self.zones)
        outcomes = [respond(packet, UDP, view_, rotation) for rotation in range(turns)]
        return [outcome.packet for outcome in outcomes if isinstance(outcome, Send)]


def refusal(query: Query) -> bytes:
    """Return the response of ``respond`` to a query outside all zones."""
    view_ = view({})
    has_opt = query.edns is not None
    opt = b"\x00\x00\x29\x04\xd0" + bytes(6) if has_opt else b""
    packet = struct.pack("!6H", 0, 0, 1, 0, 0, int(has_opt)) + b"\x00" + struct.pack("!HH", 1, 1) + opt
    outcome = respond(packet, UDP, view_)
    assert isinstance(outcome, Send)
    return outcome.packet


def packet(name: bytes, type_: int, *, edns: int | None = None, dnssec: bool = False, flags: int = 0) -> bytes:
    """Build a query from wire format, so that the name may have any bytes."""
    opt = b"" if edns is None else b"\x00\x00\x29" + struct.pack("!HBBHH", edns, 0, 0, 0x8000 * dnssec, 0)
    head = struct.pack("!6H", 4711, flags, 1, 0, 0, int(edns is not None))
    return head + name + struct.pack("!HH", type_, 1) + opt
