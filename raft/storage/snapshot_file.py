"""Snapshots on disk: write, verify, replace.

Format 1, all numbers little-endian:

    header  magic 8 | format u32 | length u32 | msgpack [cluster, last index and term, the index and term
            before it, members] | crc32 of all before
    piece   length u32 | crc32 u32 | bytes
    end     length 0 | crc32 of nothing | blake2b-128 of all before

A follower receives the same file, so it does not name the node that wrote it.
"""

import errno
import hashlib
import struct
import threading
import zlib
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from raft.consensus.snapshot_sender import Sending
from raft.errors import EXIT_DISK_FAULT, EXIT_WRONG_SETUP, DiskFault, RaftError, recovery_advice
from raft.formats import FILE_FORMAT, describe_mismatch
from raft.storage.disk import AppendFile, Disk, RealDisk
from raft.storage.written_file import WrittenFile

MAGIC: Final = b"RAFTSNAP"
PIECE_BYTES_MAX: Final = 16 * 1024 * 1024
RECEIVED_BYTES_MAX: Final = 16 * 1024**3
_SYNC_BYTES: Final = 4 * 1024 * 1024
"""Sync often: the journal waits for earlier writes on the same disk."""
_START: Final = struct.Struct("<8sII")
_CRC: Final = struct.Struct("<I")
_PIECE: Final = struct.Struct("<II")
_DIGEST_BYTES: Final = 16
_HEADER_BYTES_MAX: Final = 512 * 1024
"""The header has the membership, with its removed keys."""


class SnapshotDamaged(Exception):
    """The file is not a complete snapshot of this cluster; the message says why."""


class UnknownSnapshotVersion(SnapshotDamaged):
    """A newer version of this program wrote the snapshot."""


