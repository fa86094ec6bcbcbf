"""Snapshot files and the transfer of snapshots in chunks."""

import zlib
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from unittest.mock import Mock

import pytest

from raft.errors import DiskFault, RaftError
from raft.storage.disk import AppendFile, RealDisk
from raft.storage.journal import WalJournal
from raft.storage.snapshot_file import SnapshotDamaged, SnapshotMeta, SnapshotStore
from tests.support.raft.failing_disk import FailingDisk

META = SnapshotMeta(90, 4, 89, 3, ("ns1", "ns2"))
PIECES = [b"one", b"two" * 1000, b"", b"three"]
GOLDEN = Path(__file__).parents[2] / "golden" / "snapshot-v1.bin"


def store(folder: Path, cluster: str = "c") -> SnapshotStore:
    return SnapshotStore(folder / "snapshot", cluster)


def written(folder: Path) -> bytes:
    store(folder).write(META, iter(PIECES))
    return (folder / "snapshot").read_bytes()


def chunks(source: SnapshotStore, size: int = 100) -> Iterator[tuple[str, int, int, bytes]]:
    sending = source.start_sending()
    while sending.position < sending.total:
        yield source.next_chunk(sending, size)


def test_written_snapshot_is_read(tmp_path: Path) -> None:
    assert store(tmp_path).read() is None
    written(tmp_path)
    found = store(tmp_path).read()
    assert found is not None
    assert found[0] == META
    assert list(found[1]) == [b"one", b"two" * 1000, b"three"]


