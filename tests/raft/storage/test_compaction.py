"""Compaction and the transfer of snapshots."""

import asyncio
from pathlib import Path

import pytest

from raft.driver import Driver
from raft.errors import EXIT_DISK_FAULT, RaftError
from raft.membership import MembershipChange, apply_change, decode_membership, encode_membership
from raft.storage import compaction as module
from raft.storage.compaction import QUIET_BYTES, QUIET_S, Compaction
from raft.storage.set_aside import list_copies
from raft.storage.snapshot_file import SnapshotMeta
from tests.raft.nodes import RecordingStateMachine, single_node_settings
from tests.raft.single_core import Clock, CoreHarness
from tests.raft.storage.stored_core import PROGRAM, StoredCore, commands_up_to


def test_node_takes_no_snapshot_while_it_receives_one(tmp_path: Path) -> None:
    """It could not store the parts that arrive meanwhile, and the leader would send all of them again."""

    async def receive(clock: Clock) -> None:
        driver = Driver(single_node_settings(tmp_path), RecordingStateMachine(), asyncio.get_running_loop())
        driver.open()
        driver.core.election.start()
        for _ in range(2):
            driver.core.leadership.append(bytes(QUIET_BYTES))
        driver.core.tick()
        driver.compaction.run()
        for offset in range(3):
            driver.compaction.receive_chunk("snapshot", offset, 9, b"x")
            clock.now_s += QUIET_S / 2
            driver.compaction.run()
        await driver.close()

    with Clock().installed() as clock:
        asyncio.run(receive(clock))
    assert (tmp_path / "snapshot.part").read_bytes() == b"xxx"


def test_snapshot_has_the_applied_members(clock: Clock) -> None:
    """A new leader can still truncate the later membership."""
    harness = CoreHarness(clock)
    applied = harness.core.members.log.current
    uncommitted = apply_change(applied, MembershipChange("remove", "n3"))
    entries = [(encode_membership(applied), 2, 1), (encode_membership(uncommitted), 3, 1)]
    harness.append("n2", 1, (1, 0), *entries, commit=2)
    harness.tick()
    assert harness.core.members.log.current.voters == ("n1", "n2")
    compaction = Compaction(harness.core, RecordingStateMachine(), None, 10, lambda: None, "program")
    assert decode_membership(compaction._describe_state().membership).voters == ("n1", "n2", "n3")


def test_received_snapshot_is_not_overwritten_by_the_next_transfer(node: StoredCore) -> None:
    """A new leader begins to send its own snapshot while the worker decodes that of the former one."""
    newer = node.leader_snapshot(20)
    node.receive(node.leader_snapshot(10))
    node.compaction.run()
    node.worker.finish()
    node.compaction.receive_chunk("newer", 0, len(newer), newer[:50])
    node.compact()
    assert node.machine.commands == commands_up_to(10)
    node.restart()
    assert node.machine.commands == commands_up_to(10)


def test_received_snapshot_does_not_undo_entries_that_were_applied_meanwhile(node: StoredCore) -> None:
    node.receive(node.leader_snapshot(10))
    node.compaction.run()
    node.apply_up_to(15)
    node.compact()
    assert node.machine.commands == commands_up_to(15)


@pytest.mark.parametrize("flaw", ["damaged", "of another cluster"])
def test_unusable_snapshot_is_refused_and_the_next_one_is_installed(node: StoredCore, flaw: str) -> None:
    node.apply_up_to(3)
    if flaw == "damaged":
        node.receive(node.leader_snapshot(10)[:-4] + b"flaw")
    else:
        node.receive(node.leader_snapshot(10, cluster="other"))
    node.compact()
    assert node.machine.commands == commands_up_to(3)
    node.receive(node.leader_snapshot(10))
    node.compact()
    assert node.machine.commands == commands_up_to(10)


def test_follower_reports_the_bytes_that_it_has_received(node: StoredCore) -> None:
    """Otherwise the leader would start a slow transfer again and again."""
    node.compaction.receive_chunk("snapshot", 0, 9, b"abc")
    assert node.compaction.received_bytes == (3, 9)


def test_only_new_bytes_of_a_snapshot_count_as_progress(node: StoredCore) -> None:
    def receive_chunk(offset: int) -> None:
        node.clock.now_s += 5
        node.compaction.receive_chunk("snapshot", offset, 9, b"x")
        message = {"type": "append_entries", "term": 1, "round": 1, "commit_index": 9, "serialized": None}
        node.core.on_message(node.peers[0], message)

    for offset in range(3):
        receive_chunk(offset)
        assert node.core.progress.idle_s == 0
    receive_chunk(0)
    assert node.core.progress.idle_s == 5