class SnapshotMeta(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """Description of a snapshot: it contains everything up to ``last_index``."""

    last_index: int
    last_term: int
    prev_index: int
    prev_term: int
    members: tuple[str, ...]
    """Names of the members; only for display."""
    membership: bytes = b""
    """The valid membership, encoded as in the log."""
    program: str | None = None
    """See ``Compaction.state_program``."""


class _Header(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    cluster: str
    meta: SnapshotMeta


class _Contents(NamedTuple):
    """A complete snapshot file."""

    meta: SnapshotMeta
    digest: bytes
    size: int
    checksum: int
    """CRC-32 of the whole file."""


class SnapshotStore:
    """The newest snapshot at ``path``, and one that is being received.

    ``write`` may run in another thread. Methods raise ``RaftError`` for disk errors.
    """

    def __init__(self, path: Path, cluster: str, disk: Disk | None = None) -> None:
        self._path = path
        self._cluster = cluster
        self._disk = disk if disk is not None else RealDisk()
        self._lock = threading.Lock()
        self.written = WrittenFile(self._disk, path)
        self._current: _Contents | None = None
        self._receiving: _Receiving | None = None

    # --- writing and reading ----------------------------------------------------------------------------

    def write(self, meta: SnapshotMeta, pieces: Iterator[bytes]) -> None:
        """Write a snapshot, then atomically replace the previous one."""
        new = self._path.with_suffix(".new")
        try:
            file = self._disk.create(new)
            try:
                contents = _write(file, _Header(self._cluster, meta), pieces)
            finally:
                file.close()
            self._replace(new, contents)
        except OSError as error:
            raise self._fault("written", error) from error

    def read(self) -> tuple[SnapshotMeta, Iterator[bytes]] | None:
        """Return the verified snapshot, or None if there is none."""
        self.remove_incomplete_files()
        try:
            size = self._disk.size(self._path)
            if size is None:
                return None
            # The file is read twice, so that the state machine never gets a piece of a damaged snapshot.
            header, contents = self._verified(self._path, size)
            self.written.note_read(size, contents.checksum)
        except OSError as error:
            raise self._fault("read", error) from error
        except UnknownSnapshotVersion as error:
            raise RaftError(
                f"The snapshot {self._path} cannot be used: {error}.",
                exit_code=EXIT_WRONG_SETUP,
            ) from None
        except SnapshotDamaged as damage:
            raise RaftError(
                f"The snapshot {self._path} cannot be used: {damage}. {recovery_advice()}",
                exit_code=EXIT_DISK_FAULT,
            ) from None
        if header.cluster != self._cluster:
            raise RaftError(
                f"The snapshot {self._path} belongs to the cluster {header.cluster}, not to {self._cluster}: give "
                "this node its own data directory.",
                exit_code=EXIT_WRONG_SETUP,
            )
        self._current = contents
        return header.meta, self._pieces(self._path, size)

    def remove_incomplete_files(self) -> None:
        """Free the space of snapshots that were not written or received to their end, if the disk allows it."""
        self.abort()
        with suppress(OSError):  # a node with a read-only disk still starts
            self._disk.remove(self._path.with_suffix(".new"))
            self._disk.remove(self._part_path)

    # --- sending ----------------------------------------------------------------------------------------

    @property
    def can_send(self) -> bool:
        """Whether there is a snapshot, and it is not known to be damaged."""
        return self._current is not None and not self.written.damage

    def start_sending(self) -> Sending | None:
        """Open the newest snapshot; None if that fails. It can be sent completely, even if a newer one replaces it."""
        with self._lock:
            # The lock keeps ``_replace`` out, which would pair the old ID and size with the new file.
            assert self._current is not None
            meta, digest, size, checksum = self._current
            if self.written.check():
                return None
            try:
                file = self._disk.open_read(self._path)
            except OSError as error:
                self.written.note_read_error(error)
                return None
            identity = f"{meta.last_index}-{digest.hex()}"
            return Sending(identity, meta.last_index, size, checksum, self.written.version, file)

    def next_chunk(self, sending: Sending, limit: int) -> tuple[str, int, int, bytes] | None:
        """Return ID, offset, total size and data of the next chunk; None if the file turns out to be damaged."""
        offset = sending.position
        length = min(limit, sending.total - offset)
        try:
            data = sending.file.read(offset, length)
        except OSError as error:
            self._note_damage(sending, f"could not be read ({error.strerror})")
            return None
        sending.position += len(data)
        sending.sent_checksum = zlib.crc32(data, sending.sent_checksum)
        is_last = sending.position == sending.total
        if len(data) < length or (is_last and sending.sent_checksum != sending.checksum):
            self._note_damage(sending, "was damaged")
            return None
        return sending.identity, offset, sending.total, data

    def _note_damage(self, sending: Sending, what: str) -> None:
        with self._lock:
            if sending.version == self.written.version:  # else a newer file has replaced it already
                self.written.note_damage(what)

    # --- receiving --------------------------------------------------------------------------------------

    @property
    def received_bytes(self) -> tuple[int, int]:
        """Received and total size of the snapshot that is being received or restored; zeros without one."""
        receiving = self._receiving
        return (0, 0) if receiving is None else (receiving.position, receiving.total)

    def accept(self, identity: str, offset: int, total: int, data: bytes) -> bool:
        """Store a chunk; return whether the snapshot is complete.

        Raises ``SnapshotDamaged`` for a chunk that does not follow the last one.
        """
        if not 0 < total <= RECEIVED_BYTES_MAX:
            raise SnapshotDamaged(f"a snapshot of {total} bytes cannot be received")
        try:
            # The sender has started a transfer, perhaps of a newer snapshot. Earlier chunks are useless.
            if offset == 0:
                self.abort()
                self._receiving = _Receiving(identity, total, self._disk.create(self._part_path))
            receiving = self._receiving
            if receiving is None or not receiving.fits(identity, offset, total, data):
                self.abort()
                raise SnapshotDamaged("a chunk does not follow the one before")
            receiving.file.write(data)
            receiving.position += len(data)
            whole = receiving.position == total
            if whole or receiving.position - receiving.synced >= _SYNC_BYTES:
                receiving.file.fdatasync()
                receiving.synced = receiving.position
            return whole
        except OSError as error:
            raise self._fault("received", error) from error

    def received(self) -> tuple[SnapshotMeta, Iterator[bytes]]:
        """Return the received snapshot, verified but not installed. Raises ``SnapshotDamaged``."""
        receiving = self._receiving
        if receiving is None or receiving.position != receiving.total:
            raise SnapshotDamaged("it was not received completely")
        try:
            header, contents = self._verified(self._part_path, receiving.total)
        except OSError as error:
            raise self._fault("read", error) from error
        if header.cluster != self._cluster:
            raise SnapshotDamaged(f"it belongs to the cluster {header.cluster}")
        receiving.verified = contents
        return header.meta, self._pieces(self._part_path, receiving.total)

    def set_aside(self, reason: str) -> None:
        """Keep a copy of the snapshot and the journal, from which the same program gets the present state again."""
        with self._lock:
            damage = self.written.check()
        if damage:  # only memory has the state, until the node has written the file again
            raise self._fault("set aside", OSError(errno.EIO, f"it {damage}"))
        try:
            self._disk.set_aside(self._path.parent, reason)
        except OSError as error:
            raise self._fault("set aside", error) from error

    def promote(self) -> None:
        """Replace the current snapshot by the received one."""
        receiving = self._receiving
        assert receiving is not None
        assert receiving.verified is not None
        try:
            self.abort()
            self._replace(self._part_path, receiving.verified)
        except OSError as error:
            raise self._fault("replaced", error) from error

    def abort(self) -> None:
        """Discard the chunks received so far."""
        receiving = self._receiving
        self._receiving = None
        if receiving is not None:
            receiving.file.close()

    # --- the file ---------------------------------------------------------------------------------------

    @property
    def _part_path(self) -> Path:
        return self._path.with_suffix(".part")

    def _replace(self, source: Path, new: _Contents) -> None:
        with self._lock:
            self.written.replace_by(source, new.size, new.checksum)
            self._current = new  # followers get this file now, even if the sync fails
            self._disk.sync_directory(self._path.parent)

    def _verified(self, path: Path, size: int) -> tuple[_Header, _Contents]:
        """Read the whole file once; return its header and a description. Raises ``SnapshotDamaged``."""
        header, offset = _decode_header(self._disk.read(path, 0, _START.size + _HEADER_BYTES_MAX + _CRC.size))
        start = self._disk.read(path, 0, offset)
        hasher = hashlib.blake2b(start, digest_size=_DIGEST_BYTES)
        checksum = zlib.crc32(start)
        while True:
            head = self._exactly(path, offset, _PIECE.size, size)
            length, crc = _PIECE.unpack(head)
            if length == 0 and crc == 0:
                break
            if not 0 < length <= PIECE_BYTES_MAX:
                raise SnapshotDamaged(f"at offset {offset}: a piece has an impossible length")
            data = self._exactly(path, offset + _PIECE.size, length, size)
            if zlib.crc32(data) != crc:
                raise SnapshotDamaged(f"at offset {offset}: a piece is damaged")
            hasher.update(head)
            hasher.update(data)
            checksum = zlib.crc32(data, zlib.crc32(head, checksum))
            offset += _PIECE.size + length
        digest = self._exactly(path, offset + _PIECE.size, _DIGEST_BYTES, size)
        if digest != hasher.digest() or offset + _PIECE.size + _DIGEST_BYTES != size:
            raise SnapshotDamaged("its digest does not match")
        return header, _Contents(header.meta, digest, size, zlib.crc32(head + digest, checksum))

    def _exactly(self, path: Path, offset: int, length: int, size: int) -> bytes:
        data = self._disk.read(path, offset, length) if offset + length <= size else b""
        if len(data) != length:
            raise SnapshotDamaged(f"at offset {offset}: the file ends too early")
        return data

    def _pieces(self, path: Path, size: int) -> Iterator[bytes]:
        try:
            _, offset = _decode_header(self._disk.read(path, 0, _START.size + _HEADER_BYTES_MAX + _CRC.size))
            while True:
                length, _ = _PIECE.unpack(self._exactly(path, offset, _PIECE.size, size))
                if length == 0:
                    return
                yield self._exactly(path, offset + _PIECE.size, length, size)
                offset += _PIECE.size + length
        except OSError as error:
            raise self._fault("read", error) from error

    def _fault(self, what: str, error: OSError) -> DiskFault:
        return DiskFault(f"The snapshot {self._path} could not be {what}", error)


class _Receiving:
    """A snapshot that is being received."""

    def __init__(self, identity: str, total: int, file: AppendFile) -> None:
        self.identity = identity
        self.total = total
        self.file = file
        self.position = 0
        self.synced = 0
        self.verified: _Contents | None = None

    def fits(self, identity: str, offset: int, total: int, data: bytes) -> bool:
        """Return whether this is the next chunk of the snapshot."""
        same = identity == self.identity and total == self.total
        return same and offset == self.position and 0 < len(data) <= total - offset


def _write(file: AppendFile, header: _Header, pieces: Iterator[bytes]) -> _Contents:
    """Write the file; return when it is on disk."""
    start = _encode_header(header)
    hasher = hashlib.blake2b(start, digest_size=_DIGEST_BYTES)
    checksum = zlib.crc32(start)
    file.write(start)
    size = len(start)
    synced = 0
    for piece in pieces:
        # A length of 0 marks the end of the file.
        if not piece:
            continue
        head = _PIECE.pack(len(piece), zlib.crc32(piece))
        hasher.update(head)
        hasher.update(piece)
        checksum = zlib.crc32(piece, zlib.crc32(head, checksum))
        file.write(head + piece)
        size += len(head) + len(piece)
        if size - synced >= _SYNC_BYTES:
            file.fdatasync()
            synced = size
    end = _PIECE.pack(0, 0) + hasher.digest()
    file.write(end)
    file.fdatasync()
    return _Contents(header.meta, hasher.digest(), size + len(end), zlib.crc32(end, checksum))


def _encode_header(header: _Header) -> bytes:
    body = msgspec.msgpack.encode(header)
    begin = _START.pack(MAGIC, FILE_FORMAT, len(body)) + body
    return begin + _CRC.pack(zlib.crc32(begin))


def _decode_header(data: bytes) -> tuple[_Header, int]:
    """Return the header and the offset of the first piece. Raises ``SnapshotDamaged``."""
    if len(data) < _START.size or not data.startswith(MAGIC):
        raise SnapshotDamaged("it is not a snapshot")
    _, version, length = _START.unpack_from(data)
    if version != FILE_FORMAT:
        raise UnknownSnapshotVersion(describe_mismatch("it", version, FILE_FORMAT, FILE_FORMAT))
    end = _START.size + length
    if length > _HEADER_BYTES_MAX or len(data) < end + _CRC.size:
        raise SnapshotDamaged("its header is damaged")
    if _CRC.unpack_from(data, end)[0] != zlib.crc32(data[:end]):
        raise SnapshotDamaged("its header is damaged")
    try:
        return msgspec.msgpack.decode(data[_START.size : end], type=_Header), end + _CRC.size
    except (msgspec.DecodeError, ValueError) as error:
        raise SnapshotDamaged(f"its header cannot be read ({error})") from None
