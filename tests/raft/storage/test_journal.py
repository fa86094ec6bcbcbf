"""The journal keeps synced entries, cuts an unfinished write and refuses damage."""

import errno
import os
import random
import shutil
import signal
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from hypothesis import given
from hypothesis import strategies as st
from pysyncobj.journal import MemoryJournal

from raft.errors import DiskFault, RaftError
from raft.storage.disk import AppendFile, FileStat, RealDisk
from raft.storage.journal import WalJournal
from raft.storage.journal_records import MARK_BYTES, encode_entry, encode_mark, encode_record
from tests.support.raft.failing_disk import FailingDisk

IDENTITY = ("c1", "ns1")
ROOT = Path(__file__).parents[3]
GOLDEN = ROOT / "tests" / "golden" / "journal-v1.bin"


def open_journal(folder: Path, identity: tuple[str, str] = IDENTITY) -> WalJournal:
    return WalJournal(folder / "journal", *identity)


def contents(journal: WalJournal) -> tuple[Any, ...]:
    return journal[:], journal.getCurrentTerm(), journal.getVotedForNodeId()


def read_journal(folder: Path) -> tuple[Any, ...]:
    journal = open_journal(folder)
    try:
        return contents(journal)
    finally:
        journal.close()


def write_batches(folder: Path, batches: int = 4) -> list[tuple[int, list[Any]]]:
    """Write some batches; return, after each, where the file ends and which entries it then holds."""
    journal = open_journal(folder)
    journal.setCurrentTerm(3, "ns2")
    steps = [(journal.bytes_on_disk, journal[:])]
    for number in range(1, batches + 1):
        if number == 3:
            journal.deleteEntriesFrom(len(journal) - 1)
        for _ in range(2):
            journal.add(b"command %d" % number, journal[-1][1] + 1 if len(journal) else 1, number)
        journal.setRaftCommitIndex(number)
        journal.sync()
        steps.append((journal.bytes_on_disk, journal[:]))
    journal.close()
    return steps


def test_synced_entries_survive_a_restart(tmp_path: Path) -> None:
    journal = open_journal(tmp_path)
    journal.add(b"", 1, 0)
    journal.setCurrentTerm(7, "ns3")
    journal.add(b"\0one", 2, 7)
    journal.setRaftCommitIndex(2)
    journal.sync()
    journal.add(b"only gathered", 3, 7)
    shutil.copy(tmp_path / "journal", tmp_path / "copy")
    journal.close()
    (tmp_path / "copy").replace(tmp_path / "journal")
    again = open_journal(tmp_path)
    assert contents(again) == ([(b"", 1, 0), (b"\0one", 2, 7)], 7, "ns3")
    assert again.getRaftCommitIndex() == 2
    again.close()


def test_term_and_vote_are_synced_when_the_call_returns(tmp_path: Path) -> None:
    """Raft, figure 2: persistent state"""
    disk = FailingDisk()
    journal = WalJournal(tmp_path / "journal", *IDENTITY, disk)
    for term, vote in ((1, None), (2, "ns1"), (3, None)):
        journal.setCurrentTerm(term, vote)
        (tmp_path / "seen").mkdir(exist_ok=True)
        shutil.copy(tmp_path / "journal", tmp_path / "seen" / "journal")
        assert read_journal(tmp_path / "seen") == ([], term, vote)
    disk.fails = "fdatasync"
    with pytest.raises(RaftError, match="could not be written"):
        journal.setCurrentTerm(4, "ns1")
    journal.close()


def test_commit_index_is_limited_to_the_last_entry(tmp_path: Path) -> None:
    journal = open_journal(tmp_path)
    journal.add(b"one", 1, 1)
    journal.setRaftCommitIndex(9)
    journal.close()
    again = open_journal(tmp_path)
    assert again.getRaftCommitIndex() == 1
    again.close()


def test_timer_writes_a_new_commit_index_once(tmp_path: Path) -> None:
    journal = open_journal(tmp_path)
    journal.add(b"one", 1, 1)
    journal.sync()
    journal.setRaftCommitIndex(1)
    journal.onOneSecondTimer()
    size = journal.bytes_on_disk
    journal.onOneSecondTimer()
    journal.sync()
    assert size == journal.bytes_on_disk == (tmp_path / "journal").stat().st_size
    (tmp_path / "seen").mkdir()
    shutil.copy(tmp_path / "journal", tmp_path / "seen" / "journal")
    journal.close()
    seen = open_journal(tmp_path / "seen")
    assert seen.getRaftCommitIndex() == 1
    seen.close()


