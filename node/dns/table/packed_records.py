"""Packs DNSSEC records for the answer table, so that their size does not depend on the zone's name."""

import struct

from node.dns.table.layout import PACKED_HEAD, PACKED_RECORD, SIGNER_AT

_FIXED = struct.Struct("!HHIH")
_RECORD_BYTES = 2 + _FIXED.size
# The limits of the fields in ``PACKED_HEAD``. Records that reach them do not fit into a datagram anyway.
_RECORDS_MAX = 255
_BYTES_MAX = 65_535

_RRSIG = 46


def pack_records(
    type_: int, ttl: int, rdatas: tuple[bytes, ...], signatures: tuple[bytes, ...], apex: bytes
) -> bytes:
    """Pack the records of one owner and type, with their signatures.

    Of ``signatures``, only those that cover this type are packed. The result is empty if there is nothing to pack.
    """
    packed = b""
    size = 0
    count = 0
    covering = type_.to_bytes(2, "big")
    for rdata in rdatas[:_RECORDS_MAX]:
        packed += PACKED_RECORD.pack(type_, 0, ttl, len(rdata)) + rdata
        size = size + _RECORD_BYTES + len(rdata)
        count = count + 1
    for rdata in signatures:
        if rdata[:2] == covering and count < _RECORDS_MAX:
            # The signer's name is almost always the apex, which readers know and insert again.
            omitted = len(apex) if rdata.startswith(apex, SIGNER_AT) else 0
            packed += (
                PACKED_RECORD.pack(_RRSIG, omitted, ttl, len(rdata))
                + rdata[:SIGNER_AT]
                + rdata[SIGNER_AT + omitted :]
            )
            size = size + _RECORD_BYTES + len(rdata)
            count = count + 1
    return PACKED_HEAD.pack(min(size, _BYTES_MAX), count) + packed if count else b""
