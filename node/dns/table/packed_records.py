"""Packs DNSSEC records for the answer table, so that their size does not depend on the zone's name."""

import mmap
import struct

from node.dns.table.layout import PACKED_HEAD, PACKED_RECORD, SIGNER_AT

_FIXED = struct.Struct("!HHIH")
_RECORD_BYTES = 2 + _FIXED.size
_RECORDS_MAX, _BYTES_MAX = 255, 65_535
"""More than fit into a datagram."""
_IN, _RRSIG = 1, 46


def pack_records(records: list[tuple[int, bytes]], ttl: int, apex: bytes) -> bytes:
    """Pack records of one owner, given as type and rdata."""
    records, packed, size = records[:_RECORDS_MAX], b"", 0
    for type_, rdata in records:
        omitted = len(apex) if type_ == _RRSIG and rdata.startswith(apex, SIGNER_AT) else 0
        head = PACKED_RECORD.pack(type_, omitted, ttl, len(rdata))
        packed += head + rdata[:SIGNER_AT] + rdata[SIGNER_AT + omitted :]
        size += _RECORD_BYTES + len(rdata)
    return PACKED_HEAD.pack(min(size, _BYTES_MAX), len(records)) + packed


def unpack_records(buffer: mmap.mmap, position: int, apex: bytes) -> list[bytes]:
    """Return the records in wire format, without their owner."""
    _, count = PACKED_HEAD.unpack_from(buffer, position)
    position += PACKED_HEAD.size
    records = []
    for _ in range(count):
        type_, omitted, ttl, size = PACKED_RECORD.unpack_from(buffer, position)
        start = position + PACKED_RECORD.size
        position = start + size - omitted
        rdata = buffer[start:position]
        if omitted:
            rdata = rdata[:SIGNER_AT] + apex + rdata[SIGNER_AT:]
        records.append(_FIXED.pack(type_, _IN, ttl, size) + rdata)
    return records
