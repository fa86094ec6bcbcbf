"""Packs DNSSEC records for the answer table, so that their size does not depend on the zone's name."""

import mmap
import struct

from node.dns.table.layout import PACKED_HEAD, PACKED_RECORD, SIGNER_AT

_FIXED = struct.Struct("!HHIH")
_RECORD_BYTES = 2 + _FIXED.size
_RECORDS_MAX, _BYTES_MAX = 255, 65_535
"""More than fit into a datagram."""
_IN, _RRSIG = 1, 46


def pack_records(
    type_: int, ttl: int, rdatas: tuple[bytes, ...], signatures: tuple[bytes, ...], apex: bytes
) -> bytes:
    """Pack records of one owner and type, and those of the RRSIG records that cover this type; empty if there are none."""
    packed, size, count, covering = b"", 0, 0, type_.to_bytes(2, "big")
    for rdata in rdatas[:_RECORDS_MAX]:
        packed += PACKED_RECORD.pack(type_, 0, ttl, len(rdata)) + rdata
        size, count = size + _RECORD_BYTES + len(rdata), count + 1
    for rdata in signatures:
        if rdata[:2] == covering and count < _RECORDS_MAX:
            omitted = len(apex) if rdata.startswith(apex, SIGNER_AT) else 0
            packed += (
                PACKED_RECORD.pack(_RRSIG, omitted, ttl, len(rdata))
                + rdata[:SIGNER_AT]
                + rdata[SIGNER_AT + omitted :]
            )
            size, count = size + _RECORD_BYTES + len(rdata), count + 1
    return PACKED_HEAD.pack(min(size, _BYTES_MAX), count) + packed if count else b""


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
