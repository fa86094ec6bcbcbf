"""An answer table and its reader, to compare with ``respond``."""

import struct
from collections.abc import Mapping
from unittest import SkipTest

from node.dns.query import Query
from node.dns.query_types import Send, View
from node.dns.respond import respond
from node.dns.table.writer import TableWriter
from node.dns.worker.native import NativeReader, rejection_reason
from node.state.state import Changed
from node.zone.name import Name
from node.zone.zone import Zone
from tests.support.dns.zones import UDP, view

LOOPBACK = b"\x7f\x00\x00\x01"


class AnswerTable:
    """A table writer, the compiled reader, and the zones that they serve. Skips the test without that reader."""

    def __init__(self, zones: Mapping[Name, Zone]) -> None:
        if reason := rejection_reason():
            raise SkipTest(reason)  # not pytest.skip, because benchmarks also use this class
        self.zones = dict(zones)
        self.native = NativeReader()
        self.words = self.native.line
        """The reader's counters."""
        self.use_writer(TableWriter(1232, refusal))
        self.writer.publish(self.zones, None)

    def use_writer(self, writer: TableWriter) -> None:
        """Read the table of this writer."""
        self.writer = writer
        self.native.use_table(writer.heap.buffer)

    def change(self, zones: Mapping[Name, Zone], changed: Changed | None) -> None:
        """Publish other zones."""
        self.zones = dict(zones)
        self.writer.publish(self.zones, changed)

    def answer(self, packet: bytes, address: bytes = LOOPBACK) -> bytes | None:
        """Answer from the table, as a UDP worker does; None if it would forward the query."""
        return self.native.answer(packet, address)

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