OPERATIONS = st.lists(
    st.one_of(
        st.tuples(st.just("add"), st.binary(max_size=40)),
        st.tuples(st.just("from"), st.integers(0, 12)),
        st.tuples(st.just("to"), st.integers(0, 12)),
        st.tuples(st.just("prepare"), st.integers(0, 12)),
        st.tuples(st.just("to prepared"), st.none()),
        st.tuples(st.just("clear"), st.none()),
        st.tuples(st.just("commit"), st.integers(1, 3)),
        st.tuples(st.just("term"), st.sampled_from([None, "ns1", "ns2"])),
        st.tuples(st.just("sync"), st.none()),
        st.tuples(st.just("reopen"), st.none()),
        st.tuples(st.just("reset"), st.none()),
    ),
    max_size=40,
)


@given(OPERATIONS)
def test_same_contents_as_the_memory_journal_of_pysyncobj(operations: list[tuple[str, Any]]) -> None:
    with tempfile.TemporaryDirectory() as folder:
        journal = open_journal(Path(folder))
        model = MemoryJournal()
        index = term = prepared = commit = 0
        for what, value in operations:
            if what == "add":
                index += 1
                for each in (journal, model):
                    each.add(value, index, term)
            elif what == "from" and value <= len(model):
                for each in (journal, model):
                    each.deleteEntriesFrom(value)
                index = model[-1][1] if len(model) else index
            elif what == "to" and value <= len(model):
                for each in (journal, model):
                    each.deleteEntriesTo(value)
            elif what == "prepare" and value <= len(model):
                prepared = value
                journal.prepare_cut(prepared)()
            elif what == "to prepared" and prepared <= len(model):
                for each in (journal, model):
                    each.deleteEntriesTo(prepared)
            elif what == "commit":
                commit = min(commit + value, index)
                journal.setRaftCommitIndex(commit)
            elif what == "clear":
                journal.clear()
                model.clear()
            elif what == "reset":
                index += 10
                entries = [(b"", index - 1, term), (b"", index, term)]
                journal.reset(entries)
                model.clear()
                for entry in entries:
                    model.add(*entry)
            elif what == "term":
                term += 1
                journal.setCurrentTerm(term, value)
                model.setCurrentTerm(term, value)
            elif what == "sync":
                journal.sync()
            elif what == "reopen":
                journal.close()
                journal = open_journal(Path(folder))
            commit = journal.getRaftCommitIndex()
            expected = (model[:], model.getCurrentTerm(), model.getVotedForNodeId())
            assert contents(journal) == expected
            assert journal.bytes_on_disk >= (Path(folder) / "journal").stat().st_size
        journal.close()
        assert expected == read_journal(Path(folder)) if operations else True


def test_truncated_journal_keeps_complete_batches(tmp_path: Path) -> None:
    steps = write_batches(tmp_path)
    data = (tmp_path / "journal").read_bytes()
    for size in range(steps[0][0], len(data) + 1, 5):
        (tmp_path / "journal").write_bytes(data[:size])
        whole = [entries for end, entries in steps if end <= size][-1]
        journal = open_journal(tmp_path)
        assert contents(journal) == (whole, 3, "ns2")
        after = (b"after", whole[-1][1] + 1 if whole else 1, 9)
        journal.add(*after)
        journal.close()
        assert read_journal(tmp_path)[0] == [*whole, after]


def test_truncated_header_is_refused(tmp_path: Path) -> None:
    write_batches(tmp_path)
    data = (tmp_path / "journal").read_bytes()
    for size in range(30):
        (tmp_path / "journal").write_bytes(data[:size])
        with pytest.raises(RaftError, match="cannot be used") as caught:
            open_journal(tmp_path)
        assert caught.value.exit_code == 70


