"""Snapshots on disk: write, verify, replace.

Format 1, all numbers little-endian:

    header  magic 8 | format u32 | length u32 | msgpack [cluster, last index and term, the index and term
            before it, members] | crc32 of all before
    piece   length u32 | crc32 u32 | bytes
    end     length 0 | crc32 of nothing | blake2b-128 of all before

A follower receives the same file, so it does not name the node that wrote it.
"""

import hashlib
import struct
import threading
import zlib
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from raft.consensus.snapshot_sender import Sending
from raft.errors import EXIT_DISK_FAULT, EXIT_WRONG_SETUP, DiskFault, RaftError, recovery_advice
from raft.formats import FILE_FORMAT, describe_mismatch
from raft.storage.disk import AppendFile, Disk, RealDisk

MAGIC: Final = b"RAFTSNAP"
PIECE_BYTES_MAX: Final = 16 * 1024 * 1024
RECEIVED_BYTES_MAX: Final = 16 * 1024**3
_SYNC_BYTES: Final = 4 * 1024 * 1024
"""Sync often: the journal waits for earlier writes on the same disk."""
_START: Final = struct.Struct("<8sII")
_CRC: Final = struct.Struct("<I")
_PIECE: Final = struct.Struct("<II")
_DIGEST_BYTES: Final = 16
_HEADER_BYTES_MAX: Final = 64 * 1024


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


class SnapshotStore:
    """The newest snapshot at ``path``, and one that is being received.

    ``write`` may run in another thread. Methods raise ``RaftError`` for disk errors.
    """

    def __init__(self, path: Path, cluster: str, disk: Disk | None = None) -> None:
        self._path = path
        self._cluster = cluster
        self._disk = disk if disk is not None else RealDisk()
        self._lock = threading.Lock()
        self._current: tuple[str, int, int] | None = None
        """ID, last index and size of the file at ``path``."""
        self._receiving: _Receiving | None = None

    # --- writing and reading ----------------------------------------------------------------------------

    def write(self, meta: SnapshotMeta, pieces: Iterator[bytes]) -> None:
        """Write a snapshot, then atomically replace the previous one."""
        new = self._path.with_suffix(".new")
        try:
            file = self._disk.create(new)
            try:
                size, digest = _write(file, _encode_header(_Header(self._cluster, meta)), pieces)
            finally:
                file.close()
            self._replace(new, (_identity(meta, digest), meta.last_index, size))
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
            header, digest = self._verified(self._path, size)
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
        self._current = (_identity(header.meta, digest), header.meta.last_index, size)
        return header.meta, self._pieces(self._path, size)

    def remove_incomplete_files(self) -> None:
        """Free the space of snapshots that were not written or received to their end, if the disk allows it."""
        self.abort()
        with suppress(OSError):  # a node with a read-only disk still starts
            self._disk.remove(self._path.with_suffix(".new"))
            self._disk.remove(self._part_path)

    # --- sending ----------------------------------------------------------------------------------------

    @property
    def is_empty(self) -> bool:
        """Whether there is no snapshot yet."""
        return self._current is None

    def start_sending(self) -> Sending:
        """Open the newest snapshot. It can be sent completely, even if a newer one replaces it."""
        with self._lock:
            # The lock keeps ``_replace`` out, which would pair the old ID and size with the new file.
            assert self._current is not None
            try:
                return Sending(*self._current, self._disk.open_read(self._path))
            except OSError as error:
                raise self._fault("read", error) from error

    def next_chunk(self, sending: Sending, limit: int) -> tuple[str, int, int, bytes]:
        """Return ID, offset, total size and data of the next chunk."""
        offset = sending.position
        try:
            data = sending.file.read(offset, min(limit, sending.total - offset))
        except OSError as error:
            raise self._fault("read", error) from error
        sending.position += len(data)
        return sending.identity, offset, sending.total, data

    # --- receiving --------------------------------------------------------------------------------------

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
            header, digest = self._verified(self._part_path, receiving.total)
        except OSError as error:
            raise self._fault("read", error) from error
        if header.cluster != self._cluster:
            raise SnapshotDamaged(f"it belongs to the cluster {header.cluster}")
        receiving.verified = (_identity(header.meta, digest), header.meta.last_index, receiving.total)
        return header.meta, self._pieces(self._part_path, receiving.total)

    def set_aside(self, reason: str) -> None:
        """Keep a copy of the snapshot and the journal, from which the same program gets the present state again."""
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
        receiving, self._receiving = self._receiving, None
        if receiving is not None:
            receiving.file.close()

    # --- the file ---------------------------------------------------------------------------------------

    @property
    def _part_path(self) -> Path:
        return self._path.with_suffix(".part")

    def _replace(self, source: Path, new: tuple[str, int, int]) -> None:
        with self._lock:
            self._disk.replace(source, self._path)
            self._current = new  # followers get this file now, even if the sync fails
            self._disk.sync_directory(self._path.parent)

    def _verified(self, path: Path, size: int) -> tuple[_Header, bytes]:
        """Read the whole file once; return its header and digest. Raises ``SnapshotDamaged``."""
        header, offset = _decode_header(self._disk.read(path, 0, _START.size + _HEADER_BYTES_MAX + _CRC.size))
        hasher = hashlib.blake2b(self._disk.read(path, 0, offset), digest_size=_DIGEST_BYTES)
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
            offset += _PIECE.size + length
        digest = self._exactly(path, offset + _PIECE.size, _DIGEST_BYTES, size)
        if digest != hasher.digest() or offset + _PIECE.size + _DIGEST_BYTES != size:
            raise SnapshotDamaged("its digest does not match")
        return header, digest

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
        self.verified: tuple[str, int, int] | None = None

    def fits(self, identity: str, offset: int, total: int, data: bytes) -> bool:
        """Return whether this is the next chunk of the snapshot."""
        same = identity == self.identity and total == self.total
        return same and offset == self.position and 0 < len(data) <= total - offset


def _write(file: AppendFile, header: bytes, pieces: Iterator[bytes]) -> tuple[int, bytes]:
    """Write the file; return its size and digest when it is on disk."""
    hasher = hashlib.blake2b(header, digest_size=_DIGEST_BYTES)
    file.write(header)
    size, synced = len(header), 0
    for piece in pieces:
        # A length of 0 marks the end of the file.
        if not piece:
            continue
        head = _PIECE.pack(len(piece), zlib.crc32(piece))
        hasher.update(head)
        hasher.update(piece)
        file.write(head + piece)
        size += len(head) + len(piece)
        if size - synced >= _SYNC_BYTES:
            file.fdatasync()
            synced = size
    end = _PIECE.pack(0, 0) + hasher.digest()
    file.write(end)
    file.fdatasync()
    return size + len(end), hasher.digest()


def _identity(meta: SnapshotMeta, digest: bytes) -> str:
    return f"{meta.last_index}-{digest.hex()}"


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
