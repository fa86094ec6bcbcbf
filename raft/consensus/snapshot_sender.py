"""The leader's side of a snapshot transfer (Raft §7)."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Protocol

from raft.consensus.pysyncobj_adapter import Chunk, Node, now_s

CHUNK_BYTES = 64 * 1024
BACKLOG_BYTES_MAX = 1024 * 1024
RESTORE_S = 2.0
"""Seconds that a follower has to report progress after the last chunk, before the snapshot is sent again."""
RESTORE_BYTES_S = 1024 * 1024
"""Bytes per second at which a follower is expected to restore a snapshot. A large one gets that much more time."""


class OpenSnapshot(Protocol):
    """The file of a snapshot, which stays readable when a newer one replaces it."""

    def read(self, offset: int, size: int, /) -> bytes: ...

    def close(self) -> None: ...


@dataclass
class Sending:
    """A snapshot that is being sent up to ``position``."""

    identity: str
    last_index: int
    total: int
    checksum: int
    """CRC-32 of the file as it was written."""
    version: int
    """See ``WrittenFile.version``."""
    file: OpenSnapshot
    position: int = 0
    sent_checksum: int = 0
    received: int = 0
    """Bytes that the follower has reported."""


class SnapshotSource(Protocol):
    """The part of ``raft.storage.snapshot_file.SnapshotStore`` that a sender uses."""

    @property
    def can_send(self) -> bool: ...

    def start_sending(self) -> Sending | None: ...

    def next_chunk(self, sending: Sending, limit: int) -> Chunk | None: ...


class SnapshotSender:
    """Sends snapshots to followers in chunks.

    A follower gets the next chunk when little is waiting on its connection, so that heartbeats are not
    delayed. After the last chunk it gets time to restore the snapshot.

    A transfer continues when newer snapshots are written, even if the entries after its snapshot are compacted.
    The follower then gets another snapshot, but has made progress. If the transfer started again instead, it
    might never end.
    """

    def __init__(self, store: SnapshotSource, backlog_bytes: Callable[[Node], int]) -> None:
        self.may_start: Callable[[], bool] = lambda: True
        """Asked before a transfer starts, or starts again."""
        self._store = store
        self._backlog_bytes = backlog_bytes
        self._sending: dict[Node, Sending] = {}
        self._next_s: dict[Node, float] = {}
        """Earliest time for sending it again from the start."""

    @property
    def last_indexes(self) -> list[int]:
        """Last index of each snapshot that a follower receives or restores."""
        return [sending.last_index for sending in self._sending.values()]

    def can_send(self, node: Node) -> bool:
        """Return whether the next chunk may be sent now."""
        if self._backlog_bytes(node) >= BACKLOG_BYTES_MAX:
            return False
        is_under_way = node in self._sending and node not in self._next_s
        is_due = now_s() >= self._next_s.get(node, 0.0)
        return is_due and (is_under_way or (self._store.can_send and self.may_start()))

    def next_chunk(self, node: Node) -> Chunk | None:
        """Return the next chunk; None if it has to wait."""
        if not self.can_send(node):
            return None
        # The follower has not restored the complete snapshot in time: start again, with the newest one.
        if node in self._next_s:
            self.stop(node)
        sending = self._sending.get(node) or self._store.start_sending()
        if sending is None:
            return None
        self._sending[node] = sending
        chunk = self._store.next_chunk(sending, CHUNK_BYTES)
        if chunk is None:
            self.stop(node)
        elif sending.position >= sending.total:
            self._wait_for_restore(node, sending)
        return chunk

    def _wait_for_restore(self, node: Node, sending: Sending) -> None:
        self._next_s[node] = now_s() + RESTORE_S + sending.total / RESTORE_BYTES_S

    def note_received(self, node: Node, size: int) -> None:
        """Note how many bytes of a snapshot the follower has.

        The snapshot is not sent again while the follower is receiving or restoring it.
        """
        sending = self._sending.get(node)
        if sending is None:
            return
        if node in self._next_s and (size > sending.received or size == sending.total):
            self._wait_for_restore(node, sending)
        sending.received = size

    def note_match(self, node: Node, index: int) -> None:
        """The follower has everything up to this index."""
        sending = self._sending.get(node)
        if sending is not None and sending.last_index <= index:
            self.stop(node)

    def stop(self, node: Node) -> None:
        """Forget what was sent."""
        self._next_s.pop(node, None)
        sending = self._sending.pop(node, None)
        if sending is not None:
            sending.file.close()
