"""Byte format of the journal, and recovery after a crash.

Format 1, all numbers little-endian:

    header  magic 8 | format u32 | length u32 | msgpack [cluster, node, salt 8] | crc32 of all before
    record  length u32 | type u8 | check u16 | crc32 u32 | payload

``check`` protects length and type, ``crc32`` also the payload. This distinguishes a damaged length from a
truncated file.

Every batch starts with a MARK: the file's salt and the size of the batch. The previous batch was on disk
before the MARK was written. So a bad record is damage if another batch follows, and an incomplete write in
the last batch. A seal is a batch without entries. The journal writes one within a second of its last
write and at close, so that damage in the last entries is not taken for an incomplete write.
"""

import struct
import zlib
from array import array
from collections.abc import Iterator
from dataclasses import dataclass, field
from enum import IntEnum
from pathlib import Path
from typing import Final, Literal, NamedTuple

import msgspec

from raft.errors import EXIT_DISK_FAULT, EXIT_WRONG_SETUP, RaftError, recovery_advice
from raft.formats import FILE_FORMAT, describe_mismatch

MAGIC: Final = b"RAFTLOG\n"
SALT_BYTES: Final = 8
_START: Final = struct.Struct("<8sII")
_HEAD: Final = struct.Struct("<IBHI")
_GUARDED: Final = struct.Struct("<IB")
_CRC: Final = struct.Struct("<I")
_ENTRY: Final = struct.Struct("<QQ")
_NUMBER: Final = struct.Struct("<Q")
_LENGTH: Final = struct.Struct("<I")
_HEADER_BYTES_MAX: Final = 4096


class RecordType(IntEnum):
    ENTRY = 1
    TRUNCATE = 2
    META = 3
    COMMIT = 4
    MARK = 5


class BadHeader(Exception):
    """The file has no valid journal header; the message says why."""


class UnknownJournalVersion(BadHeader):
    """A newer version of this program wrote the file."""


class Damaged(Exception):
    """A record that was on disk has changed."""

    def __init__(self, offset: int, what: str) -> None:
        super().__init__(f"at offset {offset}: {what}")
        self.offset = offset