def test_flipped_bit_is_refused(tmp_path: Path) -> None:
    """The seal at the end is the exception: it may be unfinished after a crash."""
    write_batches(tmp_path, batches=3)
    path = tmp_path / "journal"
    data = path.read_bytes()
    whole = read_journal(tmp_path)
    seal_begins = len(data) - MARK_BYTES
    for position in range(0, 8 * len(data), 7):
        damaged = bytearray(data)
        damaged[position // 8] ^= 1 << position % 8
        path.write_bytes(damaged)
        if position // 8 >= seal_begins:
            assert read_journal(tmp_path) == whole
            continue
        with pytest.raises(RaftError, match=str(path)) as caught:
            open_journal(tmp_path)
        assert caught.value.exit_code in (3, 70)


@pytest.mark.parametrize("how", ["a quiet second", "a compaction", "a clean end", "a start after a cut"])
def test_damage_to_a_sealed_batch_is_refused(tmp_path: Path, how: str) -> None:
    journal = open_journal(tmp_path)
    journal.add(b"first", 1, 1)
    journal.sync()
    journal.add(b"promised", 2, 1)
    journal.sync()
    if how == "a quiet second":
        journal.onOneSecondTimer()
    elif how == "a compaction":
        journal.deleteEntriesTo(1)
    data = (tmp_path / "journal").read_bytes()
    journal.close()
    if how == "a clean end":
        data = (tmp_path / "journal").read_bytes()
    elif how == "a start after a cut":
        (tmp_path / "journal").write_bytes(data[:-3])
        assert read_journal(tmp_path)[0] == [(b"first", 1, 1)]
        data = (tmp_path / "journal").read_bytes()
    path = tmp_path / "journal"
    promised = b"first" if how == "a start after a cut" else b"promised"
    path.write_bytes(data.replace(promised, b"x" * len(promised)))
    with pytest.raises(RaftError, match="is damaged"):
        open_journal(tmp_path)
    path.write_bytes(data[:-1])
    assert read_journal(tmp_path)[0][-1][0] == promised


def test_damage_up_to_the_end_of_the_file_is_refused(tmp_path: Path) -> None:
    """Later batches exist, so this one was complete."""
    journal = open_journal(tmp_path)
    for index in (1, 2, 3):
        journal.add(b"promised", index, 1)
        journal.sync()
    data = (tmp_path / "journal").read_bytes()
    journal.close()
    begin = data.index(b"promised")
    (tmp_path / "journal").write_bytes(data[:begin] + bytes(len(data) - begin))
    with pytest.raises(RaftError, match="is damaged"):
        open_journal(tmp_path)


@pytest.mark.parametrize("is_full", [False, True], ids=["almost full", "full"])
def test_torn_write_is_kept_without_space_for_a_copy(tmp_path: Path, is_full: bool) -> None:
    entries = write_batches(tmp_path)[-1][1]
    whole = (tmp_path / "journal").read_bytes()
    (tmp_path / "journal").write_bytes(whole + b"torn")
    disk = FailingDisk()
    disk.set_aside = Mock(side_effect=OSError(errno.ENOSPC, "No space left on device"))
    disk.fails = "write" if is_full else None
    journal = WalJournal(tmp_path / "journal", *IDENTITY, disk)
    assert journal[:] == entries
    if is_full:
        for attempt in (journal.sync, journal.recover):
            with pytest.raises(DiskFault):
                attempt()
        assert (tmp_path / "journal").read_bytes() == whole + b"torn"
        disk.fails = None
        journal.recover()
    journal.add(b"new", entries[-1][1] + 1, 9)
    journal.close()
    assert (tmp_path / "journal.torn").read_bytes() == b"torn"
    assert read_journal(tmp_path)[0][:-1] == entries


def test_torn_write_is_cut(tmp_path: Path) -> None:
    journal = open_journal(tmp_path)
    journal.add(b"promised", 1, 1)
    journal.sync()
    promised = (tmp_path / "journal").read_bytes()
    journal.add(b"y" * 700, 2, 1)
    journal.setCurrentTerm(2, "ns2")
    data = (tmp_path / "journal").read_bytes()
    journal.close()
    rng = random.Random(3)
    for _ in range(60):
        torn = bytearray(data)
        begin = rng.randrange(len(promised), len(data))
        end = rng.randrange(begin, len(data)) + 1
        torn[begin:end] = rng.choice([bytes(end - begin), rng.randbytes(end - begin)])
        (tmp_path / "journal").write_bytes(torn)
        entries, term, vote = read_journal(tmp_path)
        assert entries[0] == (b"promised", 1, 1)
        assert entries[1:] in ([], [(b"y" * 700, 2, 1)])
        assert (term, vote) in ((0, None), (2, "ns2"))


def test_error_names_offset_and_solution(tmp_path: Path) -> None:
    steps = write_batches(tmp_path)
    path = tmp_path / "journal"
    data = bytearray(path.read_bytes())
    data[steps[1][0] - 12] ^= 0xFF
    path.write_bytes(data)
    with pytest.raises(RaftError, match=r"damaged at offset \d+: .*qdns node replace") as caught:
        open_journal(tmp_path)
    assert caught.value.exit_code == 70


def test_overwritten_range_is_refused_or_cut(tmp_path: Path) -> None:
    steps = write_batches(tmp_path, batches=12)
    path = tmp_path / "journal"
    data = path.read_bytes()
    rng = random.Random(5)
    refused = 0
    for _ in range(60):
        damaged = bytearray(data)
        begin = rng.randrange(len(data))
        damaged[begin : begin + rng.randrange(1, 700)] = rng.randbytes(rng.randrange(1, 700))
        path.write_bytes(damaged)
        try:
            entries = read_journal(tmp_path)[0]
        except RaftError:
            refused += 1
        else:
            assert entries in [held for _, held in steps]
    assert refused > 45


def test_zeroed_sectors_are_cut_only_from_the_last_batch(tmp_path: Path) -> None:
    journal = open_journal(tmp_path)
    journal.add(b"x" * 2000, 1, 1)
    journal.sync()
    first_end = journal.bytes_on_disk
    journal.add(b"y" * 2000, 2, 1)
    journal.sync()
    journal.close()
    path = tmp_path / "journal"
    data = bytearray(path.read_bytes())
    torn = bytearray(data)
    torn[3072:3584] = bytes(512)
    path.write_bytes(torn[:-MARK_BYTES])  # the seal was never written
    assert read_journal(tmp_path)[0] == [(b"x" * 2000, 1, 1)]
    assert first_end <= path.stat().st_size < 3072
    data[1024:1536] = bytes(512)
    path.write_bytes(data)
    with pytest.raises(RaftError, match="is damaged"):
        open_journal(tmp_path)


def test_command_cannot_imitate_a_batch_mark(tmp_path: Path) -> None:
    """Marks contain a random salt."""
    other = open_journal(tmp_path / "other")
    guessed_salt = other._header.salt
    other.close()
    journal = open_journal(tmp_path)
    journal.add(b"first", 1, 1)
    journal.sync()
    end = journal.bytes_on_disk
    journal.add(encode_mark(guessed_salt) * 20, 2, 1)
    journal.sync()
    journal.close()
    path = tmp_path / "journal"
    path.write_bytes(path.read_bytes()[: end + 200])
    assert read_journal(tmp_path)[0] == [(b"first", 1, 1)]


@pytest.mark.parametrize(
    ("identity", "words"),
    [
        (("c2", "ns1"), "belongs to the node ns1 of the cluster c1, not to ns1 of c2"),
        (("c1", "ns2"), "belongs to the node ns1 of the cluster c1, not to ns2 of c1"),
    ],
)
def test_journal_of_another_node_or_cluster_is_refused(
    tmp_path: Path, identity: tuple[str, str], words: str
) -> None:
    write_batches(tmp_path)
    before = (tmp_path / "journal").read_bytes()
    with pytest.raises(RaftError, match=words) as caught:
        open_journal(tmp_path, identity)
    assert caught.value.exit_code == 3
    assert (tmp_path / "journal").read_bytes() == before


def test_newer_format_is_refused(tmp_path: Path) -> None:
    write_batches(tmp_path)
    data = bytearray((tmp_path / "journal").read_bytes())
    data[8] = 2
    (tmp_path / "journal").write_bytes(data)
    with pytest.raises(
        RaftError, match=r"has format 2, and this version reads formats up to 1: install the newer version"
    ) as caught:
        open_journal(tmp_path)
    assert caught.value.exit_code == 3


def test_overwritten_journal_is_not_taken_for_one_of_a_newer_version(tmp_path: Path) -> None:
    (tmp_path / "journal").write_bytes(b"the output of another program")
    with pytest.raises(RaftError) as caught:
        open_journal(tmp_path)
    assert caught.value.exit_code == 70


def test_journal_is_locked(tmp_path: Path) -> None:
    journal = open_journal(tmp_path)
    with pytest.raises(RaftError, match="Another process uses") as caught:
        open_journal(tmp_path)
    assert caught.value.exit_code == 75
    journal.close()
    journal.close()
    read_journal(tmp_path)


@pytest.mark.parametrize("what", ["write", "fdatasync"])
@pytest.mark.parametrize("number", [errno.EIO, errno.ENOSPC])
def test_no_write_after_a_disk_error(tmp_path: Path, what: str, number: int) -> None:
    disk = FailingDisk()
    journal = WalJournal(tmp_path / "journal", *IDENTITY, disk)
    journal.add(b"kept", 1, 1)
    journal.sync()
    journal.add(b"lost", 2, 1)
    disk.fails = what
    disk.number = number
    with pytest.raises(RaftError, match=os.strerror(number)) as caught:
        journal.sync()
    assert caught.value.exit_code == 70
    calls = disk.calls_after_failure
    for again in (
        journal.sync,
        lambda: journal.add(b"x", 3, 1),
        lambda: journal.setCurrentTerm(2, "ns1"),
        lambda: journal.deleteEntriesTo(1),
        lambda: journal.deleteEntriesFrom(1),
        journal.clear,
        lambda: journal.reset([(b"", 5, 1)]),
    ):
        with pytest.raises(RaftError, match=os.strerror(number)):
            again()
    assert disk.calls_after_failure == calls
    journal.close()
    assert read_journal(tmp_path)[0][0] == (b"kept", 1, 1)


def test_prepared_compaction_includes_later_changes(tmp_path: Path) -> None:
    disk = CountingDisk()
    journal = WalJournal(tmp_path / "journal", *IDENTITY, disk)
    for index in range(1, 9):
        journal.add(b"old", index, 1)
    journal.sync()
    copy = journal.prepare_cut(4)
    journal.add(b"dropped", 9, 1)
    journal.sync()
    copy()
    journal.setCurrentTerm(2, "ns2")
    journal.deleteEntriesFrom(8)
    journal.add(b"new", 9, 2)
    journal.setRaftCommitIndex(9)
    disk.created = 0
    journal.deleteEntriesTo(4)
    assert disk.created == 0
    assert not journal.needs_sync
    expected = [*((b"old", index, 1) for index in range(5, 9)), (b"new", 9, 2)]
    journal.close()
    again = open_journal(tmp_path)
    assert contents(again) == (expected, 2, "ns2")
    assert again.getRaftCommitIndex() == 9
    again.close()


class CountingDisk(RealDisk):
    """Counts created files."""

    created = 0

    def create(self, path: Path) -> AppendFile:
        self.created += 1
        return super().create(path)


@pytest.mark.parametrize("what", ["create", "write", "fdatasync", "replace", "sync_directory"])
def test_failed_compaction_loses_nothing(tmp_path: Path, what: str) -> None:
    disk = FailingDisk()
    journal = WalJournal(tmp_path / "journal", *IDENTITY, disk)
    journal.setCurrentTerm(4, "ns2")
    entries = [(b"%d" % index, index, 4) for index in range(1, 9)]
    for entry in entries:
        journal.add(*entry)
    journal.sync()
    disk.fails = what
    with pytest.raises(RaftError) as caught:
        journal.deleteEntriesTo(5)
    assert caught.value.exit_code == 70
    journal.close()
    found, term, vote = read_journal(tmp_path)
    assert term == 4
    assert vote == "ns2"
    assert found in (entries, entries[5:])


def test_compaction_keeps_entries_that_are_not_synced(tmp_path: Path) -> None:
    journal = open_journal(tmp_path)
    for index in range(1, 10):
        journal.add(b"old", index, 1)
    journal.sync()
    journal.deleteEntriesFrom(7)
    journal.add(b"new", 8, 2)
    journal.deleteEntriesTo(4)
    assert not journal.needs_sync
    assert journal.bytes_on_disk == (tmp_path / "journal").stat().st_size
    expected = [(b"old", 5, 1), (b"old", 6, 1), (b"old", 7, 1), (b"new", 8, 2)]
    assert journal[:] == expected
    journal.add(b"newer", 9, 2)
    journal.deleteEntriesTo(1)
    journal.close()
    assert read_journal(tmp_path)[0] == [*expected[1:], (b"newer", 9, 2)]


def test_gap_between_entries_is_an_error(tmp_path: Path) -> None:
    journal = open_journal(tmp_path)
    journal.add(b"", 1, 1)
    with pytest.raises(ValueError, match="entry 3 does not follow entry 1"):
        journal.add(b"", 3, 1)
    journal.close()


def test_journal_of_format_1_is_read(tmp_path: Path) -> None:
    shutil.copy(GOLDEN, tmp_path / "journal")
    journal = open_journal(tmp_path)
    assert journal[:] == [(b"", 40, 2), (b"kept", 41, 2), (b"\x00\xff" * 300, 42, 5), (b"last", 43, 5)]
    assert journal.getCurrentTerm() == 5
    assert journal.getVotedForNodeId() == "ns3"
    assert journal.getRaftCommitIndex() == 42
    journal.close()


WRITER = """
import sys
from pathlib import Path
from raft.storage.journal import WalJournal
journal = WalJournal(Path(sys.argv[1]) / "journal", "c1", "ns1")
index = journal[-1][1] if len(journal) else 0
while True:
    for _ in range(20):
        index += 1
        journal.add(b"%d" % index, index, 1)
    journal.sync()
    print(index, flush=True)
    if len(journal) > 400:
        journal.deleteEntriesTo(300)
"""


def test_killed_process_loses_no_synced_entry(tmp_path: Path) -> None:
    rng = random.Random(1)
    for _ in range(5):
        command = [sys.executable, "-c", WRITER, str(tmp_path)]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, cwd=ROOT) as process:
            assert process.stdout is not None
            confirmed = [process.stdout.readline() for _ in range(rng.randrange(20, 120))]
            process.send_signal(signal.SIGKILL)
            confirmed += process.stdout.readlines()
        last = int([line for line in confirmed if line.endswith("\n")][-1])
        entries = read_journal(tmp_path)[0]
        assert last <= entries[-1][1]
        assert all(entry == (b"%d" % entry[1], entry[1], 1) for entry in entries)