@pytest.mark.parametrize(
    ("last_index", "writer", "own", "leader", "reasons"),
    [
        pytest.param(5, PROGRAM, PROGRAM, PROGRAM, [], id="one version"),
        pytest.param(5, PROGRAM, PROGRAM, "2.0", ["other-version"], id="the leader is upgraded"),
        pytest.param(5, PROGRAM, "2.0", "2.0", ["other-version"], id="the data is from before the upgrade"),
        pytest.param(5, PROGRAM, "2.0", None, ["other-version"], id="both have data from before the upgrade"),
        pytest.param(1, None, PROGRAM, "2.0", [], id="a new node"),
    ],
)
def test_data_is_set_aside_for_a_snapshot_if_versions_may_disagree(
    node: StoredCore, last_index: int, writer: str | None, own: str, leader: str | None, reasons: list[str]
) -> None:
    if writer:
        node.apply_up_to(last_index)
        node.write_snapshot()
    node.restart(own)
    node.receive(node.leader_snapshot(10, leader))
    node.compact()
    assert [copy.reason for copy in list_copies(node.data_dir)] == reasons


def test_state_belongs_to_the_new_version_once_all_voters_agree_with_it(node: StoredCore) -> None:
    node.apply_up_to(5)
    node.write_snapshot()
    node.restart("2.0")
    node.compaction.note_unanimous(4)  # a late comparison says nothing about entry 5
    assert node.compaction.state_program is None
    node.compaction.note_unanimous(5)
    assert node.compaction.state_program == "2.0"


def test_repair_is_disturbed_neither_by_the_leader_nor_by_a_due_snapshot(node: StoredCore) -> None:
    node.restart(snapshot_entries=3)
    node.apply_up_to(10)
    node.compaction.is_paused = True
    repaired = node.leader_snapshot(10)
    node.store.accept("repair", 0, len(repaired), repaired[:50])

    node.compaction.receive_chunk("leader", 0, 9, b"abc")
    node.compaction.run()
    assert not node.compaction.take_snapshot()
    assert not node.compaction.is_busy
    assert node.compaction.received_bytes == (0, 0)

    assert node.store.accept("repair", 50, len(repaired), repaired[50:])
    results = []
    node.compaction.prepare_received(results.append)
    node.compact()
    assert [state for _, state in results] == [commands_up_to(10)]
    assert [copy.reason for copy in list_copies(node.data_dir)] == ["repair"]


def test_snapshot_for_a_repair_does_not_end_with_spacers(
    node: StoredCore, monkeypatch: pytest.MonkeyPatch
) -> None:
    node.apply_up_to(5)
    with monkeypatch.context() as patch:
        patch.setattr(node.compaction._engine, "count_open_spacers", lambda: 2)
        assert not node.compaction.take_snapshot()
    assert node.compaction.take_snapshot()


def test_only_one_snapshot_is_written_at_a_time(node: StoredCore) -> None:
    """Both would write to the same file."""
    node.apply_up_to(5)
    assert node.compaction.take_snapshot()
    node.apply_up_to(6)
    assert not node.compaction.take_snapshot()


@pytest.mark.parametrize(
    ("sizes", "idle_s", "is_due"),
    [
        pytest.param([1] * 4, QUIET_S, False, id="few small entries"),
        pytest.param([1] * 5, 0, True, id="snapshot_every"),
        pytest.param([100, 100], 0, False, id="large entries on a busy node"),
        pytest.param([100, 100], QUIET_S, True, id="large entries on an idle node"),
        pytest.param([500, 500], 0, True, id="huge entries"),
    ],
)
def test_snapshot_is_due_after_many_or_large_entries(
    node: StoredCore, monkeypatch: pytest.MonkeyPatch, sizes: list[int], idle_s: float, is_due: bool
) -> None:
    monkeypatch.setattr(module, "QUIET_BYTES", 200)
    monkeypatch.setattr(module, "APPLIED_BYTES", 1000)
    node.restart(snapshot_entries=5)
    node.append(*map(bytes, sizes))
    node.compact()
    node.clock.now_s += idle_s
    node.compact()
    assert (node.data_dir / "snapshot").exists() == is_due


@pytest.mark.parametrize(
    ("limit", "value", "first_index"),
    [("TRAILING_ENTRIES", 100, 1), ("TRAILING_ENTRIES", 3, 17), ("TRAILING_BYTES", 250, 17)],
)
def test_log_keeps_a_limited_tail_before_the_snapshot(
    node: StoredCore, monkeypatch: pytest.MonkeyPatch, limit: str, value: int, first_index: int
) -> None:
    """Entries 20 and 21 are the end of the snapshot, and always stay."""
    monkeypatch.setattr(module, limit, value)
    node.append(*[bytes(100)] * 20)
    node.write_snapshot()
    assert node.journal[0][1] == first_index