def test_damaged_snapshot_is_refused(tmp_path: Path) -> None:
    data = written(tmp_path)
    path = tmp_path / "snapshot"
    damaged = [data[:length] for length in (0, 1, 15, 40, len(data) // 2, len(data) - 1)]
    damaged += [data + b"x"]
    for position in range(0, len(data), 7):
        damaged.append(data[:position] + bytes((data[position] ^ 0x10,)) + data[position + 1 :])
    for each in damaged:
        path.write_bytes(each)
        with pytest.raises(RaftError, match=r"cannot be used|belongs to") as caught:
            store(tmp_path).read()
        assert caught.value.exit_code in (3, 70)


def test_snapshot_of_another_cluster_is_refused(tmp_path: Path) -> None:
    written(tmp_path)
    with pytest.raises(RaftError, match="belongs to the cluster c, not to other"):
        store(tmp_path, "other").read()


def test_failed_write_keeps_the_old_snapshot(tmp_path: Path) -> None:
    data = written(tmp_path)

    def broken() -> Iterator[bytes]:
        yield b"half"
        raise ZeroDivisionError

    with pytest.raises(ZeroDivisionError):
        store(tmp_path).write(META, broken())
    assert (tmp_path / "snapshot").read_bytes() == data


@pytest.mark.parametrize("what", ["create", "write", "fdatasync", "replace", "sync_directory"])
def test_disk_error_keeps_the_old_or_the_new_snapshot(tmp_path: Path, what: str) -> None:
    old = written(tmp_path)
    disk = FailingDisk()
    disk.fails = what
    with pytest.raises(RaftError, match="Input/output error") as caught:
        SnapshotStore(tmp_path / "snapshot", "c", disk).write(META, iter([b"newer"]))
    assert caught.value.exit_code == 70
    found = store(tmp_path).read()
    assert found is not None
    assert list(found[1]) in ([b"newer"], [b"one", b"two" * 1000, b"three"])
    assert what == "sync_directory" or old == (tmp_path / "snapshot").read_bytes()
    assert [path.name for path in tmp_path.iterdir()] == ["snapshot"]


def test_received_chunks_are_synced_every_4_mib(tmp_path: Path) -> None:
    source = store(tmp_path)
    source.write(META, iter([bytes(1 << 20)] * 10))
    disk = CountingDisk()
    target = SnapshotStore(tmp_path / "target", "c", disk)
    for chunk in chunks(source, 256 << 10):
        target.accept(*chunk)
        assert disk.waiting <= 4 << 20
    assert disk.waiting == 0


@pytest.mark.parametrize("name", ["snapshot", "journal"])
def test_new_file_is_synced_every_4_mib(tmp_path: Path, name: str) -> None:
    """One long sync would hold up the journal in use, and a sync for each part would take minutes."""
    disk = CountingDisk()
    parts = [bytes(1 << 20)] * 5
    if name == "snapshot":
        SnapshotStore(tmp_path / name, "c", disk).write(META, iter(parts))
    else:
        with closing(WalJournal(tmp_path / name, "c", "ns1", disk)) as journal:
            journal.reset([(part, index, 1) for index, part in enumerate(parts, 1)])
    assert [size >> 20 for size in disk.synced if size >> 20] == [4, 1]


class CountingDisk(RealDisk):
    """Counts written bytes that are not synced, and those of each sync."""

    def __init__(self) -> None:
        self.waiting = 0
        self.synced: list[int] = []

    def create(self, path: Path) -> AppendFile:
        return CountingFile(self, super().create(path))


class CountingFile:
    def __init__(self, disk: CountingDisk, file: AppendFile) -> None:
        self.disk = disk
        self.file = file

    def write(self, data: bytes) -> None:
        self.disk.waiting += len(data)
        self.file.write(data)

    def fdatasync(self) -> None:
        self.disk.synced.append(self.disk.waiting)
        self.disk.waiting = 0
        self.file.fdatasync()

    def close(self) -> None:
        self.file.close()


def test_received_snapshot_replaces_the_old_one_when_complete(tmp_path: Path) -> None:
    source = store(tmp_path / "a")
    target = store(tmp_path / "b")
    for name in "ab":
        (tmp_path / name).mkdir()
    source.write(META, iter(PIECES))
    results = [target.accept(*chunk) for chunk in chunks(source)]
    assert results == [False] * (len(results) - 1) + [True]
    assert not (tmp_path / "b" / "snapshot").exists()
    meta, pieces = target.received()
    assert meta == META
    assert list(pieces) == [b"one", b"two" * 1000, b"three"]
    target.promote()
    assert (tmp_path / "a" / "snapshot").read_bytes() == (tmp_path / "b" / "snapshot").read_bytes()
    assert list(chunks(source)) == list(chunks(target))


def test_wrong_chunk_restarts_the_transfer(tmp_path: Path) -> None:
    source = store(tmp_path)
    target = SnapshotStore(tmp_path / "target", "c")
    source.write(META, iter(PIECES))
    (identity, offset, total, data), (_, second_offset, _, second), (_, third_offset, _, third) = list(
        chunks(source)
    )[:3]
    wrong = [
        ("other", second_offset, total, second),
        (identity, third_offset, total, third),
        (identity, second_offset, total + 1, second),
        (identity, second_offset, total, b""),
        (identity, second_offset, total, bytes(total)),
    ]
    for chunk in wrong:
        assert not target.accept(identity, offset, total, data)
        with pytest.raises(SnapshotDamaged):
            target.accept(*chunk)
        with pytest.raises(SnapshotDamaged):
            target.accept(identity, second_offset, total, second)
    for size in (0, -1, 2**60):
        with pytest.raises(SnapshotDamaged):
            target.accept(identity, 0, size, b"x")


def test_damaged_transfer_is_refused(tmp_path: Path) -> None:
    source = store(tmp_path)
    target = SnapshotStore(tmp_path / "target", "c")
    source.write(META, iter(PIECES))
    for number, (identity, offset, total, data) in enumerate(chunks(source)):
        target.accept(identity, offset, total, bytes((data[0] ^ 1,)) + data[1:] if number == 3 else data)
    with pytest.raises(SnapshotDamaged):
        target.received()


def test_replaced_snapshot_is_sent_to_its_end(tmp_path: Path) -> None:
    source = store(tmp_path)
    data = written(tmp_path)
    source.read()
    sent = chunks(source)
    begin = next(sent)[3]
    source.write(META, iter([b"newer"]))
    assert begin + b"".join(chunk for _, _, _, chunk in sent) == data


def test_newer_format_is_refused(tmp_path: Path) -> None:
    data = bytearray(written(tmp_path))
    data[8] = 9
    (tmp_path / "snapshot").write_bytes(bytes(data))
    with pytest.raises(
        RaftError, match=r"has format 9, and this version reads formats up to 1: install the newer version"
    ):
        store(tmp_path).read()


def test_snapshot_of_format_1_is_read(tmp_path: Path) -> None:
    (tmp_path / "snapshot").write_bytes(GOLDEN.read_bytes())
    found = store(tmp_path).read()
    assert found is not None
    assert found[0] == META
    assert list(found[1]) == [b"one", b"two" * 1000, b"three"]


@pytest.mark.parametrize("is_replaced", [False, True], ids=["the newest", "an older one"])
def test_transfer_of_a_truncated_snapshot_ends(tmp_path: Path, is_replaced: bool) -> None:
    """A newer file is not to blame for it."""
    source = store(tmp_path)
    source.write(META, iter(PIECES))
    sending = source.start_sending()
    with (tmp_path / "snapshot").open("r+b") as file:
        if is_replaced:
            source.write(META, iter([b"newer"]))
        file.truncate(50)
    assert source.next_chunk(sending, 100) is None
    assert source.can_send == is_replaced
    sending.file.close()


def test_node_without_a_snapshot_has_none_to_send(tmp_path: Path) -> None:
    assert not store(tmp_path).can_send


def test_state_is_not_set_aside_without_its_snapshot(tmp_path: Path) -> None:
    """The copy would lack the data that it is meant to keep."""
    source = store(tmp_path)
    source.write(META, iter(PIECES))
    (tmp_path / "snapshot").unlink()
    with pytest.raises(DiskFault, match="it was deleted"):
        source.set_aside("repair")


def test_snapshot_that_ends_inside_its_header_is_refused(tmp_path: Path) -> None:
    data = written(tmp_path)
    for length in range(60):
        (tmp_path / "snapshot").write_bytes(data[:length])
        with pytest.raises(RaftError, match="cannot be used"):
            store(tmp_path).read()


def test_sender_notices_damage_before_the_last_chunk_leaves(tmp_path: Path) -> None:
    source = store(tmp_path)
    source.write(META, iter(PIECES))
    path = tmp_path / "snapshot"
    path.write_bytes(path.read_bytes().replace(b"three", b"wrong"))
    sending = source.start_sending()
    assert source.next_chunk(sending, sending.total) is None
    assert not source.can_send
    sending.file.close()


def test_piece_whose_checksum_is_zero_is_not_the_end(tmp_path: Path) -> None:
    pieces = [bytes.fromhex("9d0ad96d"), b"more"]
    assert zlib.crc32(pieces[0]) == 0
    store(tmp_path).write(META, iter(pieces))
    assert list(store(tmp_path).read()[1]) == pieces


def test_abandoned_transfer_leaves_no_file_open(tmp_path: Path) -> None:
    file = Mock()
    target = SnapshotStore(tmp_path / "snapshot", "c", Mock(create=lambda _path: file))
    for identity in ("first", "second"):
        target.accept(identity, 0, 9, b"x")
    assert file.close.call_count == 1


def test_overwritten_snapshot_is_not_taken_for_one_of_a_newer_version(tmp_path: Path) -> None:
    (tmp_path / "snapshot").write_bytes(b"the output of another program")
    with pytest.raises(RaftError) as caught:
        store(tmp_path).read()
    assert caught.value.exit_code == 70