@pytest.fixture
def small_disk(tmp_path: Path) -> Any:
    folder = tmp_path / "small"
    folder.mkdir()
    mounted = subprocess.run(
        ["mount", "-t", "tmpfs", "-o", "size=256k", "tmpfs", folder], capture_output=True, check=False
    )
    if mounted.returncode:
        pytest.skip("a small file system cannot be mounted here; the injected disk covers the rule")
    yield folder
    subprocess.run(["umount", folder], check=True)


@pytest.mark.live
@pytest.mark.safety
def test_full_disk_keeps_synced_entries(small_disk: Path) -> None:
    journal = open_journal(small_disk)
    confirmed = 0

    def fill() -> None:
        nonlocal confirmed
        for index in range(1, 10_000):
            journal.add(b"x" * 1000, index, 1)
            journal.sync()
            confirmed = index

    with pytest.raises(RaftError, match="No space left on device") as caught:
        fill()
    assert caught.value.exit_code == 70
    assert confirmed > 100
    journal.close()
    assert confirmed <= len(read_journal(small_disk)[0])


def test_entries_that_are_replaced_during_a_cut_stay_replaced(tmp_path: Path) -> None:
    journal = open_journal(tmp_path)
    for index in range(1, 5):
        journal.add(b"old", index, 1)
    journal.prepare_cut(1)()

    journal.deleteEntriesFrom(2)
    journal.add(b"new", 3, 2)
    journal.deleteEntriesTo(1)
    journal.close()

    assert read_journal(tmp_path)[0] == [(b"old", 2, 1), (b"new", 3, 2)]