@pytest.mark.parametrize(("written_bytes", "is_kept"), [(100, True), (10_000, False)])
def test_log_keeps_the_entries_after_a_snapshot_that_is_being_sent(
    node: StoredCore, monkeypatch: pytest.MonkeyPatch, written_bytes: int, is_kept: bool
) -> None:
    """The limit grows by twice the size of the snapshot, which here stays at about 1,000 bytes."""
    monkeypatch.setattr(module, "TRAILING_ENTRIES", 0)
    monkeypatch.setattr(module, "SENDING_BYTES", 0)
    monkeypatch.setattr(node.machine, "snapshot", lambda: iter([bytes(1000)]))
    node.apply_up_to(5)
    node.write_snapshot()
    node.sender.next_chunk(node.peers[1])
    node.append(bytes(written_bytes), b"a", b"b", b"c")
    node.write_snapshot()
    assert (node.journal[0][1] <= 5) == is_kept

    for _ in range(2):  # a transfer that never ends does not let the log grow
        node.append(bytes(10_000), b"a", b"b", b"c")
        node.write_snapshot()
        assert len(node.journal) == 2


def test_entries_of_a_former_format_leave_the_log_at_once(node: StoredCore) -> None:
    """A later version may lack their rules."""
    node.apply_up_to(10)
    node.compaction.compact_through(10)
    node.compact()
    assert node.compaction.index == 10
    assert node.journal[0][1] == 9


def test_node_without_a_data_directory_cuts_its_log(clock: Clock, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "TRAILING_ENTRIES", 0)
    harness = CoreHarness(clock, [(b"command", 1)] * 20)
    compaction = Compaction(harness.core, RecordingStateMachine(), None, 10, lambda: None, PROGRAM)
    compaction.load()
    compaction.run()
    harness.append("n2", 1, (21, 1), commit=21)
    compaction.run()
    assert len(harness.journal) == 2
    assert compaction.received_bytes == (0, 0)


@pytest.mark.parametrize("snapshot", ["missing", "older"])
def test_node_does_not_start_with_a_gap_between_snapshot_and_journal(node: StoredCore, snapshot: str) -> None:
    node.apply_up_to(10)
    node.compaction.compact_through(10)
    node.compact()
    (node.data_dir / "snapshot").unlink()
    if snapshot == "older":
        (node.data_dir / "snapshot").write_bytes(node.leader_snapshot(5))
    with pytest.raises(RaftError, match="changes between them are missing") as caught:
        node.restart()
    assert caught.value.exit_code == EXIT_DISK_FAULT


@pytest.mark.parametrize(
    ("term", "last_index", "reasons"),
    [(1, 15, []), (2, 10, ["journal-replaced"])],
    ids=["they agree", "the entries are of a former leader"],
)
def test_start_keeps_later_entries_only_if_the_journal_agrees_with_the_snapshot(
    node: StoredCore, term: int, last_index: int, reasons: list[str]
) -> None:
    """Raft §7. The node has crashed right after it stored the leader's snapshot."""
    node.append(*commands_up_to(15), commit=1)
    node.store.write(SnapshotMeta(10, term, 9, term, ()), iter(commands_up_to(10)))
    node.restart()
    assert node.core.engine.last_index == last_index
    assert [copy.reason for copy in list_copies(node.data_dir)] == reasons


def test_members_come_from_the_snapshot(node: StoredCore) -> None:
    members = apply_change(node.core.members.log.current, MembershipChange("remove", "n3"))
    meta = SnapshotMeta(10, 1, 9, 1, (), encode_membership(members))
    node.store.write(meta, iter(commands_up_to(10)))
    node.restart()
    assert node.core.members.log.current.voters == ("n1", "n2")


def test_stopping_node_ends_its_worker_and_waits_for_it(node: StoredCore) -> None:
    """A large snapshot would delay the stop, and the stopping node may write the same file."""
    node.apply_up_to(5)
    node.compaction.take_snapshot()
    loop = node.worker.loop
    closing = loop.create_task(node.compaction.close())
    loop.run_until_complete(asyncio.sleep(0))
    assert not closing.done()
    node.worker.finish()
    loop.run_until_complete(closing)
    assert not (node.data_dir / "snapshot").exists()


def test_snapshot_names_its_last_two_entries(node: StoredCore) -> None:
    """The log of a follower that installs it begins with them."""
    node.apply_up_to(5)
    node.write_snapshot()
    meta, _ = node.store.read()
    assert (meta.prev_index, meta.prev_term) == (4, 1)
    assert (meta.last_index, meta.last_term) == (5, 1)