class Header(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """Cluster and node of the journal, and the salt of its marks."""

    cluster: str
    node: str
    salt: bytes


class Torn(Exception):
    """The last batch was not written completely; it starts at ``offset``."""

    def __init__(self, offset: int) -> None:
        super().__init__(f"at offset {offset}")
        self.offset = offset


def encode_header(header: Header) -> bytes:
    """Return the first bytes of a journal."""
    body = msgspec.msgpack.encode(header)
    begin = _START.pack(MAGIC, FILE_FORMAT, len(body)) + body
    return begin + _CRC.pack(zlib.crc32(begin))


def decode_header(data: bytes) -> tuple[Header, int]:
    """Return the header and the offset of the first record. Raises ``BadHeader``."""
    if len(data) < _START.size or not data.startswith(MAGIC):
        raise BadHeader("it is not a journal")
    _, version, length = _START.unpack_from(data)
    if version != FILE_FORMAT:
        raise UnknownJournalVersion(describe_mismatch("it", version, FILE_FORMAT, FILE_FORMAT))
    end = _START.size + length
    if length > _HEADER_BYTES_MAX or len(data) < end + _CRC.size:
        raise BadHeader("its header is damaged")
    if _CRC.unpack_from(data, end)[0] != zlib.crc32(data[:end]):
        raise BadHeader("its header is damaged")
    try:
        return msgspec.msgpack.decode(data[_START.size : end], type=Header), end + _CRC.size
    except (msgspec.DecodeError, ValueError) as error:
        raise BadHeader(f"its header cannot be read ({error})") from error


def encode_record(kind: RecordType, payload: bytes) -> bytes:
    guarded = zlib.crc32(_GUARDED.pack(len(payload), kind))
    return _HEAD.pack(len(payload), kind, guarded & 0xFFFF, zlib.crc32(payload, guarded)) + payload


def encode_entry(index: int, term: int, command: bytes) -> bytes:
    return encode_record(RecordType.ENTRY, _ENTRY.pack(index, term) + command)


def decode_entry(payload: bytes) -> tuple[bytes, int, int]:
    """Return command, index and term, in PySyncObj's order."""
    index, term = _ENTRY.unpack_from(payload)
    return payload[_ENTRY.size :], index, term


def encode_number(kind: Literal[RecordType.TRUNCATE, RecordType.COMMIT], number: int) -> bytes:
    """Return the record of a truncation from an index on (0: of everything), or of a commit index."""
    return encode_record(kind, _NUMBER.pack(number))


def decode_number(payload: bytes) -> int:
    number: int = _NUMBER.unpack(payload)[0]
    return number


def encode_meta(term: int, vote: str | None) -> bytes:
    text = b"" if vote is None else b"v" + vote.encode()
    return encode_record(RecordType.META, _NUMBER.pack(term) + text)


def decode_meta(payload: bytes) -> tuple[int, str | None]:
    text = payload[_NUMBER.size :]
    return _NUMBER.unpack_from(payload)[0], text[1:].decode() if text else None


def encode_mark(salt: bytes, batch_bytes: int = 0) -> bytes:
    """Return the record that starts a batch of this size, including itself; 0 if the size is unknown."""
    return encode_record(RecordType.MARK, salt + _LENGTH.pack(batch_bytes))


MARK_BYTES: Final = len(encode_mark(bytes(SALT_BYTES)))


class JournalRecord(NamedTuple):
    """A decoded record with its start and end offsets."""

    offset: int
    end: int
    kind: RecordType
    payload: bytes


def scan(data: bytes, start: int, salt: bytes) -> Iterator[JournalRecord]:
    """Yield the records from ``start``. Raises ``Torn`` for an incomplete last batch, ``Damaged`` for damage.

    After a crash, any part of the last batch may be missing: its end, single sectors, half a sector. It is
    not damage if no other batch follows.
    """
    offset = batch_begin = start
    batch_end = 0
    while offset < len(data):
        record = _record_at(data, offset)
        if isinstance(record, str):
            # Another batch follows if the file goes on after this one. The size of this one may be unknown, or in
            # the bad record itself: then the salt, which only marks contain, shows a later batch.
            if offset < batch_end < len(data) or data.find(salt, offset + _OWN_SALT_BYTES) >= 0:
                raise Damaged(offset, record)
            raise Torn(batch_begin if offset < batch_end else offset)
        if record.kind is RecordType.MARK:
            batch_begin = offset
            batch_end = offset + _LENGTH.unpack_from(record.payload, SALT_BYTES)[0]
        yield record
        offset = record.end
    if offset < batch_end:
        raise Torn(batch_begin)


_OWN_SALT_BYTES: Final = _HEAD.size + SALT_BYTES
"""Bytes to skip when searching for a later batch, so that a damaged mark's own salt is not found."""
_SHORT: Final = "the file ends inside a record"
_KINDS: Final = {kind.value: kind for kind in RecordType}


def _record_at(data: bytes, offset: int) -> JournalRecord | str:
    """Return the record, or an error text. Raises ``Damaged`` for an unknown type."""
    begin = offset + _HEAD.size
    if len(data) < begin:
        return _SHORT
    length, number, check, crc = _HEAD.unpack_from(data, offset)
    guarded = zlib.crc32(data[offset : offset + _GUARDED.size])
    if guarded & 0xFFFF != check:
        return "the head of a record is damaged"
    end = begin + length
    if len(data) < end:
        return _SHORT
    payload = data[begin:end]
    if zlib.crc32(payload, guarded) != crc:
        return "a record is damaged"
    kind = _KINDS.get(number)
    if kind is None:
        raise Damaged(offset, f"a record of unknown type {number}")
    return JournalRecord(offset, end, kind, payload)


Entry = tuple[bytes, int, int]
"""Command, index and term, in PySyncObj's order."""


@dataclass(slots=True)
class Replayed:
    """The journal's contents; ``offsets`` are those of the entry records."""

    entries: list[Entry] = field(default_factory=list)
    offsets: "array[int]" = field(default_factory=lambda: array("Q"))
    term: int = 0
    vote: str | None = None
    commit: int = 0
    end: int = 0
    """End of the last complete batch. Nothing after it was ever acknowledged."""


def read_header(path: Path, data: bytes, cluster: str, node: str) -> tuple[Header, int]:
    """Return the header and the offset of the first record. Raises ``RaftError`` if the file is not this node's."""
    try:
        header, begin = decode_header(data)
    except UnknownJournalVersion as error:
        raise RaftError(
            f"The journal {path} cannot be used: {error}.",
            exit_code=EXIT_WRONG_SETUP,
        ) from None
    except BadHeader as error:
        raise RaftError(
            f"The journal {path} cannot be used: {error}. {recovery_advice(node)}",
            exit_code=EXIT_DISK_FAULT,
        ) from None
    if (header.cluster, header.node) != (cluster, node):
        raise RaftError(
            f"The journal {path} belongs to the node {header.node} of the cluster {header.cluster}, not to {node} of "
            f"{cluster}: give this node its own data directory.",
            exit_code=EXIT_WRONG_SETUP,
        )
    return header, begin


def replay(path: Path, data: bytes, begin: int, salt: bytes) -> Replayed:
    """Read all records from ``begin``. Raises ``RaftError`` if the file is damaged."""
    replayed = Replayed(end=begin)
    try:
        for record in scan(data, begin, salt):
            _take(replayed, record)
    except Torn as torn:
        # The first records of the torn batch are in ``replayed`` already. A batch counts whole or not at all.
        return replay(path, data[: torn.offset], begin, salt)
    except (Damaged, ValueError, struct.error) as damage:
        raise RaftError(
            f"The journal {path} is damaged {damage}. {recovery_advice()}",
            exit_code=EXIT_DISK_FAULT,
        ) from None
    # A rewritten file has the commit index before its entries, and may have lost all of those.
    replayed.commit = min(replayed.commit, replayed.entries[-1][1] if replayed.entries else 0)
    return replayed


def _take(replayed: Replayed, record: JournalRecord) -> None:
    """Apply one record. Raises ``Damaged`` if it contradicts earlier ones."""
    if record.kind is RecordType.ENTRY:
        command, index, term = decode_entry(record.payload)
        if replayed.entries and index != replayed.entries[-1][1] + 1:
            raise Damaged(record.offset, "a change is missing or out of order")
        replayed.entries.append((command, index, term))
        replayed.offsets.append(record.offset)
    elif record.kind is RecordType.TRUNCATE:
        _truncate(replayed, decode_number(record.payload))
    elif record.kind is RecordType.META:
        replayed.term, replayed.vote = decode_meta(record.payload)
    elif record.kind is RecordType.COMMIT:
        replayed.commit = decode_number(record.payload)
    replayed.end = record.end


def _truncate(replayed: Replayed, index: int) -> None:
    """Remove the entries from this index on; 0 removes all."""
    kept = max(0, index - replayed.entries[0][1]) if replayed.entries and index else 0
    del replayed.entries[kept:]
    del replayed.offsets[kept:]