def test_size_of_entries_does_not_depend_on_their_position(tmp_path: Path) -> None:
    journal = open_journal(tmp_path)
    for index in range(1, 5):
        journal.add(bytes(100), index, 1)
    assert journal.size_between(1, 3) == 2 * journal.size_between(0, 1) > 200
    journal.close()


def test_closed_journal_leaves_no_file_open(tmp_path: Path) -> None:
    """A deleted file takes space for as long as it is open."""
    disk = FailingDisk()
    journal = WalJournal(tmp_path / "journal", *IDENTITY, disk)
    journal.reset([(b"", 5, 1)])
    disk.fails = "write"
    with pytest.raises(DiskFault):
        journal.reset([(b"", 9, 1)])
    journal.close()
    open_files = [Path(os.path.realpath(descriptor)) for descriptor in Path("/proc/self/fd").iterdir()]
    assert [path for path in open_files if path.is_relative_to(tmp_path)] == []


def test_journal_that_was_rewritten_on_another_volume_fails_its_check(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    write_batches(tmp_path)
    journal = open_journal(tmp_path)
    real_stat = RealDisk.stat

    def stat(disk: RealDisk, path: Path) -> FileStat | None:
        return (
            FileStat(device=-1, inode=1, size=0, modified_ns=0) if path == tmp_path else real_stat(disk, path)
        )

    monkeypatch.setattr(RealDisk, "stat", stat)
    journal.deleteEntriesTo(1)
    with pytest.raises(DiskFault, match="another volume"):
        journal.check()
    journal.close()


def test_timer_writes_the_commit_index_of_a_sealed_journal(tmp_path: Path) -> None:
    journal = open_journal(tmp_path)
    journal.add(b"one", 1, 1)
    journal.sync()
    journal.onOneSecondTimer()
    journal.setRaftCommitIndex(1)
    journal.onOneSecondTimer()
    shutil.copytree(tmp_path, tmp_path / "crashed")
    journal.close()
    again = open_journal(tmp_path / "crashed")
    assert again.getRaftCommitIndex() == 1
    again.close()


def test_timer_does_not_take_buffered_entries_for_a_seal(tmp_path: Path) -> None:
    """Without a later batch, damage to them would pass for an incomplete write."""
    journal = open_journal(tmp_path)
    journal.setCurrentTerm(1, None)
    journal.add(b"promised", 1, 1)
    journal.onOneSecondTimer()
    journal.close()
    path = tmp_path / "journal"
    path.write_bytes(path.read_bytes().replace(b"promised", b"damaged!"))
    with pytest.raises(RaftError, match="is damaged"):
        open_journal(tmp_path)


@pytest.mark.parametrize(
    "record",
    [encode_entry(3, 1, b"after a gap"), encode_record(99, b"")],
    ids=["an entry is missing", "an unknown type"],
)
def test_record_with_a_valid_checksum_but_no_sense_is_refused(tmp_path: Path, record: bytes) -> None:
    journal = open_journal(tmp_path)
    journal.add(b"one", 1, 1)
    journal.close()
    with (tmp_path / "journal").open("ab") as file:
        file.write(record)
    with pytest.raises(RaftError, match="is damaged"):
        open_journal(tmp_path)


def test_batch_that_ends_after_one_of_its_records_does_not_count(tmp_path: Path) -> None:
    journal = open_journal(tmp_path)
    journal.add(b"first", 1, 1)
    journal.sync()
    journal.add(b"second", 2, 1)
    size = journal.bytes_on_disk
    journal.add(b"third", 3, 1)
    journal.close()
    os.truncate(tmp_path / "journal", size)
    assert read_journal(tmp_path)[0] == [(b"first", 1, 1)]


def test_intact_journal_leaves_no_copies_and_keeps_an_earlier_torn_write(tmp_path: Path) -> None:
    write_batches(tmp_path)
    (tmp_path / "journal.torn").write_bytes(b"torn")
    journal = open_journal(tmp_path)
    journal.recover()
    journal.close()
    assert not (tmp_path / "set-aside").exists()
    assert (tmp_path / "journal.torn").read_bytes() == b"torn"


def test_new_journal_on_a_failing_disk_is_a_disk_fault(tmp_path: Path) -> None:
    disk = FailingDisk()
    disk.fails = "create"
    with pytest.raises(DiskFault):
        WalJournal(tmp_path / "journal", *IDENTITY, disk)


def test_journal_on_a_read_only_disk_can_be_read_and_closed(tmp_path: Path) -> None:
    entries = write_batches(tmp_path)[-1][1]
    disk = FailingDisk()
    disk.open_append = Mock(side_effect=OSError(errno.EROFS, "Read-only file system"))
    journal = WalJournal(tmp_path / "journal", *IDENTITY, disk)
    assert journal[:] == entries
    journal.close()


def test_torn_write_that_is_set_aside_keeps_an_earlier_one(tmp_path: Path) -> None:
    write_batches(tmp_path)
    (tmp_path / "journal.torn").write_bytes(b"earlier")
    with (tmp_path / "journal").open("ab") as file:
        file.write(b"torn")
    read_journal(tmp_path)
    assert (tmp_path / "journal.torn").read_bytes() == b"earlier"
